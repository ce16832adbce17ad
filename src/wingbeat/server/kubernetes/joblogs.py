"""Logs in the storage: those of deleted pods, and of jobs that ran in an outside service.

They are `logs/<org>/<project>/<domain>/<run>/<action>/<attempt>.log` below its root. Lines are as a kubelet gives them.
An attempt's other pods, such as workers, have `<attempt>.<pod>.log`.
"""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import AsyncIterator, Sequence

from wingbeat.control import LogLine
from wingbeat.execution.credentials import redact
from wingbeat.plugins.shared_pods.lines import MARK, SharedLines, log_number
from wingbeat.resources import ActionId, RunId
from wingbeat.storage import ObjectMissing, Storage


class JobLogs:
    """They are there when the job has ended."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage

    def _uri(self, id: ActionId, attempt: int, pod: str = "") -> str:
        name = f"{attempt}.{pod}.log" if pod else f"{attempt}.log"
        return self._storage.join("logs", id.org, id.project, id.domain, id.run, id.action, name)

    async def put(self, id: ActionId, attempt: int, data: bytes, pod: str = "") -> None:
        await self._storage.put(self._uri(id, attempt, pod), data)

    async def append(self, id: ActionId, attempt: int, data: bytes, pod: str = "") -> None:
        """Does nothing if the log was pruned."""
        with contextlib.suppress(ObjectMissing):
            await self.put(id, attempt, await self._storage.get(self._uri(id, attempt, pod)) + data, pod)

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
        lines = data.removesuffix(b"\n").split(b"\n") if data else []
        shared = SharedLines(log_number(id, attempt)) if lines and MARK.encode() in lines[0] else None
        for line in map(parse_line, lines):
            for each in own_lines(shared, line) if shared else (line,):
                yield each


def own_lines(own: SharedLines, line: LogLine) -> list[LogLine]:
    """One action's part of a line of a shared pod."""
    parts = own.take(line.text)
    return [LogLine(line.timestamp, "system" if part.system else "user", part.text, part.complete) for part in parts]


def parse_line(line: bytes) -> LogLine:
    """A line as the kubelet gives it: a time with nanoseconds, a blank, the text."""
    stamp, _, text = redact(line.decode(errors="replace")).partition(" ")
    try:
        at = dt.datetime.fromisoformat(stamp[:26].rstrip("Z") + "+00:00")
    except ValueError:
        return LogLine(dt.datetime.fromtimestamp(0, dt.UTC), "user", f"{stamp} {text}")
    return LogLine(at, "user", text)
