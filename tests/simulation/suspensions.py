"""The invariants of suspension, checked on what the engine writes."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from tests.simulation.launches import Process

from wingbeat.engine import Controller, read_state
from wingbeat.engine.state import written_at
from wingbeat.resources import ActionId, TaskAction


class Suspended:
    def __init__(self, must: Callable[..., None]) -> None:
        self._must = must
        self._last: dict[ActionId, TaskAction] = {}
        self.attempts: dict[ActionId, set[int]] = {}
        """Those that have been suspended."""

    def check_write(self, action: TaskAction, processes: Iterable[Process], max_runtime: float) -> None:
        """For each status of a task that may suspend itself. `max_runtime` is 0 once the clock has been set, and for
        an attempt that has finished and whose result is withheld."""
        must, id = self._must, action.id
        previous, self._last[id] = self._last.get(id), action
        if previous is None or previous.metadata.uid != action.metadata.uid:
            previous = action.having(status=type(action.status)())
        before, state = read_state(previous), read_state(action)
        if action.terminal:
            return
        if state.suspended is not None or before.suspended is not None:
            live = [each.token for each in processes if each.action == id and each.live]
            must(not live, "{} is suspended, and has the launches {}", id, live)
        if state.suspended is not None:
            self.attempts.setdefault(id, set()).add(action.attempt)
            must(action.attempt == previous.attempt, "{} used a retry to suspend itself", id)
        same_attempt = action.attempt == previous.attempt
        if same_attempt and (state.suspended is not None or before.suspended is not None):
            charged = state.total_system_failures > before.total_system_failures
            charged |= action.status.system_failures > previous.status.system_failures
            must(not charged, "{} was charged a system failure for a suspension", id)
        # A system failure restarts the runtime, with or without suspensions.
        failed = state.total_system_failures > before.total_system_failures
        if max_runtime and same_attempt and state.replay is not None and before.started_at and not failed:
            must(state.started_at == before.started_at, "the runtime of {} began again after a suspension", id)
            ran = (written_at(action) - before.started_at).total_seconds()
            withdrawn = state.generation > before.generation and state.suspended is None  # Its timeout comes next.
            goes_on = ran >= max_runtime and not (state.timed_out or withdrawn)  # The former announces the abort.
            must(not goes_on, "{} goes on after {} s, with a maximum runtime of {} s", id, ran, max_runtime)

    def check_slots(self, controller: Controller) -> None:
        for id in self.attempts:
            if (action := controller.informer.get(id)) is not None and read_state(action).suspended is not None:
                token = controller._admission._slots.token_of(id)
                self._must(not token, "{} is suspended, and holds the slot {}", id, token)
