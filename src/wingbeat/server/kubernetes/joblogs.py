"""The logs of jobs that ran in an outside service, which a cluster has no pods of: files in the storage.

They are `logs/<org>/<project>/<domain>/<run>/<action>/<attempt>.log` below its root. Lines are as a kubelet gives them.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import AsyncIterator, Sequence

from wingbeat.control import LogLine
from wingbeat.execution.credentials import redact
from wingbeat.resources import ActionId, RunId
from wingbeat.storage import ObjectMissing, Storage


class JobLogs:
    """They are there when the job has ended."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage

    def _uri(self, id: ActionId, attempt: int) -> str:
        return self._storage.join("logs", id.org, id.project, id.domain, id.run, id.action, f"{attempt}.log")

    async def keep(self, id: ActionId, attempt: int, lines: Sequence[tuple[dt.datetime, str]]) -> None:
        text = "".join(f"{at.astimezone(dt.UTC):%Y-%m-%dT%H:%M:%S.%fZ} {line}\n" for at, line in lines)
        await self._storage.put(self._uri(id, attempt), text.encode(errors="replace"))

    def _folder(self, run: RunId) -> str:
        return self._storage.join("logs", run.org, run.project, run.domain, run.run)

    async def size(self, run: RunId) -> int:
        """Bytes of all job logs of a run."""
        return sum([(await self._storage.head(uri)).size for uri in await self._storage.list(self._folder(run))])

    async def remove(self, run: RunId) -> None:
        await self._storage.delete_prefix(self._folder(run))

    async def available(self, id: ActionId, attempt: int) -> bool:
        try:
            await self._storage.head(self._uri(id, attempt))
        except ObjectMissing:
            return False
        return True

    async def read(self, id: ActionId, attempt: int) -> AsyncIterator[LogLine]:
        """Every line, oldest first; none where there is no log."""
        try:
            data = await self._storage.get(self._uri(id, attempt))
        except ObjectMissing:
            return
        for line in data.removesuffix(b"\n").split(b"\n"):
            yield parse_line(line)


def parse_line(line: bytes) -> LogLine:
    """A line as the kubelet gives it: a time with nanoseconds, a blank, the text."""
    stamp, _, text = redact(line.decode(errors="replace")).partition(" ")
    try:
        at = dt.datetime.fromisoformat(stamp[:26].rstrip("Z") + "+00:00")
    except ValueError:
        return LogLine(dt.datetime.fromtimestamp(0, dt.UTC), "user", f"{stamp} {text}")
    return LogLine(at, "user", text)
