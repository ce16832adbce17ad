"""Finds the task that sent a request. Inside a task, the SDK's request IDs are PROJECT-DOMAIN-RUN-ACTION-SALT."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from itertools import islice
from typing import Any

from wingbeat.auth import Role, caller
from wingbeat.control.settings import ControlSettings
from wingbeat.database import RecordNotFound, Records
from wingbeat.resources import ActionId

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


def _candidates(request_id: str, settings: ControlSettings) -> Iterator[ActionId]:
    """Any part may contain hyphens."""
    text = request_id.rpartition("-")[0]
    for domain, _ in settings.domains:
        for match in re.finditer(f"(?=-{re.escape(domain)}-(.+))", text):
            project, parts = text[: match.start()], match[1].split("-")
            for cut in range(len(parts) - 1, 0, -1):
                yield ActionId(settings.org, project, domain, "-".join(parts[:cut]), "-".join(parts[cut:]))
