"""Counts the responses of each revision, from a short line that Envoy writes for each request.

A cluster's own counters would not do: they time a stream until its end, miss requests that are refused before routing,
are lost with the process, and the gateway has no cluster per app. Equal lines are counted in bulk and parsed once, so
a request costs the server no Python code.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections import Counter
from pathlib import Path

import msgspec

from wingbeat.apps.local.envoy.admin import Admin, AdminError
from wingbeat.apps.local.envoy.parts import Json, Target, typed
from wingbeat.apps.recorder import AppCounts, Recorder

LOG, OLD_LOG, CHECKPOINT = "responses.log", "responses.old.log", "statistics.json"
READ_SECONDS = 5.0
MAX_BYTES, CHUNK_BYTES = 8 << 20, 1 << 18
CLIENT_CLOSED = 499
"""The usual status for a request that the client gave up. Envoy writes 0."""
_FIELDS = "%START_TIME(%s)% %RESPONSE_CODE% %GRPC_STATUS_NUMBER% %COMMON_DURATION(DS_RX_BEG:DS_TX_BEG:ms)%"
_HTTP_OF_GRPC = (200, 499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401)
"""By the number of a gRPC status, as in `google.rpc.Code`."""


def response_logger(folder: str, target: str) -> Json:
    """`target` is a format of one or more words, of which the first that is not `-` is the name of a `Target`."""
    config = typed(
        "extensions.access_loggers.file.v3.FileAccessLog",
        path=f"{folder}/{LOG}",
        log_format={"text_format_source": {"inline_string": f"{_FIELDS} {target}\n"}},
    )
    return {"name": "envoy.access_loggers.file", "typed_config": config}


class _Checkpoint(msgspec.Struct):
    offsets: dict[int, int]
    apps: list[AppCounts]


class ResponseLog:
    """Reads that log into a recorder, and rotates it.

    Each line is counted once. A checkpoint has the counts together with the position that they include, so the next
    server continues from there, with the requests that Envoy served in between."""

    def __init__(self, folder: Path, admin: Admin, recorder: Recorder, coverage: str = "") -> None:
        self._folder, self._admin, self._recorder = folder, admin, recorder
        self._offsets: dict[int, int] = {}
        """By inode, because Envoy keeps writing to a renamed file until it reopens the log."""
        self._saved = recorder.changes
        self._reading = asyncio.Lock()
        recorder.counts_responses, recorder.coverage = True, coverage
        recorder.sources.append(self.read)

    def restore(self) -> None:
        with contextlib.suppress(OSError, msgspec.DecodeError):
            checkpoint = msgspec.json.decode((self._folder / CHECKPOINT).read_bytes(), type=_Checkpoint)
            self._offsets = checkpoint.offsets
            self._recorder.restore(checkpoint.apps)

    def save(self) -> None:
        if self._saved != self._recorder.changes:
            with contextlib.suppress(OSError):  # The previous checkpoint stays valid.
                partial = self._folder / f".{CHECKPOINT}.tmp"
                partial.write_bytes(msgspec.json.encode(_Checkpoint(self._offsets, self._recorder.dump())))
                partial.replace(self._folder / CHECKPOINT)
                self._saved = self._recorder.changes

    async def run(self, *, checkpoints: bool = True) -> None:
        while True:
            await asyncio.sleep(READ_SECONDS)
            await self.read()
            with contextlib.suppress(OSError, AdminError):
                await self.rotate()
            if checkpoints:
                self.save()

    async def read(self) -> None:
        async with self._reading:
            for name in (OLD_LOG, LOG):
                while self._read_chunk(self._folder / name):  # noqa: ASYNC110 (yields within a long backlog)
                    await asyncio.sleep(0)

    async def rotate(self) -> None:
        """Call it after `read`. Raises OSError, AdminError."""
        log, old = self._folder / LOG, self._folder / OLD_LOG
        async with self._reading:
            if log.exists() and (status := log.stat()).st_size > MAX_BYTES:
                log.replace(old)
                self._offsets = {status.st_ino: self._offsets.get(status.st_ino, 0)}
                self._recorder.changes += 1
        if not log.exists():
            await self._admin.call("POST", "/reopen_logs")

    def _read_chunk(self, path: Path) -> bool:
        """Whether there is more."""
        try:
            with open(path, "rb", buffering=0) as file:
                status = os.fstat(file.fileno())
                offset = self._offsets.get(status.st_ino, 0)
                offset = offset if offset <= status.st_size else 0
                data = os.pread(file.fileno(), min(CHUNK_BYTES, status.st_size - offset), offset)
        except OSError:
            return False
        full = len(data) == CHUNK_BYTES
        end = data.rfind(b"\n") + 1 or full * CHUNK_BYTES
        self._offsets[status.st_ino] = offset + end
        targets: dict[bytes, Target] = {}
        for line, count in Counter(data[:end].splitlines()).items():
            with contextlib.suppress(ValueError):  # It is for no app, or a killed Envoy left half of it.
                self._count(line, count, targets)
        return full

    def _count(self, line: bytes, count: int, targets: dict[bytes, Target]) -> None:
        second, code, grpc, ms, *names = line.split()
        name = next((each for each in names if each != b"-"), b"")
        target = targets.get(name) or targets.setdefault(name, Target.parse(name.decode()))
        status = int(code) or CLIENT_CLOSED
        if status == 200 and grpc.isdigit():
            status = _HTTP_OF_GRPC[int(grpc)] if int(grpc) < len(_HTTP_OF_GRPC) else 500
        latency = int(ms) if ms.isdigit() else None
        self._recorder.responses(target.app, target.revision, int(second), status, latency, count)
