"""A gzip stream that does not spend time on data that cannot shrink, such as Parquet files and images."""

from __future__ import annotations

import zlib
from typing import IO

BLOCK = 1 << 20
SAMPLE, SAMPLES = 1024, 8
"""So many bytes from so many places of a block decide about it."""
WORTHWHILE = 0.85
"""The compressed size of the samples, as a share of their own."""
_GZIP = 16 + zlib.MAX_WBITS


class Compressor:
    """Writes each block as a gzip member of its own, which every reader of gzip joins. The file is complete only after
    `flush`."""

    def __init__(self, file: IO[bytes], level: int) -> None:
        self._file, self._level = file, level
        self._pending: list[bytes] = []
        self._size = 0

    def write(self, data: bytes) -> int:
        if self._size + len(data) > BLOCK:
            self.flush()
        self._pending.append(data)
        self._size += len(data)
        return len(data)

    def flush(self) -> None:
        if not self._size:
            return
        block = b"".join(self._pending)
        self._pending, self._size = [], 0
        sample = b"".join(block[start : start + SAMPLE] for start in range(0, len(block), BLOCK // SAMPLES))
        shrinks = len(zlib.compress(sample, 1)) < WORTHWHILE * len(sample)
        self._file.write(zlib.compress(block, self._level if shrinks else 0, _GZIP))
