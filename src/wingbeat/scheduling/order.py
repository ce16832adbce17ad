"""The order of admission: by queue priority, then round-robin between projects, their users, and those users' runs.

Queued claims are the leaves of a tree, so that one change sets aside all claims that it concerns:

    lane (priority, project, user, kinds of resources) > the gates that the claim must pass > its demand > the claim

Each node lists its children by the position of their first claim, and leaves out those whose gate is closed. The gate
that most claims share is nearest to the lane. So the work of an operation grows with the number of users that have
something queued, but not with the number of claims, runs or keys.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterator, Sequence
from itertools import count
from typing import Any, NamedTuple

import msgspec

from wingbeat.scheduling.claim import RESOURCES, Claim, Serves
from wingbeat.scheduling.fair_queue import FairQueue, Position

Rank = tuple[int, int, int, Position]
"""Negated priority, when its project and its user were last served, its position. The lowest is served first."""


class Gate:
    """A condition that queued claims share, such as a limit or a pause. No claim passes while it is closed."""

    __slots__ = ("_nodes", "is_open", "queued")

    def __init__(self, is_open: bool = True) -> None:
        self.is_open = is_open
        self.queued = 0
        """How many queued claims have it on their route."""
        self._nodes: set[_Node] = set()

    def set_open(self, is_open: bool) -> None:
        if is_open != self.is_open:
            self.is_open = is_open
            for node in self._nodes:
                node.refresh()


Route = Sequence[tuple[Gate, ...]]
"""A claim may start if one gate of each tuple is open."""


class Lane(NamedTuple):
    """Claims whose order among themselves never changes, and that compete for the same kinds of resources."""

    priority: int
    project: str
    user: str
    needs: frozenset[str]
    startup: bool
    app: bool
    turns: tuple[int, int] | None = None
    """Those of its project and user, if they are frozen by `Order.hold`."""


class _Node:
    """`items` is sorted. Every parent lists the node under `position`, which is None if it is closed or has no item."""

    __slots__ = ("children", "gate", "items", "key", "owner", "parents", "position", "size")

    def __init__(self, owner: dict[Any, _Node], key: Hashable, parents: Sequence[_Node], gate: Gate | None) -> None:
        self.owner, self.key, self.parents, self.gate = owner, key, parents, gate
        self.children: dict[Hashable, _Node] = {}
        self.items: list[tuple[Position, Any]] = []
        self.position: Position | None = None
        self.size = 0
        owner[key] = self
        if gate is not None:
            gate._nodes.add(self)

    def child(self, key: Hashable, gate: Gate | None = None) -> _Node:
        return self.children.get(key) or _Node(self.children, key, (self,), gate)

    def refresh(self) -> None:
        position = self.items[0][0] if self.items and (self.gate is None or self.gate.is_open) else None
        if position != self.position:
            old, self.position = self.position, position
            for parent in self.parents:
                parent.replace(self, old, position)

    def replace(self, item: object, old: Position | None, new: Position | None) -> None:
        if old is not None:
            index = bisect_left(self.items, old, key=_position)
            while self.items[index][1] is not item:  # A claim with alternative gates is the first of several nodes.
                index += 1
            del self.items[index]
        if new is not None:
            insort(self.items, (new, item), key=_position)
        self.refresh()

    def leave(self) -> None:
        self.size -= 1
        if not self.size:
            del self.owner[self.key]
            if self.gate is not None:
                self.gate._nodes.discard(self)


class _Entry(msgspec.Struct, gc=False):
    claim: Claim
    position: Position
    route: Route
    nodes: list[_Node]
    """From its lane to its demand."""


class Order:
    """The queued claims. Serves the project, and in it the user, that was served least recently; waiting earns at most
    one turn."""

    def __init__(self) -> None:
        self._entries: dict[str, _Entry] = {}
        self._by_run: dict[str, dict[str, Claim]] = {}
        self._lanes: dict[Lane, _Node] = {}
        self._runs: defaultdict[tuple[str, str], FairQueue] = defaultdict(FairQueue)
        self._turn, self._arrivals = 0, count(1)
        self._last_turn: dict[str | tuple[str, str], int] = {}
        """Kept while a project or user has nothing queued, or queueing one entry at a time would always come first."""

    def __contains__(self, token: str) -> bool:
        return token in self._entries

    def __len__(self) -> int:
        return len(self._entries)

    def __getitem__(self, token: str) -> Claim:
        return self._entries[token].claim

    def route(self, token: str) -> Route:
        return self._entries[token].route

    def of_run(self, run: str) -> Collection[Claim]:
        return self._by_run.get(run, {}).values()

    def add(self, claim: Claim, priority: int, route: Route, place: tuple[int, int] | None = None) -> None:
        """`place` is what `served` returned for it, to put it back. A round of 0 is ahead of its user's other runs."""
        negated, round, _ = self._runs[claim.project, claim.user].join(claim.run, priority)
        round, arrival = place or (round, 0)
        position = negated, round, arrival or next(self._arrivals)
        entry = self._entries[claim.token] = _Entry(claim, position, route, [])
        self._by_run.setdefault(claim.run, {})[claim.token] = claim
        needs = _NEEDS[bool(claim.cpus), bool(claim.memory), bool(claim.gpus)]
        kind = claim.kind
        self._link(entry, Lane(priority, claim.project, claim.user, needs, kind.startup, kind.serves is Serves.APP))

    def remove(self, token: str) -> Route:
        entry = self._entries.pop(token)
        claim = entry.claim
        self._runs[claim.project, claim.user].leave(claim.run)
        del self._by_run[claim.run][token]
        if not self._by_run[claim.run]:
            del self._by_run[claim.run]
        self._unlink(entry)
        return entry.route

    def served(self, token: str) -> tuple[int, int]:
        """Count its admission as a turn. Returns its place, for `add`."""
        entry = self._entries[token]
        user = entry.claim.project, entry.claim.user
        self._turn += 1
        self._last_turn[entry.claim.project] = self._last_turn[user] = self._turn
        self._runs[user].served(entry.position)
        return entry.position[1:]

    def reroute(self, token: str, route: Route) -> None:
        entry = self._entries[token]
        lane = self._unlink(entry)
        entry.route = route
        self._link(entry, lane)

    def hold(self, token: str) -> None:
        """Keep the claim's rank from now on, even if other claims of its project are served before it."""
        entry = self._entries[token]
        if _lane(entry).turns is None:
            lane = self._unlink(entry)
            self._link(entry, lane._replace(turns=self._turns(lane)))

    def rank(self, token: str) -> Rank:
        entry = self._entries[token]
        return (entry.position[0], *self._turns(_lane(entry)), entry.position)

    def is_open(self, token: str) -> bool:
        return all(any(gate.is_open for gate in gates) for gates in self._entries[token].route)

    def has_open(self, wanted: Callable[[Lane], bool]) -> bool:
        return any(node.position is not None and wanted(lane) for lane, node in self._lanes.items())

    def is_wanted(self, token: str, wanted: Callable[[Lane], bool]) -> bool:
        return wanted(_lane(self._entries[token])) and self.is_open(token)

    def heads(self, wanted: Callable[[Lane], bool], *, every: bool = False) -> Iterator[Claim]:
        """The claims whose gates are open, by rank: the first of each demand, or `every` one. A lane is left as soon as
        it is not `wanted`. Nothing may change while the iterator is in use."""
        heap: list[tuple[Rank, int, Lane, _Node, int]] = []
        pushes, seen = count(), set[_Node]()
        for lane, node in self._lanes.items():
            if node.position is not None:
                heap.append(((-lane.priority, *self._turns(lane), node.position), next(pushes), lane, node, 0))
        heapq.heapify(heap)
        while heap:
            rank, _, lane, node, index = heapq.heappop(heap)
            if not wanted(lane):
                continue
            while True:
                item = node.items[index][1]
                is_node = isinstance(item, _Node)
                if (every or is_node) and index + 1 < len(node.items):
                    heapq.heappush(heap, ((*rank[:3], node.items[index + 1][0]), next(pushes), lane, node, index + 1))
                if not is_node:
                    yield item
                    break
                if len(item.parents) > 1:
                    if item in seen:
                        break
                    seen.add(item)
                node, index = item, 0

    def first_at(self, gate: Gate) -> Claim | None:
        """The first claim at a gate, open or not, among those that pass the gates after it."""
        firsts = []
        for node in gate._nodes:
            item: Any = node
            while isinstance(item, _Node) and item.items:
                item = item.items[0][1]
            if not isinstance(item, _Node):
                firsts.append(item)
        return min(firsts, key=lambda claim: self.rank(claim.token), default=None)

    def all_at(self, gate: Gate) -> Iterator[Claim]:
        """The claims that have it as a gate without alternatives, in no order."""
        remaining = list(gate._nodes)
        while remaining:
            node = remaining.pop()
            remaining += node.children.values()
            yield from (item for _, item in node.items if not isinstance(item, _Node))

    def _turns(self, lane: Lane) -> tuple[int, int]:
        last = self._last_turn
        return lane.turns or (last.get(lane.project, 0), last.get((lane.project, lane.user), 0))

    def _link(self, entry: _Entry, lane: Lane) -> None:
        node = self._lanes.get(lane) or _Node(self._lanes, lane, (), None)
        nodes = entry.nodes = [node]
        for gates in sorted(entry.route, key=lambda gates: -gates[0].queued.bit_length()):
            alternatives = [node.child(gate, gate) for gate in gates]
            nodes += alternatives
            if len(gates) > 1:
                nodes.append(node.children.get(gates) or _Node(node.children, gates, alternatives, None))
            node = nodes[-1]
            for gate in gates:
                gate.queued += 1
        nodes.append(node.child(_demand(entry.claim)))
        for node in nodes:
            node.size += 1
        node.replace(entry.claim, None, entry.position)

    def _unlink(self, entry: _Entry) -> Lane:
        entry.nodes[-1].replace(entry.claim, entry.position, None)
        for node in entry.nodes:
            node.leave()
        for gates in entry.route:
            for gate in gates:
                gate.queued -= 1
        return _lane(entry)


_NEEDS = {
    flags: frozenset(name for name, needed in zip(RESOURCES, flags, strict=True) if needed)
    for flags in ((bool(bits & 1), bool(bits & 2), bool(bits & 4)) for bits in range(8))
}


def _position(item: tuple[Position, Any]) -> Position:
    return item[0]


def _lane(entry: _Entry) -> Lane:
    lane = entry.nodes[0].key
    assert isinstance(lane, Lane)
    return lane


def _demand(claim: Claim) -> Hashable:
    """If the first claim with a demand does not fit, no other does. Workers and apps may evict different holders."""
    run = claim.run if claim.gpus and claim.kind.serves is not Serves.ACTION else ""
    return claim.cpus, claim.memory, claim.gpus, claim.depth, run
