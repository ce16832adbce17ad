"""Describes in a line how a run's code differs from that of the run before it."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable
from functools import partial

from cachetools import LRUCache
from flyteidl2.common.run_pb2 import RelationType
from flyteidl2.task.run_pb2 import RunSpec
from msgspec.structs import replace

from wingbeat.auth import Principal, Role, acting_as
from wingbeat.control.data.sources import NoSources
from wingbeat.control.recovery.options import plan_of
from wingbeat.database import Connection, Database, RecordNotFound, get_record
from wingbeat.database.times import to_micros
from wingbeat.plugins.common.mask import Mask
from wingbeat.resources import ActionRecord
from wingbeat.server.api.code import CodeViewer, changed_lines
from wingbeat.server.api.words import short

MAX_PARTS, MAX_LINE = 2, 80
MAX_RERUNS = 50
"""In a row, or each of the one before."""
_MINOR = re.compile(r":\d+ (removed: )?(#|import |from \S+ import )")
_PREVIOUS = (
    "SELECT run, run_spec FROM actions WHERE org = ? AND project = ? AND domain = ? AND parent = '' AND task_name = ? "
    f"AND created_at < ? ORDER BY created_at DESC LIMIT {MAX_RERUNS}"
)


class Edits:
    """The run before is the one that a run recovers, as each round of `wingbeat dev` does, or else the previous run of
    the same task. A rerun has the edit of its original. A description
    has only what a viewer of the project may read."""

    def __init__(self, db: Database, viewer: CodeViewer) -> None:
        self._db, self._viewer = db, viewer
        self._known: LRUCache[tuple[str, str, str, frozenset[bytes]], str] = LRUCache(256)

    async def of(self, root: ActionRecord, mask: Mask) -> str:
        """Empty if nothing has changed, or if that is unknown. Raises StorageUnavailable."""
        root = await self._db.read(partial(_original, root=root))
        earlier = await self._db.read(partial(_run_before, root=root))
        if earlier is None or earlier.spec_digest == root.spec_digest:
            return ""
        key = root.id.project, earlier.spec_digest, root.spec_digest, mask.values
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
                parts += await asyncio.to_thread(lambda: _by_relevance(changed_lines(old, new, mask)))
        more = f" and {len(parts) - MAX_PARTS} more" if len(parts) > MAX_PARTS else ""
        return "; ".join(parts[:MAX_PARTS]) + more


def _repeated_run(run_spec: bytes) -> str:
    relation = RunSpec.FromString(run_spec).relation
    return str(relation.related_to.name) if relation.relation_type == RelationType.RELATION_TYPE_RERUN else ""


def _original(c: Connection, root: ActionRecord) -> ActionRecord:
    for _ in range(MAX_RERUNS):
        if not (name := _repeated_run(root.run_spec)) or not (original := get_record(c, replace(root.id, run=name))):
            break
        root = original
    return root


def _run_before(c: Connection, root: ActionRecord) -> ActionRecord | None:
    name = plan_of(root.run_spec).earlier
    if not name and root.task and not _repeated_run(root.run_spec):
        params = root.id.org, root.id.project, root.id.domain, root.task.name, to_micros(root.created_at)
        name = next((run for run, spec in c.query(_PREVIOUS, params) if not _repeated_run(bytes(spec))), "")
    return get_record(c, replace(root.id, run=name)) if name else None


def _by_relevance(lines: Iterable[str]) -> list[str]:
    """Shortened, with comments and imports last."""
    return [short(line, MAX_LINE) for line in sorted(lines, key=lambda line: bool(_MINOR.search(line)))]
