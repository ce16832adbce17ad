"""How an action ended: its outputs, or the task below it that failed first, with its inputs and traceback."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncGenerator
from itertools import islice
from typing import Any, NotRequired

from flyteidl2.task.common_pb2 import Inputs, Outputs
from flyteidl2.task.run_pb2 import RunSpec
from flyteidl2.task.task_definition_pb2 import TaskSpec
from msgspec.structs import replace

from wingbeat.control.data.specs import Specs
from wingbeat.control.masking.messages import MessageMask
from wingbeat.control.masking.runs import RunMasks
from wingbeat.control.rpc.clock import now
from wingbeat.control.workflow.caps import describe_caps
from wingbeat.database import Filter, FilterFunction, Order, RecordQuery, Records
from wingbeat.database.times import to_micros
from wingbeat.plugins.common.mask import Mask
from wingbeat.plugins.common.traceback import last_traceback
from wingbeat.resources import LOG_TAIL, ROOT_ACTION, ActionPhase, ActionRecord, ActionType, ErrorInfo
from wingbeat.resources.caps import CAP_RESOURCES
from wingbeat.resources.literal_json import to_json
from wingbeat.sdk.client.following.ending import value_texts
from wingbeat.sdk.client.following.responses import Data, Ending, FailedTask
from wingbeat.server.api import literals, words
from wingbeat.server.api.missing_code import advice_for, missing_module
from wingbeat.server.api.query import ActionQuery
from wingbeat.server.api.stored_values import Loader, Unreadable, load_inputs, load_outputs
from wingbeat.server.api.story import History, build_story
from wingbeat.storage import Storage, StorageUnavailable

CHILDREN_PER_READ = 100
MAX_CHILDREN_PER_READ = 5000
MAX_ERROR = 8000
"""Characters."""
MAX_ARGUMENT = 500
"""Characters of an input that a suggested command still spells out."""
_FAILED = (ActionPhase.FAILED, ActionPhase.TIMED_OUT)
_SUCCEEDED = (ActionPhase.SUCCEEDED, ActionPhase.RECOVERED)


class Outcome(Ending):
    """`failures` has the task that failed first. If its parent then failed with an error of its own, that follows.

    `failed` counts the failed actions of the run. `arguments` are FILE, TASK and INPUTS of a command that repeats the
    run, with those words in place of what is not known. `created` is in microseconds since 1970. `caps` says to
    what the run's resource requests were capped, and `arguments` then begin with the option for that.

    The run's secrets are masked in all but `outputs`, which programs read. `masked_outputs` is there if they contain
    one. `secret_options` are those options of the command that did, such as `--url` or `--env TOKEN`."""

    phase: words.Phase
    created: int
    outputs: Data | None
    masked_outputs: NotRequired[Data]
    arguments: list[str]
    secret_options: NotRequired[list[str]]
    warnings: NotRequired[list[str]]
    caps: NotRequired[str]


async def outcome(records: Records, storage: Storage, masks: RunMasks, query: ActionQuery) -> Outcome:
    """The CLI prints the values in it, often into a CI log, so they are masked for runners too."""
    record = await records.get(query.action_id)
    mask = await masks.of(record.id.run_id)
    failed, succeeded = record.phase in _FAILED, record.phase in _SUCCEEDED
    causes = await _causes(records, record) if failed else []
    id = record.id
    run = RecordQuery(org=id.org, project=id.project, domain=id.domain, run=id.run)
    counts = await records.phase_counts(run) if failed else {}
    can_continue = record.phase.terminal and not succeeded and not record.parent and not record.tracked
    outputs = await _data(load_outputs, storage, record, mask) if succeeded else None
    found: Outcome = {
        "phase": words.phase_class(record.phase),
        "created": to_micros(record.created_at),
        "seconds": ((record.ended_at or now()) - record.created_at).total_seconds(),
        "reason": _why(record) if record.phase is ActionPhase.ABORTED else "",
        "outputs": outputs,
        "failures": [await _failure(storage, cause, mask) for cause in causes],
        "failed": sum(counts.get(phase, 0) for phase in _FAILED),
        "arguments": await _arguments(records, storage, record, mask) if can_continue else [],
    }
    if outputs and mask and (masked := await asyncio.to_thread(mask.value, outputs["values"])) != outputs["values"]:
        found["masked_outputs"] = {"values": masked, "problem": ""}
    events = (each for attempt in await records.attempts(id) for each in attempt.reasons)
    if warnings := [each.message for each in events if each.warning]:
        found["warnings"] = warnings
    root = await records.get(id.run_id.action(ROOT_ACTION)) if record.parent else record
    if caps := describe_caps(RunSpec.FromString(root.run_spec).annotations.values):
        found["caps"] = caps
        found["arguments"] = [CAP_RESOURCES, *found["arguments"]] if can_continue else []
    if can_continue and mask:
        found["secret_options"] = await _secret_options(storage, record, mask)
    return found


async def _causes(records: Records, record: ActionRecord) -> list[ActionRecord]:
    """Follows an error down through the parents that only passed it on. A failure that a parent caught is left out,
    unless the parent's own error may be its consequence."""
    while True:
        first = source = None
        async with contextlib.aclosing(_failed_children(records, record)) as children:
            async for child in children:
                first = first or child
                if _passed_on(child, record):
                    source = child
                    break
        if first is None:
            return [record]
        if source is None:
            return [(await _causes(records, first))[0], record]
        record = with_frames(source, record)


