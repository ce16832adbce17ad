"""Logs in the storage: those of pods, and of jobs that ran in an outside service.

Below `logs/<org>/<project>/<domain>/<run>/<action>/`, with lines as a kubelet gives them:

- `<attempt>/<start>-g<generation>.<pod>.log`: one launch
- `<attempt>.<pod>.log`: another pod of a job, such as a worker
- `<attempt>.log`: a job of an outside service, or the last launch as earlier releases archived it

A log that was stored while it grew has parts, `<name>.log.<number>-<time of its first line>`. The object `<name>.log`
comes after them, and exists once the log is complete.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from wingbeat.execution.credentials import redact
from wingbeat.logs.base import EPOCH, LIMIT_REACHED, Lines, Log, LogLine, LogUnavailable, last
from wingbeat.logs.launches import Launch, LaunchesLog
from wingbeat.logs.shared import MARK, SharedLines, log_number, own_lines
from wingbeat.resources import ActionId, RunId
from wingbeat.storage import ObjectMissing, Storage, StorageUnavailable

_SYSTEM, _PIECE = "\x1ewingbeat-system ", "\x1ewingbeat-piece "
"""Before the text of a system line, and of a line that the next one continues."""
_START = "%Y%m%dT%H%M%SZ"
_LAUNCH = re.compile(r"(\d{8}T\d{6}Z)-g\d+\.(.+)\.log")
_PART = re.compile(r"(.+\.log)\.(\d+)-(\d{8}T\d{6}Z)")
DROPPED = "[lines were dropped here: the log passed its size limit, or the storage was down for too long]"


class StoredPart(NamedTuple):
    number: int
    begins: dt.datetime
    uri: str


class StoredLog(NamedTuple):
    parts: list[StoredPart]
    complete: bool


def part_uri(uri: str, number: int, begins: dt.datetime) -> str:
    return f"{uri}.{number:06}-{begins.astimezone(dt.UTC):{_START}}"


def stored_log(uri: str, listed: Iterable[str]) -> StoredLog:
    """What a listing of its folder has of the log at `uri`."""
    own = [each for each in listed if each.startswith(uri)]
    matches = filter(None, map(_PART.fullmatch, own))
    return StoredLog(sorted(StoredPart(int(each[2]), _time(each[3]), each[0]) for each in matches), uri in own)


def _time(text: str) -> dt.datetime:
    return dt.datetime.strptime(text, _START).replace(tzinfo=dt.UTC)


class JobLogs:
    def __init__(self, storage: Storage) -> None:
        self._storage = storage

    @property
    def storage(self) -> Storage:
        return self._storage

    def uri(self, id: ActionId, attempt: int, pod: str = "") -> str:
        return f"{self._folder(id)}/{id.action}/{attempt}{f'.{pod}' if pod else ''}.log"

    def _folder(self, run: RunId | ActionId) -> str:
        return self._storage.join("logs", run.org, run.project, run.domain, run.run)

    async def put(self, id: ActionId, attempt: int, data: bytes, pod: str = "") -> None:
        await self._storage.put(self.uri(id, attempt, pod), data)

    async def put_launch(
        self, id: ActionId, attempt: int, data: bytes, *, pod: str, started: dt.datetime, generation: int = 0
    ) -> None:
        await self._storage.put(self.launch_uri(id, attempt, pod, started, generation), data)

    def launch_uri(self, id: ActionId, attempt: int, pod: str, started: dt.datetime, generation: int = 0) -> str:
        name = f"{started.astimezone(dt.UTC):{_START}}-g{generation:03}.{pod}.log"
        return f"{self._folder(id)}/{id.action}/{attempt}/{name}"

    async def append(self, id: ActionId, attempt: int, data: bytes, pod: str = "") -> None:
        """Does nothing if the log was pruned."""
        with contextlib.suppress(ObjectMissing):
            await self.put(id, attempt, await self._storage.get(self.uri(id, attempt, pod)) + data, pod)

    async def keep(self, id: ActionId, attempt: int, lines: Sequence[tuple[dt.datetime, str]]) -> None:
        await self.put(id, attempt, _encoded(lines))

    async def add(self, id: ActionId, attempt: int, lines: Sequence[tuple[dt.datetime, str]], limit: int) -> None:
        """Append to the log of a job, unless it has reached `limit` bytes. Each call rewrites the object."""
        data = b""
        with contextlib.suppress(ObjectMissing):
            data = await self._storage.get(self.uri(id, attempt))
        if len(data) < limit:
            data += _encoded(lines)
            note = format_line(LogLine(lines[-1][0], "system", LIMIT_REACHED)) + b"\n" if len(data) >= limit else b""
            await self.put(id, attempt, data + note)

    async def last(self, id: ActionId, attempt: int, count: int) -> list[str]:
        with contextlib.suppress(LogUnavailable):
            return [line.text async for line in ArchivedLog(self._storage, self.uri(id, attempt)).read(tail=count)]
        return []

    async def size(self, run: RunId) -> int:
        """Bytes of all job logs of a run."""
        return sum([(await self._storage.head(uri)).size for uri in await self._storage.list(self._folder(run))])

    async def remove(self, run: RunId) -> None:
        await self._storage.delete_prefix(self._folder(run))

    async def launches(self, id: ActionId, attempt: int) -> list[Launch]:
        """The archived ones, in order. Raises StorageUnavailable."""
        found: list[Launch] = []
        listed = await self._storage.list(f"{self._folder(id)}/{id.action}")
        for uri in sorted({part[1] if (part := _PART.fullmatch(each)) else each for each in listed}):
            *_, folder, name = uri.split("/")
            if folder == id.action and name == f"{attempt}.log":
                found.insert(0, Launch(EPOCH, "", [ArchivedLog(self._storage, uri, log_number(id, attempt))]))
            elif folder == str(attempt) and (match := _LAUNCH.fullmatch(name)):
                stored = stored_log(uri, listed)
                log = PartedLog(self._storage, uri, stored) if stored.parts else ArchivedLog(self._storage, uri)
                found.append(Launch(_time(match[1]), match[2], [log], complete=stored.complete))
        return found

    async def available(self, id: ActionId, attempt: int) -> bool:
        return bool(await self.launches(id, attempt))

    def read(self, id: ActionId, attempt: int) -> Lines:
        """Every line, oldest first; none where there is no log."""
        return LaunchesLog(lambda: self.launches(id, attempt)).read()


class ArchivedLog(Log):
    """With `number`, the object may hold the marked lines of a shared pod, as earlier releases stored them."""

    def __init__(self, storage: Storage, uri: str, number: int | None = None) -> None:
        self._storage, self._uri, self._number = storage, uri, number

    async def read(self, *, tail: int | None = None, since: dt.datetime | None = None) -> Lines:
        try:
            data = await self._storage.get(self._uri)
        except (ObjectMissing, StorageUnavailable) as error:
            raise LogUnavailable(str(error), gone=isinstance(error, ObjectMissing)) from error
        records = data.removesuffix(b"\n").split(b"\n") if data else []
        if self._number is not None and records and MARK.encode() in records[0]:
            async for line in last(_unshared(records, SharedLines(self._number)), tail):
                yield line
            return
        for record in records[0 if tail is None else max(len(records) - tail, 0) :]:
            at, _, text, _ = parse_line(record)
            if text.startswith(_SYSTEM):
                yield LogLine(at, "system", text.removeprefix(_SYSTEM))
            else:
                yield LogLine(at, "user", text.removeprefix(_PIECE), not text.startswith(_PIECE))


class PartedLog(Log):
    """A log that was stored while it grew. Only the parts that a read needs are downloaded."""

    def __init__(self, storage: Storage, uri: str, stored: StoredLog) -> None:
        self._storage, self._parts = storage, list(stored.parts)
        if stored.complete:
            latest = stored.parts[-1]
            self._parts.append(StoredPart(latest.number + 1, dt.datetime.max.replace(tzinfo=dt.UTC), uri))

    async def read(self, *, tail: int | None = None, since: dt.datetime | None = None) -> Lines:
        if tail is None:
            earlier = sum(part.begins < since.replace(microsecond=0) for part in self._parts) if since else 0
            for index in range(max(earlier - 1, 0), len(self._parts)):
                async for line in self._read_part(index):
                    yield line
            return
        lines: list[LogLine] = []
        for index in reversed(range(len(self._parts))):
            if len(lines) < tail:
                lines[:0] = [line async for line in self._read_part(index)]
        for line in lines[max(len(lines) - tail, 0) :]:
            yield line

    async def _read_part(self, index: int) -> Lines:
        part = self._parts[index]
        missing = part.number > (self._parts[index - 1].number + 1 if index else 0)
        try:
            async for line in ArchivedLog(self._storage, part.uri).read():
                if missing:
                    missing = False
                    yield LogLine(line.timestamp, "system", DROPPED)
                yield line
        except LogUnavailable as error:
            if not error.gone or index == len(self._parts) - 1:
                raise
            yield LogLine(part.begins, "system", DROPPED)  # The size limit has taken it since the listing.


async def _unshared(records: list[bytes], own: SharedLines) -> Lines:
    for record in records:
        for line in own_lines(own, parse_line(record)):
            yield line


def _encoded(lines: Sequence[tuple[dt.datetime, str]]) -> bytes:
    return b"".join(format_line(LogLine(at, "user", text)) + b"\n" for at, text in lines)


def parse_line(line: bytes) -> LogLine:
    """A line as the kubelet gives it: a time with nanoseconds and the node's offset, a blank, the text."""
    stamp, _, text = redact(line.decode(errors="replace")).partition(" ")
    try:
        at = dt.datetime.fromisoformat(stamp)
    except ValueError:
        return LogLine(EPOCH, "user", f"{stamp} {text}")
    return LogLine(at.astimezone(dt.UTC) if at.tzinfo else at.replace(tzinfo=dt.UTC), "user", text)


def format_line(line: LogLine) -> bytes:
    """As `ArchivedLog` reads it, without the newline."""
    kind = _SYSTEM if line.originator == "system" else "" if line.complete else _PIECE
    return f"{line.timestamp.astimezone(dt.UTC):%Y-%m-%dT%H:%M:%S.%fZ} {kind}{line.text}".encode(errors="replace")
