"""What a running parent asks for: a child task, a condition, or to keep a trace that it has run itself.

The SDK repeats a request until it is answered, gives each child a name that is the same on every attempt of the
parent, and takes `aborted` as the word to stop. So a known child is simply confirmed, whatever became of it; but one
that an earlier attempt of the parent has cancelled begins anew.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Awaitable
from functools import lru_cache
from typing import Any, NamedTuple, TypeVar

from flyteidl2.core.execution_pb2 import ContainerError, ErrorDocument
from flyteidl2.core.tasks_pb2 import TaskTemplate
from flyteidl2.core.types_pb2 import SimpleType
from google.protobuf.message import DecodeError
from msgspec.structs import replace

from wingbeat.catalog.inputs import InputCheck
from wingbeat.catalog.locations import may_name_data
from wingbeat.control.data.blobs import inputs_path, read_inputs
from wingbeat.control.data.cachekeys import nested_inputs, normalize_key, separate_capped, takes_dicts
from wingbeat.control.data.taskactions import child_action, child_record
from wingbeat.control.recovery.order import Position, moment_of, position_in
from wingbeat.control.recovery.recovery import Recovery, is_recovering
from wingbeat.control.recovery.trace_reuse import ReuseRequest, TraceOffer
from wingbeat.control.rpc import wire
from wingbeat.control.rpc.clock import now
from wingbeat.control.rpc.errors import Busy, ControlError, Gone, InvalidRequest, NotNow
from wingbeat.control.rpc.lengths import check_lengths
from wingbeat.control.rpc.names import check_action_name
from wingbeat.control.workflow.endings import CANCELLED
from wingbeat.control.workflow.warnings import ChildWarnings
from wingbeat.database import (
    Connection,
    Database,
    RecordNotFound,
    Records,
    apply_events,
    get_record,
    insert_record,
    remove_record,
)
from wingbeat.execution.credentials import redact
from wingbeat.plugins.common.mask import Mask
from wingbeat.resources import (
    TERMINAL_PHASES,
    ActionEvent,
    ActionId,
    ActionPhase,
    ActionRecord,
    ActionType,
    ErrorInfo,
    TaskAction,
    TaskId,
)
from wingbeat.resources.records import Rerun
from wingbeat.sdk.replay.contract import NUMBER_KEY, POSITION_KEY
from wingbeat.storage import ObjectMissing, OutsideStorage, Storage, StorageUnavailable
from wingbeat.storage.error_file import mask_error_file, read_error_file
from wingbeat.stores import AlreadyExists, Conflict, NotFound, Store

T = TypeVar("T")

CONDITION_TYPES = (SimpleType.BOOLEAN, SimpleType.INTEGER, SimpleType.FLOAT, SimpleType.STRING)
CHECKED_PARENTS = 64
"""Parents whose `InputCheck` is kept."""
DECISION_SECONDS = 3.0
"""How long a request waits for a recovery's decision, or for an input check. The SDK's deadline is 5 seconds."""
MAX_ERROR_BYTES = 4 * 1024 * 1024
_CALL_NUMBER = re.compile(r"[1-9][0-9]{0,8}")
_KINDS = {1: "USER", 2: "SYSTEM"}


class _CallNotes(NamedTuple):
    """What the parent's replay hooks say about one call. It is no part of the task's specification."""

    position: Position | None = None
    number: int | None = None


class Enqueuer:
    def __init__(
        self,
        store: Store,
        db: Database,
        records: Records,
        storage: Storage,
        recovery: Recovery,
        warnings: ChildWarnings | None = None,
    ) -> None:
        self._warnings = warnings
        self._store = store
        self._db = db
        self._records = records
        self._storage = storage
        self._recovery = recovery
        self._masks = recovery.masks
        self._input_check = lru_cache(CHECKED_PARENTS)(lambda uid: InputCheck(recovery.inventories))

    async def enqueue(self, request: Any) -> None:
        """`request` is an `actions.Action`. Raises InvalidRequest, and Gone when the parent has ended or ends."""
        id = wire.action_id(request.action_id)
        check_action_name(id.action)
        if not request.parent_action_name:
            raise InvalidRequest(f"action {id} has no parent; start runs with CreateRun")
        if mask := await self._masks.remembered(id.run_id):
            _mask_labels(request, mask)
        kind = request.WhichOneof("spec")
        if kind == "trace":
            await self._trace(id, request)
        elif kind in ("task", "condition"):
            await self._child(id, request)
        else:
            raise InvalidRequest(f"action {id} is neither a task, nor a trace, nor a condition")

    async def _child(self, id: ActionId, request: Any) -> None:
        notes = _CallNotes()
        if request.WhichOneof("spec") == "condition":
            _check_condition(request.condition)
            task, spec = None, request.condition.SerializeToString(deterministic=True)
        else:
            if not request.task.spec.HasField("task_template"):
                raise InvalidRequest(f"action {id} has no task template")
            notes = _remove_notes(request.task.spec.task_template)
            task = wire.task_id(request.task.id) if request.task.HasField("id") and request.task.id.name else None
            task = task or wire.template_task_id(request.task.spec.task_template)
            spec = request.task.spec.SerializeToString(deterministic=True)
        try:
            try:
                await self._create(id, request, task, spec, notes)
            except AlreadyExists:
                if await self._was_cancelled(id):
                    # Somebody who asks at the same time may be faster.
                    with contextlib.suppress(AlreadyExists):
                        await self._create(id, request, task, spec, notes, anew=True)
        except (Gone, InvalidRequest):
            # A known child is confirmed even if its parent has ended, or if a new one like it would be refused.
            if not await self._known(id):
                raise

    async def _create(
        self, id: ActionId, request: Any, task: TaskId | None, spec: bytes, notes: _CallNotes, *, anew: bool = False
    ) -> None:
        # A cached parent will do, because the store checks the owner again. But it cannot justify a refusal: another
        # replica may have created a new action under that name.
        cached = self._store.recall(id.run_id.action(request.parent_action_name))
        if cached is not None and not cached.deleting and not cached.terminal:
            with contextlib.suppress(Gone):
                return await self._create_below(cached, id, request, task, spec, notes, anew)
        parent = await self._live_parent(id, request.parent_action_name)
        return await self._create_below(parent, id, request, task, spec, notes, anew)

    async def _create_below(
        self,
        parent: TaskAction,
        id: ActionId,
        request: Any,
        task: TaskId | None,
        spec: bytes,
        notes: _CallNotes,
        anew: bool,
    ) -> None:
        record = child_record(id, request, task, now())
        record.call_number = notes.number
        position, recovery = notes.position, self._recovery
        record.waited_for = position.waited_for if position else None
        if not anew and is_recovering(parent) and await self._known(id):
            raise AlreadyExists(id)
        claimed: set[str] = set()
        while (taken := await _in_time(parent, recovery.take(parent, record, spec, claimed, position))).event:
            if await self._taken_over(record, spec, taken.event):
                return
            claimed.add(record.recovered_from)
        annotations = {} if self._warnings is None else await self._warnings.admit(parent, request, task)
        action = child_action(id, parent, request, recover_from=taken.source)
        action.metadata.annotations.update(annotations)
        interface, moment = request.task.spec.task_template.interface, moment_of(parent, record, position)
        record.input_version = await self._check_inputs(parent, action, interface, moment)
        await self._normalize_key(action, request.task.spec.task_template)
        separate_capped(action)
        await self._recovery.prepare(action, record, taken)
        await self._recovery.record_secrets(record, spec)
        try:
            await self._store.create(action, record=record, spec=spec, anew=anew)
        except (Conflict, NotFound):
            raise _gone(id, request.parent_action_name, "is being aborted") from None
        await self._recovery.explain(record, taken)

    async def _check_inputs(self, parent: TaskAction, action: TaskAction, interface: Any, moment: str) -> str:
        """Returns the version of the input data at fixed paths. Raises InvalidRequest for an input that has lost files.
        Plain values cost no request to the storage, except a cached task's dicts."""
        if not may_name_data(interface, "inputs") and not (action.spec.cache_key and takes_dicts(interface)):
            return ""
        name, uri = action.spec.short_name, action.spec.input_uri
        try:
            inputs = await read_inputs(self._storage, uri)
        except (ControlError, OutsideStorage):
            return ""  # The task reports inputs that cannot be read.
        try:
            async with asyncio.timeout(DECISION_SECONDS):
                if problem := await self._input_check(parent.metadata.uid).problem(name, uri, inputs):
                    raise InvalidRequest(problem)
                return await self._recovery.cache_entries.inspect_inputs(action, inputs, moment)
        except TimeoutError:
            raise Busy(f"the server is still checking the input files of `{name}`; wait for the retry") from None

    async def _normalize_key(self, action: TaskAction, template: Any) -> None:
        if action.spec.cache_key and (nested_inputs(template) or template.metadata.produces_artifacts):
            # The SDK's key could hit the outputs of other inputs, so the client repeats its request after an outage.
            with contextlib.suppress(ControlError, OutsideStorage):
                normalize_key(action, template, await read_inputs(self._storage, action.spec.input_uri))
        elif action.spec.cache_key and len(template.interface.inputs.variables) > 1:
            # If the inputs cannot be read, the SDK's key still works.
            with contextlib.suppress(ControlError, OutsideStorage, StorageUnavailable):
                normalize_key(action, template, await read_inputs(self._storage, action.spec.input_uri))

    async def _was_cancelled(self, id: ActionId) -> bool:
        """Whether a child has ended since its parent cancelled it; it begins anew when the next attempt asks for it.
        Raises NotNow while it still ends."""
        try:
            record = await self._records.get(id)
        except RecordNotFound:
            return False  # the action is there, made by somebody else
        aborted = record.phase == ActionPhase.ABORTED
        if record.abort_reason != CANCELLED or (record.phase.terminal and not aborted):
            return False
        if not aborted or await self._held(id):
            raise NotNow(f"action {id} was cancelled by its parent and is still terminating; try again")
        return True

    async def _held(self, id: ActionId) -> bool:
        try:
            await self._store.get(id)
        except NotFound:
            return False
        return True

    async def _taken_over(self, record: ActionRecord, spec: bytes, event: ActionEvent) -> bool:
        """False if another action of the run has that result already."""

        def job(c: Connection) -> bool:
            if not insert_record(c, record, spec):
                return get_record(c, record.id) is not None
            apply_events(c, [event])
            return True

        return await self._db.write(job)

    async def _known(self, id: ActionId) -> bool:
        try:
            await self._records.get(id)
        except RecordNotFound:
            return False
        return True

    async def _live_parent(self, id: ActionId, name: str) -> TaskAction:
        above = id.run_id.action(name)
        try:
            parent = await self._store.get(above)
        except NotFound:
            raise _gone(id, name, "is not running") from None
        if parent.deleting:
            raise _gone(id, name, "is being aborted")
        if parent.terminal:
            raise _gone(id, name, "has ended")
        return parent

    async def _trace(self, id: ActionId, request: Any) -> None:
        """A trace is over when it is told of; only its record is kept. One that failed may come again, with a better
        end: the SDK runs what failed for a passing reason again in the next attempt."""
        check_lengths(request)
        trace = request.trace
        # Nothing checks that its run exists, and these names become the path of its log.
        if any("/" in part or part in (".", "..") for part in (id.org, id.project, id.domain, id.run)):
            raise InvalidRequest(f"the run identifier of trace {id} is not valid: its parts must not be paths")
        number = trace.phase or ActionPhase.SUCCEEDED
        if number not in TERMINAL_PHASES:
            raise InvalidRequest(f"trace {id} was reported in a non-terminal phase ({number})")
        phase = ActionPhase(number)
        at = now()
        record = ActionRecord(
            id=id,
            parent=request.parent_action_name,
            group=request.group,
            action_type=ActionType.TRACE,
            phase=phase,
            created_at=wire.from_timestamp(trace.start_time) if trace.HasField("start_time") else at,
            ended_at=wire.from_timestamp(trace.end_time) if trace.HasField("end_time") else at,
            updated_at=at,
            name=trace.name,
            input_uri=inputs_path(request.input_uri),
            run_output_base=request.run_output_base,
            output_uri=trace.outputs.output_uri,
        )
        record.started_at = record.created_at
        if phase in wire.FAILED_PHASES:
            record.error = await self._trace_error(record)
        with contextlib.suppress(NotFound):
            above = id.run_id.action(record.parent)
            if is_recovering(self._store.recall(above) or await self._store.get(above)):
                record.rerun = Rerun.RAN
        if may_name_data(trace.spec.interface, "inputs"):
            record.input_version = await self._version_of_inputs(record)
        spec = trace.spec.SerializeToString(deterministic=True)

        def job(c: Connection) -> None:
            before = get_record(c, id)
            if before is not None and before.action_type == ActionType.TRACE and before.phase in wire.FAILED_PHASES:
                remove_record(c, id)
            insert_record(c, record, spec)

        await self._db.write(job)
        if phase in wire.SUCCESS_PHASES and record.output_uri:
            self._recovery.inventories.record_later(record.output_uri, trace.spec.interface)
        if record.rerun:
            await self._recovery.explain_trace(record)

    async def _version_of_inputs(self, trace: ActionRecord) -> str:
        """A version that is not recorded only keeps the trace from being reused."""
        versions = self._recovery.inventories.versions
        with contextlib.suppress(ControlError, OutsideStorage, StorageUnavailable, TimeoutError):
            async with asyncio.timeout(DECISION_SECONDS):
                inputs = await read_inputs(self._storage, trace.input_uri)
                uris = versions.fixed_uris(each.value for each in inputs.literals)
                return await versions.of(trace.id.project, uris, f"{trace.id} {trace.updated_at}")
        return ""

    async def reuse_trace(self, task: ActionId, request: ReuseRequest) -> TraceOffer | bool:
        """Raises InvalidRequest, and Gone when the task has ended or ends."""
        parent = await self._live_parent(task.run_id.action(request.action), task.action)
        mask = await self._masks.remembered(task.run_id)
        request = replace(
            request,
            group=mask.text(request.group),
            declined=mask.text(request.declined),
            doubt=mask.text(request.doubt),
        )
        return await _in_time(parent, self._recovery.take_trace(parent, request))

    async def _trace_error(self, record: ActionRecord) -> ErrorInfo:
        """The SDK writes it beside the outputs, and wants it back to raise it again."""
        uri = f"{record.run_output_base.rstrip('/')}/{record.id.action}/error.pb"
        if mask := await self._masks.of(record.id.run_id):
            await mask_error_file(self._storage, uri, mask.text)
        try:
            error = ErrorDocument.FromString(await read_error_file(self._storage, uri, MAX_ERROR_BYTES)).error
        except (ObjectMissing, OutsideStorage, DecodeError, ValueError):
            # Without an error, and recoverable: the SDK then runs the trace again.
            return ErrorInfo("the trace failed", code="Unknown", kind="USER", recoverable=True)
        return ErrorInfo(
            redact(error.message),
            code=error.code,
            kind=_KINDS.get(error.origin, "USER"),
            recoverable=error.kind == ContainerError.RECOVERABLE,
        )