async def _failed_children(records: Records, parent: ActionRecord) -> AsyncGenerator[ActionRecord, None]:
    """In the order in which they ended."""
    id, failed = parent.id, Filter("phase", FilterFunction.VALUE_IN, tuple(map(int, _FAILED)))
    query = RecordQuery(
        org=id.org,
        project=id.project,
        domain=id.domain,
        run=id.run,
        parent=id.action,
        filters=(failed,),
        order_by=(Order("ended_at", False),),
        limit=CHILDREN_PER_READ,
    )
    while children := await records.list(query):
        for child in children:
            yield child
        # Each read sorts them all, so the reads grow.
        query = replace(query, offset=query.offset + query.limit, limit=min(2 * query.limit, MAX_CHILDREN_PER_READ))


def with_frames(record: ActionRecord, parent: ActionRecord) -> ActionRecord:
    """A trace's error has no traceback. That of its task has the trace's frames, if the same error ended the task."""
    if record.action_type == ActionType.TRACE and record.error and _passed_on(record, parent):
        return replace(record, error=parent.error)
    return record


def _passed_on(child: ActionRecord, parent: ActionRecord) -> bool:
    """The SDK raises a child's error in its parent with the same message, or for a timeout with the child's name."""
    if parent.error is None:
        return False
    if child.action_type == ActionType.CONDITION and parent.error.code == "ConditionTimedoutError":
        return f"'{child.name}'" in parent.error.message[:MAX_ERROR]
    theirs = words.error_line(child.error)[1] if child.error else None
    same_code = child.error is not None and child.error.code == parent.error.code
    same_text = theirs == words.error_line(parent.error)[1]
    return (same_text and same_code) or child.id.action in parent.error.message[:MAX_ERROR]


def _why(record: ActionRecord) -> str:
    return build_story(History(record), {}, (), now()).why


async def _failure(storage: Storage, record: ActionRecord, mask: Mask) -> FailedTask:
    why = _why(record)
    inputs = await _data(load_inputs, storage, record, mask)
    return {
        "action": record.id.action,
        "task": record.name,
        "attempts": record.attempts,
        "inputs": inputs,
        "input_texts": list(value_texts(inputs)),
        "error": why,
        "traceback": _traceback(record.error, why) if record.error else why,
    }


def _traceback(error: ErrorInfo, why: str) -> str:
    if error.traceback.count("\n") > 1:  # It has frames, and ends with the first line of the message.
        text = "\n".join([error.traceback, *error.message[:MAX_ERROR].strip().splitlines()[1:]])
    elif LOG_TAIL not in error.message and (found := last_traceback(error.message[-10 * MAX_ERROR :].splitlines())):
        text = found
    else:
        text = error.message.strip()
        text = f"{error.code}: {text}" if error.code and not text.startswith(error.code) else text
    if len(text) > MAX_ERROR:
        text = f"{text[: MAX_ERROR // 2]}\n…\n{text[-MAX_ERROR // 2 :]}"
    advice = advice_for(error)
    return f"{text}\n\n{why if missing_module(error) else advice}" if advice and why not in text else text


async def _data(load: Loader, storage: Storage, record: ActionRecord, mask: Mask) -> Data:
    try:
        message = await load(storage, record)
        if mask and isinstance(message, Inputs):  # Before they are shortened.
            message = await asyncio.to_thread(MessageMask(mask, storage.base_uri).message, message)
        return {"values": await asyncio.to_thread(_values, message), "problem": ""}
    except (Unreadable, StorageUnavailable, ValueError) as error:
        return {"values": {}, "problem": str(error)}


def _values(message: Inputs | Outputs) -> dict[str, Any]:
    if isinstance(message, Inputs):
        shown = islice(message.literals, literals.MAX_VALUES)
        return {each.name: literals.plain(each.value) for each in shown}
    return {each.name: _complete(each.value) for each in message.literals}


def _complete(literal: Any) -> Any:
    try:
        return to_json(literal)
    except ValueError:
        return literals.plain(literal)


async def _arguments(records: Records, storage: Storage, root: ActionRecord, mask: Mask) -> list[str]:
    spec = TaskSpec.FromString(await Specs(records).of(root) if root.action_type == ActionType.TASK else b"")
    match list(spec.task_template.container.args):
        case [*_, "mod", module, "instance", name] | [*_, "mod", module, "instance", name, "packages", _]:
            task = [module.replace(".", "/") + ".py", name]
        case _:
            task = ["FILE", "TASK"]
    with contextlib.suppress(Unreadable, StorageUnavailable, ValueError):
        inputs = await load_inputs(storage, root)
        values = await asyncio.to_thread(lambda: {x.name: mask.value(to_json(x.value)) for x in inputs.literals})
        return task + [word for name, value in values.items() for word in _option(name, value)]
    return [*task, "INPUTS"]


async def _secret_options(storage: Storage, root: ActionRecord, mask: Mask) -> list[str]:
    """For a client that has the original command line, but not the secrets."""
    spec = RunSpec.FromString(root.run_spec)
    values: dict[str, Any] = {f"--env {pair.key}": pair.value for pair in spec.envs.values}
    values |= {f"--label {key}": value for key, value in spec.labels.values.items()}
    inputs = Inputs()
    with contextlib.suppress(Unreadable, StorageUnavailable, ValueError):
        inputs = await load_inputs(storage, root)

    def find() -> list[str]:
        options = values | {f"--{each.name}": _complete(each.value) for each in inputs.literals}
        return [option for option, value in options.items() if mask.value(value) != value]

    return await asyncio.to_thread(find)


def _option(name: str, value: Any) -> list[str]:
    """Raises ValueError if the command line has no exact form: that of False depends on the task's default."""
    text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
    if value is False or len(text) > MAX_ARGUMENT or (isinstance(value, dict) and "uri" in value):
        raise ValueError(name)
    return [] if value is None else [f"--{name}"] if value is True else [f"--{name}", text]
