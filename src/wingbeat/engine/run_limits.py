"""Limits on concurrent runs: those of a queue and its keys, and one at a time for a trigger that forbids overlap.

Nothing is stored. A run holds a slot from its first launch until its last action has ended, and waiting runs start
oldest first, so a new engine rebuilds both from its watch.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Collection, Hashable, Mapping

import msgspec

from wingbeat.engine.state import read_state
from wingbeat.resources import ActionId, RunId, TaskAction
from wingbeat.resources.taskaction import (
    ANNOTATION_QUEUE,
    ANNOTATION_RUN_QUEUE,
    ANNOTATION_RUN_START_TIME,
    ANNOTATION_SERIAL_TRIGGER,
)
from wingbeat.scheduling.budget import Budget, Capacity
from wingbeat.scheduling.claim import RUN_SLOT, Claim
from wingbeat.scheduling.queues import ANY_KEY, NO_QUEUE

_NO_SLOT = "waiting for a run slot: "


class _Run(msgspec.Struct):
    root: ActionId
    claim: Claim
    live: set[str] = set()


class RunLimits:
    """Gives each limited run a claim in a budget whose capacities are the run limits, for as long as the run has an
    unfinished action. `on_watch_event` must be a handler of the engine's watch cache."""

    def __init__(
        self, by_queue: Mapping[str, int], requeue: Callable[[ActionId], None], queues: Collection[str] = ()
    ) -> None:
        """`by_queue` has the limit of each key under `NAME/*`. `queues` are the other configured names."""
        self._by_queue, self._requeue = by_queue, requeue
        names = [*queues, *(name.removesuffix(ANY_KEY) for name in by_queue)]
        self.budget = Budget(Capacity(queues=dict.fromkeys(names, NO_QUEUE)))
        self.budget.on_change(self._admit)
        self._runs: dict[RunId, _Run] = {}
        self._roots: dict[str, ActionId] = {}
        """Of waiting runs, by token."""
        self._early: dict[RunId, tuple[dt.datetime, str, RunId]] | None = {}
        """Until `start`: the order of the waiting runs. Kubernetes keeps creation times in whole seconds, so the start
        time breaks ties."""

    def start(self) -> None:
        """Begin to admit runs, now that every run which holds a slot is known."""
        early, self._early = self._early or {}, None
        for *_, id in sorted(early.values()):
            self._enqueue(self._runs[id])
        self._admit()

    def wait_reason(self, id: ActionId) -> str:
        """Why a root action may not start yet; empty if it may."""
        run = self._runs.get(id.run_id) if self._runs else None
        if run is None or self.budget.is_admitted(run.claim.token):
            return ""
        return self.budget.reason(run.claim.token) or _NO_SLOT + "the server is starting"

    def on_watch_event(self, old: TaskAction | None, new: TaskAction | None) -> None:
        live = new is not None and not new.terminal
        if live and old is None and new is not None and new.spec.parent_action_name is None:
            self._join(new)
        action = new or old
        if not self._runs or action is None or (run := self._runs.get(action.id.run_id)) is None:
            return
        (run.live.add if live else run.live.discard)(action.id.action)
        if not run.live:
            self._leave(run)

    def _limits(self, id: ActionId, queue: str, trigger: str) -> dict[Hashable, tuple[int, str]]:
        found: dict[Hashable, tuple[int, str]] = {}
        if trigger:
            found[id.org, id.project, id.domain, trigger] = 1, "waiting for the earlier runs of its trigger to end"
        name = self.budget.queue_name(queue)
        if name != queue and (limit := self._by_queue.get(name + ANY_KEY)):
            key = f"the key {queue[len(name) + 1 :]!r} of the queue {name!r}"
            found["key", queue] = limit, f"{_NO_SLOT}{key} has reached its run limit ({limit})"
        if limit := self._by_queue.get(name):
            found["queue", name] = limit, f"{_NO_SLOT}the queue {name!r} has reached its run limit ({limit})"
        return found

    def _join(self, root: TaskAction) -> None:
        id, annotations = root.id, root.metadata.annotations
        queue = annotations.get(ANNOTATION_RUN_QUEUE) or annotations.get(ANNOTATION_QUEUE, "")
        trigger = annotations.get(ANNOTATION_SERIAL_TRIGGER, "")
        if id.run_id in self._runs or not (limits := self._limits(id, queue, trigger)):
            return
        token = f"{id.org}/{id.run_id}"
        claim = Claim(kind=RUN_SLOT, token=token, name=id.run, run=str(id.run_id), queue=queue, lasting=tuple(limits))
        run = self._runs[id.run_id] = _Run(id, claim)
        for name, (limit, reason) in limits.items():
            self.budget.set_capacity(name, limit, reason)
        if _has_launched(root):
            self.budget.adopt(claim)  # even above a limit that was lowered
        elif self._early is not None:
            created = root.metadata.creation_timestamp or dt.datetime.now(dt.UTC)
            self._early[id.run_id] = created, annotations.get(ANNOTATION_RUN_START_TIME, ""), id.run_id
        else:
            self._enqueue(run)
            self._admit()

    def _enqueue(self, run: _Run) -> None:
        self._roots[run.claim.token] = run.root
        self.budget.add(run.claim)

    def _leave(self, run: _Run) -> None:
        budget = self.budget
        del self._runs[run.root.run_id]
        self._roots.pop(run.claim.token, None)
        budget.remove(run.claim.token)
        if self._early is not None:
            self._early.pop(run.root.run_id, None)
            return
        for name in run.claim.lasting:
            if not (budget.in_use(name) or budget.waiting_for(name)):
                budget.set_capacity(name, None)
        self._admit()

    def _admit(self) -> None:
        for admission in self.budget.admit():
            self._requeue(self._roots.pop(admission.claim.token))


def _has_launched(root: TaskAction) -> bool:
    state = read_state(root)
    by_flyte = root.status.plugin_state
    return bool(state.generation or state.plugin is not None or state.slot is not None or by_flyte)
