"""Whether a rerun or recovery of a scheduled run is still for the same time.

Its time is one of its inputs, which are in the storage. The answer is therefore put into its run spec when it is
created, where queries over many runs can read it."""

from __future__ import annotations

import contextlib
import datetime as dt

import msgspec
from flyteidl2.task.common_pb2 import Inputs
from flyteidl2.task.run_pb2 import RunSpec
from flyteidl2.workflow.run_definition_pb2 import RunSource

from wingbeat.control.data import blobs
from wingbeat.control.data.inputs import KICKOFF_KEY
from wingbeat.control.rpc import wire
from wingbeat.control.rpc.errors import ControlError
from wingbeat.database import RecordNotFound, Records
from wingbeat.resources import ROOT_ACTION, RunId
from wingbeat.storage import OutsideStorage, Storage

ANNOTATION_SCHEDULED_INPUT = "wingbeat.dev/scheduled-input"


class ScheduledInput(msgspec.Struct, frozen=True):
    """The input `name` of the scheduled run was `due`. `changed` says that this run has another value."""

    name: str
    due: dt.datetime
    changed: bool = False


def is_for_another_time(spec: RunSpec) -> bool:
    noted = _noted(spec)
    return noted is not None and noted.changed


async def note_scheduled_input(records: Records, storage: Storage, run: RunId, spec: RunSpec, inputs: Inputs) -> None:
    """Sets the annotation in the `spec` of a new run. `inputs` are as its task sees them."""
    annotations = spec.annotations.values
    if ANNOTATION_SCHEDULED_INPUT in annotations:  # A rerun sends that of the earlier run.
        del annotations[ANNOTATION_SCHEDULED_INPUT]
    related = spec.relation.related_to
    if not related.name or (related.project or run.project, related.domain or run.domain) != (run.project, run.domain):
        return
    if original := await _of_run(records, storage, msgspec.structs.replace(run, run=related.name)):
        changed = _time_in(inputs, original.name) != original.due
        noted = ScheduledInput(original.name, original.due, changed)
        annotations[ANNOTATION_SCHEDULED_INPUT] = msgspec.json.encode(noted).decode()


async def _of_run(records: Records, storage: Storage, run: RunId) -> ScheduledInput | None:
    """None unless it is a scheduled run whose task takes the time, or follows one."""
    with contextlib.suppress(RecordNotFound, ControlError, OutsideStorage):  # It or its inputs were pruned.
        root = await records.get(run.action(ROOT_ACTION))
        spec = RunSpec.FromString(root.run_spec)
        if root.source != RunSource.RUN_SOURCE_SCHEDULE_TRIGGER:
            return _noted(spec)
        for pair in (await blobs.read_inputs(storage, root.input_uri)).context:
            if pair.key == KICKOFF_KEY:
                return ScheduledInput(pair.value, wire.from_timestamp(spec.run_start_time).replace(microsecond=0))
    return None


def _noted(spec: RunSpec) -> ScheduledInput | None:
    if text := spec.annotations.values.get(ANNOTATION_SCHEDULED_INPUT):
        with contextlib.suppress(msgspec.DecodeError):  # A tracked run has any annotations that its client sent.
            return msgspec.json.decode(text, type=ScheduledInput)
    return None


def _time_in(inputs: Inputs, name: str) -> dt.datetime | None:
    for each in inputs.literals:
        scalar = each.value.scalar
        primitive = scalar.union.value.scalar.primitive if scalar.HasField("union") else scalar.primitive
        if each.name == name and primitive.HasField("datetime"):
            return wire.from_timestamp(primitive.datetime)
    return None
