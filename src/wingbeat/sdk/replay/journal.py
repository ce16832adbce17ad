"""The journal of an action's calls, in the storage beside the folders of its attempts."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import json
import os
import re
import sys
import threading
import time
from collections.abc import AsyncIterator, Coroutine
from importlib import import_module
from pathlib import Path
from typing import IO, Any

from ..runtime.termination import is_terminating
from .history import Entry

PARALLEL_READS = 32
CHUNK = 2**23
LAZY_SECONDS = 0.5
"""In a bucket, how long an entry waits for others if nothing depends on it yet."""
PATIENCE_SECONDS, RETRY_SECONDS = 60.0, 1.0
"""How long a commit waits for the storage, and between its tries."""
_encode = json.JSONEncoder(separators=(",", ":")).encode
_SEGMENT = re.compile(r"(\d+)-(\d+)\.jsonl")


def say(text: str) -> None:
    with contextlib.suppress(OSError, ValueError):
        print(f"wingbeat: {text}", file=sys.stderr, flush=True)


def is_local(uri: str) -> bool:
    return "://" not in uri.removeprefix("file://")


def in_background(work: Coroutine[Any, Any, Any]) -> concurrent.futures.Future[Any]:
    """On the SDK's background loop, outside the task's context."""
    loop = import_module("flyte.syncify").syncify._bg_loop.loop
    return contextvars.Context().run(asyncio.run_coroutine_threadsafe, work, loop)


async def read(uri: str) -> bytes:
    """Raises FileNotFoundError."""
    return b"".join([chunk async for chunk in import_module("flyte.storage").get_stream(uri)])


async def files_in(uri: str) -> list[str]:
    """The suffixes that give the files below `uri`, sorted; `[""]` if it is a file."""
    if is_local(uri):
        path = uri.removeprefix("file://")
        walk = await asyncio.to_thread(list, os.walk(path))
        found = [f"{folder}/{name}" for folder, _, names in walk for name in names] or [path] * Path(path).is_file()
    else:
        system = import_module("flyte.storage").get_underlying_filesystem(path=uri)
        found = await system._find(uri) if hasattr(system, "_find") else await asyncio.to_thread(system.find, uri)
    # A listing has no scheme, and may spell the bucket differently.
    key = uri.removeprefix("file://") if is_local(uri) else uri.split("/", 3)[-1]
    return sorted(each.partition(key if key in each else uri.rpartition("/")[2])[2] for each in found)


class Journal:
    """Appends the entries of one launch. What is stored is always a prefix of what was appended.

    A launch appends to one file in a folder, and adds an object for each commit in a bucket. It writes nothing before
    its first commit. What a task does once it is terminated is left out, as if it had been killed then. Thread-safe.
    """

    def __init__(self, folder: str, generation: int) -> None:
        self.folder, self._generation = folder, generation
        self.problem = ""
        """Why the last write failed."""
        self.closed = False
        self._terminated = False
        self._file = self._uri(generation, 0).removeprefix("file://") if is_local(folder) else ""
        self._lock, self._writing = threading.Lock(), asyncio.Lock()
        self._lines: list[str] = []
        self._appended = self._stored = self._segments = self._failures = 0
        self._size = 0
        self._scheduled = False

    async def load(self) -> list[Entry]:
        """The entries of earlier launches."""
        names = (_SEGMENT.fullmatch(each[1:]) for each in await files_in(self.folder))
        segments = sorted((int(each[1]), int(each[2])) for each in names if each and int(each[1]) < self._generation)
        entries: list[Entry] = []
        for start in range(0, len(segments), PARALLEL_READS):
            uris = [self._uri(*each) for each in segments[start : start + PARALLEL_READS]]
            for data in await asyncio.gather(*map(read, uris)):
                with contextlib.suppress(ValueError):  # A crash can cut the last line.
                    for entry in map(json.loads, data.splitlines()):
                        # A launch on a lost node may have gone on writing after its successor had started.
                        del entries[entry.get("read", len(entries)) :]
                        entries.append(entry)
        return entries

    def append(self, kind: str, **fields: Any) -> None:
        line = _encode({"kind": kind, **fields})
        with self._lock:
            self._terminated = self._terminated or is_terminating()
            if not (self.closed or self._terminated):
                self._lines.append(line + "\n")
                self._appended += 1

    async def commit(self) -> None:
        """Store what was appended, before anything acts on it. It waits for a storage that fails, and then raises the
        SDK's RuntimeSystemError, after which the server relaunches the task."""
        count = self._appended
        await self.flush()
        if self._stored < count:
            await asyncio.wrap_future(in_background(self._repeat_flush(count)))

    async def flush(self) -> None:
        """One try to store what was appended. A failure is logged, and the next write tries again."""
        if self._file:
            self._write_file()
        elif self._stored < self._appended:
            await asyncio.shield(asyncio.wrap_future(in_background(self._write_object(self._appended))))

    def commit_soon(self, delay: float = LAZY_SECONDS) -> None:
        if self.closed:
            return
        if self._file:
            self._write_file()
        elif not (delay and self._scheduled):
            self._scheduled = True
            in_background(self._write_object(self._appended, delay))

    async def put(self, name: str, file: IO[bytes]) -> str:
        """Store a value that is too large for an entry. Returns the name to `get` it by."""

        async def chunks() -> AsyncIterator[bytes]:
            while chunk := file.read(CHUNK):
                yield chunk

        name = f"{name}-{self._generation}.pickle"
        await import_module("flyte.storage").put_stream(chunks(), to_path=f"{self.folder}/{name}")
        return name

    async def get(self, name: str, file: IO[bytes]) -> None:
        async for chunk in import_module("flyte.storage").get_stream(f"{self.folder}/{name}"):
            file.write(chunk)

    def _uri(self, generation: int, segment: int) -> str:
        return f"{self.folder}/{generation}-{segment}.jsonl"

    async def _repeat_flush(self, count: int) -> None:
        deadline = time.monotonic() + PATIENCE_SECONDS
        while self._stored < count:
            if time.monotonic() >= deadline:
                message = f"the task cannot go on, because {self.problem}. Make that storage writable"
                raise import_module("flyte.errors").RuntimeSystemError("ReplayUnavailable", message)
            await asyncio.sleep(RETRY_SECONDS)
            await self.flush()

    def _write_file(self) -> None:
        with self._lock:
            if not self._lines:
                return
            data = "".join(self._lines).encode()
            try:
                if not self._size:
                    Path(self._file).parent.mkdir(parents=True, exist_ok=True)
                # Closed each time, because only that makes it visible to other hosts on NFS.
                descriptor, written = os.open(self._file, os.O_WRONLY | os.O_CREAT, 0o666), 0
                try:
                    while written < len(data):
                        written += os.pwrite(descriptor, data[written:], self._size + written)
                finally:
                    os.close(descriptor)
            except OSError as error:
                self._failed(error)
                return
            self._stored += len(self._lines)
            self._size, self._lines, self.problem = self._size + len(data), [], ""

    async def _write_object(self, count: int, delay: float = 0.0) -> None:
        """Until `count` entries are stored. Callers that wait at the same time share one object, or one failure."""
        if delay:
            await asyncio.sleep(delay)
            count = self._appended
        self._scheduled, failures = False, self._failures
        async with self._writing:
            if self._stored >= count or self._failures != failures:
                return None
            lines = self._lines[:]
            try:
                uri = self._uri(self._generation, self._segments)
                await import_module("flyte.storage").put_stream("".join(lines).encode(), to_path=uri)
            except Exception as error:
                return self._failed(error)
            with self._lock:
                del self._lines[: len(lines)]
            self._stored, self._segments, self.problem = self._stored + len(lines), self._segments + 1, ""
        return None

    def _failed(self, error: Exception) -> None:
        problem, known = f"its calls cannot be recorded in {self.folder}: {error}", self.problem
        self.problem, self._failures = problem, self._failures + 1
        if not known:
            say(f"this task waits for the storage, because {problem}")
