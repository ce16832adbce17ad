"""`bucket_objects.py SETUP CHECK`: names and unfinished writes in a bucket, which is in memory here."""

import asyncio
import contextlib
import sys
from pathlib import Path

import flyte
import obstore.fsspec
from flyte import storage
from flyte.io import Dir, File
from obstore.store import LocalStore, MemoryStore

STORE = MemoryStore()
NAMES = ["well#1.csv", "well#2", "well?1.csv", "well[1].csv", "well1.csv", "well*.csv", "well%231.csv"]


def stored(folder):
    keys = [each["path"] for each in STORE.list(folder).collect()]
    return {key.partition("/")[2]: bytes(STORE.get(key).bytes()) for key in keys}


async def names(bucket):
    for name in NAMES:
        Path("local").write_text(name)
        await File.from_local("local", f"{bucket}/copied/{name}")
        async with File(path=f"{bucket}/opened/{name}").open("wb") as writer:
            await writer.write(name.encode())
        with File(path=f"{bucket}/synchronous/{name}").open_sync("wb") as writer:
            writer.write(name.encode())
    assert stored("copied") == stored("opened") == stored("synchronous") == {name: name.encode() for name in NAMES}
    files = [file async for file in Dir(path=f"{bucket}/copied").walk()]
    assert sorted(file.name for file in files) == sorted(NAMES)
    for file in files:
        async with file.open("rb") as reader:
            assert bytes(await reader.read()) == file.name.encode()
        for copy in (await file.download(), file.download_sync(), file.download_sync("copy")):
            assert Path(copy).read_text() == file.name
    assert obstore.fsspec.FsspecStore("https")._split_path("https://host/file?signature=1") == ("host", "file")


async def unfinished_writes(bucket):
    file = File(path=f"{bucket}/written/file")

    async def with_file(then):
        async with file.open("wb") as writer:
            await writer.write(b"half")
            await then()

    async def with_writer(then):
        async with await storage.open(file.path, "wb") as writer:
            await writer.write(b"half")
            await then()

    async def with_text(then):
        with file.open_sync("w") as writer:
            writer.write("half")
            await then()

    async def cancel():
        asyncio.current_task().cancel()
        await asyncio.Event().wait()

    async def fail():
        raise KeyError

    for write in (with_file, with_writer, with_text):
        for then, expected in ((cancel, b"whole"), (fail, b"half")):
            STORE.put("written/file", b"whole")
            await asyncio.gather(write(then), return_exceptions=True)
            assert stored("written") == {"file": expected}, (write, then)

    class Failing:
        def write(self, data):
            raise ConnectionError

    STORE.put("written/file", b"whole")
    with contextlib.suppress(ConnectionError), file.open_sync("wb") as writer:
        writer.write(b"half")
        real, writer._writer = writer._writer, Failing()
        try:
            writer.write(b"rest")
        finally:
            writer._writer = real
    assert stored("written") == {"file": b"whole"}

    try:
        raise KeyboardInterrupt
    except KeyboardInterrupt:
        await with_file(lambda: asyncio.sleep(0))
    assert stored("written") == {"file": b"half"}, "a handler can save its state"


obstore.fsspec.from_url = lambda url, **_: LocalStore() if url == "file://" else STORE
exec(sys.argv[1])
flyte.init()
for bucket in ("s3://bucket", "gs://bucket", "abfss://container@account.dfs.invalid"):
    asyncio.run(globals()[sys.argv[2]](bucket))
