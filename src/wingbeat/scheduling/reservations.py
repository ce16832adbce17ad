"""CPU reservations: how an idle shared process is admitted again.

An idle process is charged no CPU. An action that wants to run in it queues for the process's CPUs under its own run
and queue, and releases the reservation once the process itself is charged again.
"""

from __future__ import annotations

import sys
from collections.abc import Callable

from wingbeat.resources import ActionId
from wingbeat.scheduling.budget import Budget
from wingbeat.scheduling.claim import CPU_RESERVATION, Claim


class Reservations:
    def __init__(self, budget: Budget, admit: Callable[[], None]) -> None:
        self._budget = budget
        self._admit = admit
        self.actions: dict[str, ActionId] = {}
        """By token: the action to requeue when its reservation is granted."""
        self.requesting = ""
        """The token of the `request` in progress. Its caller sees a grant without being requeued."""
        self.behind_other_run = budget.behind_other_run

    def request(self, token: str, action: ActionId, queue: str, process: str, user: str = "") -> str:
        """Queue for the CPUs of `process`. Returns why the action must wait; empty once granted. Idempotent."""
        if token not in self.actions:
            self._budget.add(
                Claim(
                    kind=CPU_RESERVATION,
                    token=token,
                    name=f"{action.run}/{action.action}",
                    run=str(action.run_id),
                    project=action.project,
                    user=user,
                    cpus=self._budget.cpus_of(process),
                    queue=queue,
                )
            )
            self.actions[token], self.requesting = action, token
            try:
                self._admit()
            finally:
                self.requesting = ""
        return self._budget.reason(token)

    def release(self, token: str) -> None:
        if self.actions.pop(token, None) is not None:
            self._budget.remove(token)
            self._admit()

    def capacity(self, memory: int, gpus: int, project: str = "") -> int:
        """How many processes of this size fit in the budget; at least 1. Idle ones keep their memory and GPUs."""
        total = self._budget.total(project)
        fits = [have // need for have, need in ((total.memory, memory), (total.gpus, gpus)) if need]
        return max(1, min(fits, default=sys.maxsize))
