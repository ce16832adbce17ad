"""Connects launches to the budget: queues them, assigns their GPUs, and pauses admission while the disk is full."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from wingbeat.machine.launch.handle import Handle
from wingbeat.machine.launch.lifecycle import ROOM_BYTES, Admitted
from wingbeat.machine.protocol import APP_TOKEN, LaunchSpec
from wingbeat.machine.system import gpus
from wingbeat.resources import ActionId
from wingbeat.scheduling.budget import Budget
from wingbeat.scheduling.claim import (
    ADMITTED_PROCESS,
    APP_REPLICA,
    EXTRA_PROCESS,
    SERVER_PROCESS,
    TASK_PROCESS,
    WORKER,
    Claim,
    Kind,
)
from wingbeat.scheduling.eviction import Evictor
from wingbeat.scheduling.slots import ConcurrencySlots


class Admitter:
    def __init__(
        self,
        budget: Budget,
        free_bytes: Callable[[], int],
        on_admitted: Callable[[Handle, Admitted], object],
        requeue: Callable[[ActionId], None],
    ) -> None:
        self.budget = budget
        self.slots = ConcurrencySlots(budget, self.admit, requeue)
        self.evictor = Evictor(budget, self.admit)
        self.free_bytes = free_bytes
        self.stopping = False
        self.paused = False
        """The disk was full. No event reports free space, so the owner must call `admit` periodically."""
        self._on_admitted = on_admitted
        self._queued: dict[str, Handle] = {}

    def with_limits(self, spec: LaunchSpec) -> LaunchSpec:
        """An action's first launch takes the place of its slot, so it is in the action's queue whatever it names."""
        request = self.slots.describe(spec.action)
        if request is None or spec.shared or self.slots.has_launches(spec.action):
            return spec
        return msgspec.structs.replace(
            spec, queue=request.queue or spec.queue, run_limit=request.run_limit or spec.run_limit
        )

    def enqueue(self, handle: Handle) -> None:
        """Put it at the back of the queue, also if it was admitted before."""
        spec = handle.spec
        self.budget.remove(spec.token)
        self.budget.add(self.budget.fit(claim_of(spec, self._process_kind(spec.action)))[0])
        self._queued[spec.token] = handle
        if spec.gpus:
            self.evictor.requeue()
        self._track(spec)

    def _process_kind(self, action: ActionId) -> Kind:
        """The kind of claim for the action's next process. A rate counts each attempt once."""
        request = self.slots.describe(action)
        counted = self.slots.token_of(action) or self.slots.has_launches(action)
        if request is None:
            return EXTRA_PROCESS if counted else SERVER_PROCESS
        if request.running:
            return EXTRA_PROCESS
        return ADMITTED_PROCESS if counted else TASK_PROCESS

    def adopt(self, spec: LaunchSpec) -> None:
        self.budget.adopt(claim_of(spec), devices_of(spec))
        self.budget.set_waiting(spec.token, spec.token.startswith(APP_TOKEN))
        self._track(spec)

    def _track(self, spec: LaunchSpec) -> None:
        counted = spec.queue or spec.run_limit or not self.slots.has_launches(spec.action)
        if counted and not spec.shared:
            self.slots.add_launch(spec.action, spec.token)

    def admit(self) -> None:
        if not self.budget.may_admit():
            return
        self.paused = self.stopping or self.free_bytes() < ROOM_BYTES
        if self.paused:
            return
        for admission in self.budget.admit():
            if handle := self._queued.pop(admission.claim.token, None):
                spec = with_devices(handle.spec, admission.devices) if self.budget.settings.gpus else handle.spec
                self._on_admitted(handle, Admitted(spec, admission.over_budget))
            else:
                self.slots.grant(admission.claim.token)

    def ready(self, token: str) -> None:
        """Free its start-up slot."""
        self.budget.ready(token)
        self.admit()

    def release(self, spec: LaunchSpec) -> None:
        self.budget.remove(spec.token)
        self._queued.pop(spec.token, None)
        self.slots.remove_launch(spec.action, spec.token)
        self.budget.waits.mark(spec.action, False)  # the next launch starts out active
        self.admit()


def claim_of(spec: LaunchSpec, kind: Kind = TASK_PROCESS) -> Claim:
    """The claim of a launch. `kind` applies unless the launch is an app's replica or a reusable worker."""
    if spec.token.startswith(APP_TOKEN):
        kind = APP_REPLICA
    elif spec.shared:
        kind = WORKER
    return Claim(
        kind=kind,
        token=spec.token,
        name=f"{spec.action.run}/{spec.action.action}",
        run=str(spec.action.run_id),
        project=spec.owner[1],
        user=spec.user,
        cpus=spec.cpus,
        memory=spec.memory,
        gpus=spec.gpus,
        depth=spec.depth,
        queue=spec.queue,
        run_limit=spec.run_limit,
        urgent=spec.urgent,
        action=spec.action,
    )


def with_devices(spec: LaunchSpec, devices: tuple[str, ...]) -> LaunchSpec:
    """Show it these GPUs and no others. A launch that requests none may name some itself."""
    if not devices and gpus.VARIABLE in spec.env:
        return spec
    return msgspec.structs.replace(spec, env={**spec.env, gpus.VARIABLE: ",".join(devices)})


def devices_of(spec: LaunchSpec) -> tuple[str, ...]:
    """Those that `with_devices` gave it."""
    return tuple(filter(None, spec.env.get(gpus.VARIABLE, "").split(","))) if spec.gpus else ()
