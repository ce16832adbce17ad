"""The process that compares two bundles. It imports only the standard library and this package.

Its input is a line with a `Request` and then the two stored objects, and its output lines of `encode`. The last line
counts, also if a limit ends the process.
"""

from __future__ import annotations

import codecs
import contextlib
import gc
import hashlib
import json
import os
import posixpath
import resource
import sys
import tarfile
import zlib
from collections.abc import Iterator
from typing import IO, Any, NamedTuple

from wingbeat.control.recovery.edits.comparison import compare
from wingbeat.control.recovery.edits.program import LINK, Bundle
from wingbeat.control.recovery.edits.verdicts import PICKLE_CHANGED, Edits, Verdict, encode

OUT_OF_MEMORY = 12
"""An exit status."""
_CHUNK = 1 << 20
_UTF_16 = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


class Limits(NamedTuple):
    cpu_seconds: int = 60
    seconds: float = 300
    memory: int = 640 << 20
    unpacked: int = 2 << 30
    source: int = 16 << 20
    """Of a bundle's Python files, and also of the data files that are searched."""
    result: int = 1 << 20


class Request(NamedTuple):
    limits: Limits
    objects: list[tuple[int, bool]]
    """The size of each, and whether it is a pickle. A single one is compared with itself."""


class _NotComparable(Exception):
    """Says why, in words that follow "a code bundle"."""


class _Section:
    """The next bytes of a stream, as a file."""

    def __init__(self, stream: IO[bytes], size: int) -> None:
        self._stream, self._left = stream, size

    def read(self, size: int) -> bytes:
        data = self._stream.read(min(size, self._left))
        self._left -= len(data)
        return data


def results(request: Request, stream: IO[bytes]) -> Iterator[Edits]:
    """Each is better than the one before."""
    try:
        bundles = [_read(_Section(stream, size), pickled, request.limits) for size, pickled in request.objects]
    except _NotComparable as error:
        yield Edits.not_compared(f"a code bundle {error}")
        return
    old, new = bundles[0], bundles[-1]
    if old == new:
        yield Edits(Verdict())
        yield compare(old, new)
    elif any(pickled for _, pickled in request.objects):
        yield Edits(Verdict.of_all(PICKLE_CHANGED))
    elif any(path.endswith(".py") and not each.sources for each in bundles for path in each.data):
        yield Edits.not_compared(f"a code bundle has more than {request.limits.source / 2**20:g} MiB of Python source")
    else:
        yield compare(old, new)


def _read(stored: Any, pickled: bool, limits: Limits) -> Bundle:
    """The files, without their order, times, owners and compression. A pickle is one data file."""
    if pickled:
        return Bundle({}, {"": _sha256(stored)})
    try:
        with tarfile.open(fileobj=stored, mode="r|*") as archive:
            bundle = _unpack(archive, limits)
    except (tarfile.TarError, EOFError, zlib.error, ValueError):
        raise _NotComparable("is damaged") from None
    while stored.read(_CHUNK):  # Padding
        pass
    return bundle


def _unpack(archive: tarfile.TarFile, limits: Limits) -> Bundle:
    """Past the limit on source, all Python files count as data."""
    sources, data = {}, {}
    texts: dict[str, str | None] = {}
    source_room = text_room = limits.source
    for member in archive:
        if member.offset + member.size > limits.unpacked:
            raise _NotComparable(f"is larger than {limits.unpacked / 2**30:g} GiB")
        name = posixpath.normpath(member.name).encode(errors="backslashreplace").decode()
        file = archive.extractfile(member) if member.isfile() else None
        if file and name.endswith(".py"):
            source_room -= member.size
            if source_room >= 0:
                sources[name] = file.read()
            else:
                data[name] = _sha256(file)
        elif file:
            content = file.read(_CHUNK)
            if _is_text(content) and member.size > text_room:
                texts[name] = None
            elif _is_text(content):
                content += file.read()
                texts[name] = content.decode("utf-16" if content.startswith(_UTF_16) else "utf-8", errors="replace")
                text_room -= member.size
            data[name] = f"{_sha256(file, content)} {member.mode & 0o100}"
        elif not member.isdir():
            data[name] = f"{LINK} {member.linkname}"
    if source_room < 0:
        return Bundle({}, data | {name: hashlib.sha256(source).hexdigest() for name, source in sources.items()})
    return Bundle(sources, data, texts)


def _is_text(beginning: bytes) -> bool:
    return beginning.startswith(_UTF_16) or b"\0" not in beginning


def _sha256(file: IO[bytes], beginning: bytes = b"") -> str:
    digest = hashlib.sha256(beginning)
    while chunk := file.read(_CHUNK):
        digest.update(chunk)
    return digest.hexdigest()


def main() -> None:
    if not (request := sys.stdin.buffer.readline()):  # It was a spare, and the server has gone.
        return
    values, objects = json.loads(request)
    limits = Limits(*values)
    for kind, soft, hard in (
        (resource.RLIMIT_CORE, 0, 0),
        (resource.RLIMIT_CPU, limits.cpu_seconds, limits.cpu_seconds + 5),
        (resource.RLIMIT_DATA, limits.memory, limits.memory),
    ):
        with contextlib.suppress(ValueError, OSError):  # A lower one applies. The server also watches time and memory.
            resource.setrlimit(kind, (soft, hard))
    gc.disable()  # Nearly all objects live until the end.
    sys.setrecursionlimit(5000)
    try:
        for edits in results(Request(limits, objects), sys.stdin.buffer):
            print(encode(edits), flush=True)
    except MemoryError:
        os._exit(OUT_OF_MEMORY)
    os._exit(0)  # Freeing the trees would take a tenth of the time.
