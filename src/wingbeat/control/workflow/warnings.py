"""Warnings about what a run's child actions ask for and do not get."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

from flyteidl2.actions.actions_service_pb2 import Action
from flyteidl2.task.task_definition_pb2 import TaskSpec

from wingbeat.control.deployments.tasks import find_spec
from wingbeat.control.rpc.admission import admit
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.control.settings import ControlSettings
from wingbeat.database import Database, RecordNotFound, Records
from wingbeat.resources import ROOT_ACTION, ActionEvent, ActionPhase, Reason, TaskAction, TaskId
from wingbeat.scheduling.queues import configured_name

_REMEMBERED = 4096


def unknown_queue(queue: str, settings: ControlSettings) -> list[str]:
    """The warning for a queue that is not configured, if it is one. All keys of a queue get the same warning."""
    if not queue or configured_name(queue, settings.queues) in settings.queues:
        return []
    queue = queue.partition("/")[0] or queue
    known = ", ".join(settings.queues) or "none is configured"
    if settings.slurm:
        where = "tasks run on the server's node"
        if settings.resource_queue:
            where = f"tasks that request resources get the job options of {settings.resource_queue!r}"
        return [f"queue {queue!r} not found ({known}), so {where}; add it to slurm_queues"]
    return [
        f"queue {queue!r} not found ({known}), so no queue limit or priority applies; add it: "
        f"{settings.start_command} --queues {queue}=LIMIT"
    ]


class ChildWarnings:
    """Records each warning once, on the run's root action, however many children cause it."""

    def __init__(self, db: Database, records: Records, settings: ControlSettings) -> None:
        self._db = db
        self._records = records
        self._settings = settings
        self._recorded: set[tuple[str, tuple[str, ...]]] = set()
        """By the parent's uid. It only saves writes."""

    async def admit(self, parent: TaskAction, request: Action, task: TaskId | None) -> None:
        """Raises InvalidRequest."""
        mode = self._settings.mode
        try:
            warnings = admit(request, mode)
        except InvalidRequest:
            deployed = await self._db.read(lambda c: find_spec(c, task)) if task else None
            if deployed is None:
                raise
            warnings = admit(request, mode, TaskSpec.FromString(deployed))
        warnings += unknown_queue(request.task.queue, self._settings)
        if warnings and (key := (parent.metadata.uid, tuple(warnings))) not in self._recorded:
            await self.record(parent, warnings)
            if len(self._recorded) >= _REMEMBERED:
                self._recorded.clear()
            self._recorded.add(key)

    async def record(self, parent: TaskAction, warnings: Sequence[str]) -> None:
        """On the root of the parent's run."""
        root = parent.id.run_id.action(ROOT_ACTION)
        with contextlib.suppress(RecordNotFound):
            # Records merge events of equal time and text, so the run's creation time makes this idempotent.
            at = (await self._records.get(root)).created_at
            reasons = tuple(Reason(message, at, warning=True) for message in warnings)
            await self._records.apply(
                [ActionEvent(id=root, attempt=1, phase=ActionPhase.QUEUED, occurred_at=at, reasons=reasons)]
            )
