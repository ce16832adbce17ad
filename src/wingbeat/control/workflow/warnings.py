"""Warnings about what a run's child actions ask for and do not get."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

from flyteidl2.actions.actions_service_pb2 import Action
from flyteidl2.core.tasks_pb2 import TaskTemplate
from flyteidl2.task.task_definition_pb2 import TaskSpec

from wingbeat.control.data.taskactions import named_queue
from wingbeat.control.deployments.tasks import find_spec
from wingbeat.control.rpc.admission import admit
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.control.settings import ControlSettings
from wingbeat.control.tenancy.queues import check_queue, queue_warnings
from wingbeat.control.workflow.caps import capped_warnings
from wingbeat.control.workflow.task_queues import LostQueues, check_in_task
from wingbeat.database import Database, RecordNotFound, Records
from wingbeat.plugins.attempt.replay import MODE, OFF, replay_mode
from wingbeat.resources import ROOT_ACTION, ActionEvent, ActionPhase, Reason, TaskAction, TaskId
from wingbeat.sdk.runtime.queues import QUEUE_KEY

_REMEMBERED = 4096


def _is_deployed_and_unpatched(parent: TaskAction, child: TaskTemplate) -> bool:
    """Whether a pod without the replay hooks, which carry the patch for queues, calls a deployed task."""
    template = parent.spec.task_template
    if replay_mode(template, parent.spec.env_vars) != OFF:
        return False
    return QUEUE_KEY in child.config or TaskTemplate.FromString(template).id.version != child.id.version


class ChildWarnings:
    """Records each warning once, on the run's root action, however many children cause it."""

    def __init__(
        self, db: Database, records: Records, settings: ControlSettings, lost: LostQueues | None = None
    ) -> None:
        self._lost = lost
        self._db = db
        self._records = records
        self._settings = settings
        self._recorded: set[tuple[str, tuple[str, ...]]] = set()
        """By the parent's uid. It only saves writes."""

    async def admit(self, parent: TaskAction, request: Action, task: TaskId | None) -> dict[str, str]:
        """Returns annotations for the child. Raises InvalidRequest."""
        mode = self._settings.mode
        try:
            warnings = admit(request, mode)
        except InvalidRequest:
            deployed = await self._db.read(lambda c: find_spec(c, task)) if task else None
            if deployed is None:
                raise
            warnings = admit(request, mode, TaskSpec.FromString(deployed))
        warnings += await self._of_queue(parent, request, task)
        warnings += capped_warnings(request.task.spec.task_template, parent.metadata.annotations)
        if warnings and (key := (parent.metadata.uid, tuple(warnings))) not in self._recorded:
            await self._record(parent, warnings)
            if len(self._recorded) >= _REMEMBERED:
                self._recorded.clear()
            self._recorded.add(key)
        if task is None or named_queue(request):
            return {}
        return check_in_task(request.task.spec.task_template, self._settings)

    async def _of_queue(self, parent: TaskAction, request: Action, task: TaskId | None) -> list[str]:
        queue = named_queue(request)
        check_queue(queue, f"task {request.task.spec.task_template.id.name}", self._settings)
        warnings = queue_warnings(queue, self._settings)
        if task is None or request.task.queue or not self._settings.queues:
            return warnings
        template = request.task.spec.task_template
        if self._settings.runs_pods and _is_deployed_and_unpatched(parent, template):
            warnings.append(
                f"an override(queue=...) of the deployed task {task.name} may not apply, because its caller has "
                f"{MODE}={OFF}; remove that"
            )
        if not queue and self._lost is not None:
            warnings += await self._lost.warnings(task, template)
        return warnings

    async def _record(self, parent: TaskAction, warnings: Sequence[str]) -> None:
        """On the root of the parent's run."""
        root = parent.id.run_id.action(ROOT_ACTION)
        with contextlib.suppress(RecordNotFound):
            # Records merge events of equal time and text, so the run's creation time makes this idempotent.
            at = (await self._records.get(root)).created_at
            reasons = tuple(Reason(message, at, warning=True) for message in warnings)
            await self._records.apply(
                [ActionEvent(id=root, attempt=1, phase=ActionPhase.QUEUED, occurred_at=at, reasons=reasons)]
            )
