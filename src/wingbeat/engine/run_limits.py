"""Limits on concurrent runs: those of a queue, and one at a time for a trigger whose runs must not overlap.

Nothing is stored. A run holds a slot from its first launch until its last action has ended, and waiting runs start
oldest first, so a new engine rebuilds both from its watch.
"""

from __future__ import annotations

import datetime as dt
from bisect import insort
from collections.abc import Callable, Mapping

import msgspec

from wingbeat.engine.state import read_state
from wingbeat.resources import ActionId, RunId, TaskAction
from wingbeat.resources.taskaction import ANNOTATION_QUEUE, ANNOTATION_RUN_START_TIME, ANNOTATION_SERIAL_TRIGGER

_Order = tuple[dt.datetime, str, RunId]
"""Kubernetes keeps creation times in whole seconds, so the start time breaks ties."""


class _Group(msgspec.Struct):
    key: tuple[str, ...]
    limit: int
    reason: str
    holders: set[RunId] = set()
    members: int = 0


class _Run(msgspec.Struct):
    root: TaskAction
    order: _Order
    groups: list[_Group]
    live: set[str] = set()
    admitted: bool = False


class RunLimits:
    """`on_watch_event` must be a handler of the engine's watch cache."""

    def __init__(
        self,
        by_queue: Mapping[str, int],
        requeue: Callable[[ActionId], None],
        paused: Callable[[TaskAction], bool] = lambda root: False,
    ) -> None:
        """A run whose root is `paused` takes no slot. Call `admit` when that changes."""
        self._by_queue, self._requeue, self._paused = by_queue, requeue, paused
        self._groups: dict[tuple[str, ...], _Group] = {}
        self._runs: dict[RunId, _Run] = {}
        self._waiting: list[_Order] = []
        self._synced = False

    def start(self) -> None:
        """Begin to admit runs, now that every run which holds a slot is known."""
        self._synced = True
        self.admit()

    def wait_reason(self, id: ActionId) -> str:
        """Why a root action may not start yet; empty if it may."""
        run = self._runs.get(id.run_id) if self._runs else None
        if run is None or run.admitted:
            return ""
        return next((group for group in run.groups if len(group.holders) >= group.limit), run.groups[0]).reason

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

    def _join(self, root: TaskAction) -> None:
        id, annotations, groups = root.id, root.metadata.annotations, []
        if id.run_id in self._runs:
            return
        if trigger := annotations.get(ANNOTATION_SERIAL_TRIGGER):
            reason = "waiting for the earlier runs of its trigger to end"
            groups.append(_Group((id.org, id.project, id.domain, trigger), 1, reason))
        if limit := self._by_queue.get(queue := annotations.get(ANNOTATION_QUEUE, "")):
            reason = f"waiting for a run slot: the queue {queue!r} has reached its run limit ({limit})"
            groups.append(_Group((queue,), limit, reason))
        if not groups:
            return
        created = root.metadata.creation_timestamp or dt.datetime.now(dt.UTC)
        order = created, annotations.get(ANNOTATION_RUN_START_TIME, ""), id.run_id
        run = self._runs[id.run_id] = _Run(root, order, [self._groups.setdefault(each.key, each) for each in groups])
        for group in run.groups:
            group.members += 1
        if _has_launched(root):
            self._hold(run)  # even above a limit that was lowered
        else:
            insort(self._waiting, order)
            self.admit()

    def _leave(self, run: _Run) -> None:
        del self._runs[run.root.id.run_id]
        if not run.admitted:
            self._waiting.remove(run.order)
        for group in run.groups:
            group.holders.discard(run.root.id.run_id)
            group.members -= 1
            if not group.members:
                del self._groups[group.key]
        self.admit()

    def _hold(self, run: _Run) -> None:
        run.admitted = True
        for group in run.groups:
            group.holders.add(run.root.id.run_id)

    def admit(self) -> None:
        if not self._synced or all(len(group.holders) >= group.limit for group in self._groups.values()):
            return
        waiting = []
        for order in self._waiting:
            run = self._runs[order[2]]
            if all(len(group.holders) < group.limit for group in run.groups) and not self._paused(run.root):
                self._hold(run)
                self._requeue(run.root.id)
            else:
                waiting.append(order)
        self._waiting = waiting


def _has_launched(root: TaskAction) -> bool:
    state = read_state(root)
    by_flyte = root.status.plugin_state
    return bool(state.generation or state.plugin is not None or state.slot is not None or by_flyte)
