"""Finds the task that sent a request. Inside a task, the SDK's request IDs are PROJECT-DOMAIN-RUN-ACTION-SALT."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from itertools import islice
from typing import Any

from flyteidl2.common.run_pb2 import RelationType
from flyteidl2.task.run_pb2 import RunSpec

from wingbeat.auth import Role, caller
from wingbeat.control.settings import ControlSettings
from wingbeat.database import RecordNotFound, Records
from wingbeat.database.run_facts import Fact, add_fact
from wingbeat.resources import ActionId, ActionRecord, RunId

MAX_ID = 512
MAX_CANDIDATES = 64


async def calling_task(records: Records, settings: ControlSettings, ctx: Any) -> ActionId | None:
    """None for other clients. The caller chooses the ID, so it counts only in a project where it may start runs."""
    request_id = ctx.request_headers().get("x-request-id", "") if ctx else ""
    for id in islice(_candidates(request_id[:MAX_ID], settings), MAX_CANDIDATES):
        with contextlib.suppress(RecordNotFound):
            if caller().may(Role.RUNNER, id.project) and not (await records.get(id)).phase.terminal:
                return id
    return None


async def record_start(records: Records, root: ActionRecord, starter: ActionId | None) -> None:
    """Remember that a task has started the run `root`, so that a recovery can follow it. Without `starter`, the run's
    relation may still name that task's run."""
    id = root.id
    relation = RunSpec.FromString(root.run_spec).relation
    if starter is not None:
        run, action = starter.run_id, starter.action
    elif relation.relation_type == RelationType.RELATION_TYPE_SPAWN and relation.related_to.name.isprintable():
        run, action = RunId(id.org, id.project, id.domain, relation.related_to.name), ""
    else:
        return
    await records.database.write(
        lambda c: add_fact(c, run, Fact.STARTED_RUN, action, f"{id.project}/{id.domain}/{id.run}")
    )


def _candidates(request_id: str, settings: ControlSettings) -> Iterator[ActionId]:
    """Any part may contain hyphens."""
    text = request_id.rpartition("-")[0]
    for domain, _ in settings.domains:
        for match in re.finditer(f"(?=-{re.escape(domain)}-(.+))", text):
            project, parts = text[: match.start()], match[1].split("-")
            for cut in range(len(parts) - 1, 0, -1):
                yield ActionId(settings.org, project, domain, "-".join(parts[:cut]), "-".join(parts[cut:]))