async def _in_time(parent: TaskAction, decision: Awaitable[T]) -> T:
    """The comparisons that a decision has started go on, so a repeated request finds their results."""
    try:
        async with asyncio.timeout(DECISION_SECONDS if is_recovering(parent) else None):
            return await decision
    except TimeoutError:
        raise Busy("the server is still comparing this run with the one that it recovers; wait for the retry") from None


def _mask_labels(request: Any, mask: Mask) -> None:
    """A task may build the name of a group or of a call from its inputs. A function's own name is no secret."""
    request.group = mask.text(request.group)
    spec = request.task.spec
    if spec.short_name and not spec.task_template.id.name.endswith(spec.short_name):
        spec.short_name = mask.text(spec.short_name)


def _remove_notes(template: TaskTemplate) -> _CallNotes:
    """Without them, all calls of a task have the same specification. An invalid number counts as unknown."""
    position, number = template.config.pop(POSITION_KEY, ""), template.config.pop(NUMBER_KEY, "")
    return _CallNotes(position_in(position), int(number) if _CALL_NUMBER.fullmatch(number) else None)


def _check_condition(condition: Any) -> None:
    if condition.type.WhichOneof("type") != "simple" or condition.type.simple not in CONDITION_TYPES:
        raise InvalidRequest(f"the condition {condition.name!r} must be of type bool, int, float or str")


def _gone(id: ActionId, parent: str, why: str) -> Gone:
    return Gone(f"action {id} was not started: its parent {parent} {why}")
