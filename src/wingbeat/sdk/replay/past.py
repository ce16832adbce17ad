"""Reads what a launch is given: its options, and in a relaunch the journal and the server's list of its children."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from importlib import import_module
from typing import Any, NamedTuple

from .differences import action_id
from .history import Child, Entry, from_release_0_3
from .journal import Journal, read, say
from .matching import client

PAGE = 200
LIST_DELAYS = (0.5, 2, 5)
"""Seconds before each further try to list the children."""


class Options(NamedTuple):
    """What the server says about a launch."""

    uid: str
    """Of the action. One that was cancelled starts again under the same name, with another."""
    attempt: int
    generation: int
    strict: bool = False
    events: bool = False
    """The server records differences."""
    suspend_after: float | None = None
    resumed: bool = False
    """An earlier launch of this attempt was suspended."""
    shared: bool = False
    """Other actions run in this process."""
    recovering: bool = False
    """The action has a counterpart in an earlier run, whose traces it may reuse."""


class Past(NamedTuple):
    """What the earlier launches of an action have left."""

    entries: Sequence[Entry] = ()
    converted: Sequence[Entry] = ()
    """From the history of release 0.3. They are not in the journal yet."""
    children: Sequence[Child] = ()
    listed: bool = False
    """The children are complete."""


def journal_of(options: Options, context: Any) -> Journal:
    """`context` is the SDK's `TaskContext`."""
    return Journal(f"{context.output_path.rstrip('/').rpartition('/')[0]}/journal-{options.uid}", options.generation)


async def read_past(options: Options, context: Any) -> Past:
    """Raises the SDK's RuntimeSystemError, after which the server relaunches the task."""
    (children, listed), journal = await _list_children(context.action), journal_of(options, context)
    past = Past(children=children, listed=listed)
    try:
        past = past._replace(entries=await journal.load())
        if options.resumed and not past.entries:
            stored = json.loads(await read(f"{context.output_path.rstrip('/')}/replay.json"))
            past = past._replace(converted=from_release_0_3(stored))
    except Exception as error:
        if children or options.resumed or not listed:  # Any other task needs no permission to list objects.
            message = f"the calls of the task's earlier launch cannot be read from {journal.folder}: {error}"
            raise import_module("flyte.errors").RuntimeSystemError("ReplayUnavailable", message) from error
    return past


async def _list_children(action: Any) -> tuple[list[Child], bool]:
    service, lists = (import_module(f"flyteidl2.{name}_pb2") for name in ("workflow.run_service", "common.list"))
    parent = lists.Filter(function=lists.Filter.EQUAL, field="parent_name", values=[action.name])
    page = lists.ListRequest(limit=PAGE, filters=[parent])
    request = service.ListActionsRequest(run_id=action_id(action).run, request=page)
    children: list[Child] = []
    delays = iter(LIST_DELAYS)
    while True:
        try:
            response = await client().run_service.list_actions(request)
        except Exception as error:
            if (delay := next(delays, None)) is None:
                say(f"results that arrived before this relaunch may come in another order: {error}")
                return children, False
            await asyncio.sleep(delay)
            continue
        children += map(_child, response.actions)
        if not response.token:
            return children, True
        request.request.token = response.token


def _child(action: Any) -> Child:
    status, metadata = action.status, action.metadata
    label = f"trace {metadata.trace.name}" if metadata.HasField("trace") else f"task {metadata.task.id.name}"
    if metadata.HasField("condition"):
        label = f"condition {metadata.condition.name!r}"
    aborted = status.phase == import_module("flyteidl2.common.phase_pb2").ACTION_PHASE_ABORTED
    ended = status.end_time.ToNanoseconds() / 1e9 if status.HasField("end_time") else None
    return Child(action.id.name, label, aborted, ended)
