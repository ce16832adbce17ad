"""Describes in a line how a run's code differs from that of the run before it."""

from __future__ import annotations

import asyncio

from cachetools import LRUCache

from wingbeat.auth import Principal, Role, acting_as
from wingbeat.control.data.sources import NoSources
from wingbeat.control.recovery.options import plan_of
from wingbeat.database import Connection, Database, RecordNotFound, get_record
from wingbeat.database.times import to_micros
from wingbeat.plugins.common.mask import Mask
from wingbeat.resources import ROOT_ACTION, ActionRecord, RunId
from wingbeat.server.api.code import CodeViewer, changed_lines

MAX_PARTS, MAX_LINE = 2, 80
_PREVIOUS = (
    "SELECT run FROM actions WHERE org = ? AND project = ? AND domain = ? AND parent = '' AND task_name = ? "
    "AND created_at < ? ORDER BY created_at DESC LIMIT 1"
)


class Edits:
    """The run before is the one that a run recovers, as each round of `wingbeat dev` does, or else the previous run of
    the same task. A description has only what a viewer of the project may read."""

    def __init__(self, db: Database, viewer: CodeViewer) -> None:
        self._db, self._viewer = db, viewer
        self._known: LRUCache[tuple[str, str, str], str] = LRUCache(256)

    async def of(self, root: ActionRecord, mask: Mask) -> str:
        """Empty if nothing has changed, or if that is unknown. Raises StorageUnavailable."""
        earlier = await self._db.read(lambda c: _run_before(c, root))
        if earlier is None or earlier.spec_digest == root.spec_digest:
            return ""
        key = root.id.project, earlier.spec_digest, root.spec_digest
        if key not in self._known:
            try:
                self._known[key] = await self._describe(earlier, root, mask)
            except RecordNotFound:  # One of the runs has just been pruned.
                return ""
        return mask.text(self._known[key])

    async def _describe(self, earlier: ActionRecord, root: ActionRecord, mask: Mask) -> str:
        before, after = await self._viewer.code(earlier), await self._viewer.code(root)
        parts = [] if before.image == after.image else ["the image"]
        if before.bundle != after.bundle:
            try:
                with acting_as(Principal("results", {root.id.project: Role.VIEWER})):
                    old, new = await self._viewer.sources(before), await self._viewer.sources(after)
            except NoSources:
                parts.append("the code")
            else:
                parts += await asyncio.to_thread(lambda: [_shorten(each) for each in changed_lines(old, new, mask)])
        more = f" and {len(parts) - MAX_PARTS} more" if len(parts) > MAX_PARTS else ""
        return "; ".join(parts[:MAX_PARTS]) + more


def _run_before(c: Connection, root: ActionRecord) -> ActionRecord | None:
    scope = root.id.org, root.id.project, root.id.domain
    name = plan_of(root.run_spec).earlier
    if not name and root.task and (found := c.query(_PREVIOUS, (*scope, root.task.name, to_micros(root.created_at)))):
        name = found[0][0]
    return get_record(c, RunId(*scope, name).action(ROOT_ACTION)) if name else None


def _shorten(text: str) -> str:
    return text if len(text) <= MAX_LINE else f"{text[:MAX_LINE]}…"
