"""One task writes a folder, and another reads it."""

import os
import tempfile
import zlib
from pathlib import Path

import flyte
from flyte.io import Dir
from image import image

FILES = 64

env = flyte.TaskEnvironment(name="transfer", image=image)


@env.task
async def write(mebibytes: int) -> tuple[Dir, int]:
    block, checksum = os.urandom((mebibytes << 20) // FILES), 0
    with tempfile.TemporaryDirectory() as folder:
        for number in range(FILES):
            content = bytes([number]) + block[1:]
            Path(folder, f"{number:03}.bin").write_bytes(content)
            checksum = zlib.crc32(content, checksum)
        return await Dir.from_local(folder), checksum


@env.task
async def read(stored: Dir) -> tuple[int, int]:
    size = checksum = 0
    with tempfile.TemporaryDirectory() as folder:
        for path in sorted(Path(await stored.download(folder)).rglob("*.bin")):
            content = path.read_bytes()
            size, checksum = size + len(content), zlib.crc32(content, checksum)
    return size, checksum


@env.task
async def main(mebibytes: int) -> str:
    stored, written = await write(mebibytes)
    size, checksum = await read(stored)
    assert checksum == written
    return f"{size >> 20} MiB"
