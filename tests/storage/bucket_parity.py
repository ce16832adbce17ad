"""`bucket_parity.py FOLDER BUCKET_URI EXAMPLES`: runs the same SDK operations on both, and fails at a difference.

It is a program of its own because it patches the SDK.
"""

import asyncio
import contextlib
import hashlib
import inspect
import itertools
import os
import shutil
import sys
import tempfile
from pathlib import Path

import flyte
import pandas as pd
import pyarrow as pa
from flyte import storage
from flyte._context import Context, internal_ctx
from flyte.io import DataFrame, Dir, File
from flyte.io._hashing_io import HashlibAccumulator
from flyte.models import RawDataPath
from flyte.storage._parallel_reader import DownloadQueueEmpty
from flyte.types import TypeEngine
from hypothesis import HealthCheck, Phase, seed, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule, run_state_machine_as_test

from wingbeat.sdk import task
from wingbeat.sdk.filesystem.roots import STORAGE_VARIABLE

FOLDER, BUCKET, EXAMPLES = sys.argv[1:]
NAMES = ["a", "a-b", "B.txt", "10", "9", ".hidden", "two words", "grüße", "take#1", "why?", "100%", "%41", "x[1].txt"]
FOLDERS = ["d", "d-2", "d/sub", "é ü", "set[0]", "50%"]
"""None is in NAMES: a name cannot be both a file and a folder."""

names, folders, flags = st.sampled_from(NAMES), st.sampled_from(FOLDERS), st.booleans()
keys = names | st.builds("{}/{}".format, folders, names)
contents = st.sampled_from([b"", b"x", b"one\ntwo\r\n", b"one\ntwo\r\n\xff", bytes(range(256)) * 2000])
trees = st.dictionaries(keys, st.tuples(contents, st.sampled_from(["file", "relative link", "absolute link"])))
WRITERS = ["open", "open_sync", "from_local", "from_local_sync", "hashed", "put", "put_stream", "put_stream_parts"]
READERS = ["open", "open_sync", "lines", "download", "download_sync", "download_into", "get", "get_stream"]
loop, numbers = asyncio.new_event_loop(), itertools.count()


def wait(value):
    return loop.run_until_complete(value) if inspect.isawaitable(value) else value


def read_tree(top):
    """Folders are listed too, to show that no empty one arrives."""
    return {str(path.relative_to(top)): path.is_file() and path.read_bytes() for path in Path(top).rglob("*")}


async def chunks(data, *, fail=False):
    yield data[:3]
    if fail:
        raise ConnectionError
    yield data[3:]


async def write(uri, data, how, local):
    local.write_bytes(data)
    if how == "open":
        async with File(path=uri).open("wb") as writer:
            await writer.write(data)
    elif how == "open_sync":
        with File(path=uri).open_sync("wb") as writer:
            writer.write(data)
    elif how == "from_local":
        assert (await File.from_local(local, uri)).path == uri
    elif how == "from_local_sync":
        assert File.from_local_sync(local, uri).path == uri
    elif how == "hashed":
        return (await File.from_local(local, uri, HashlibAccumulator(hashlib.md5()))).hash
    elif how == "put":
        assert await storage.put(str(local), uri) == uri
    else:
        assert await storage.put_stream(data if how == "put_stream" else chunks(data), to_path=uri) == uri
    return None


async def read(uri, how, local):
    file = File(path=uri)
    if how == "open":
        async with file.open("rb") as reader:
            return (await reader.read(1)).to_bytes() + bytes(await reader.read())
    if how == "lines":
        data = await read(uri, "open", local)
        if not data.isascii():  # obstore refuses lines that are not UTF-8.
            return data
        async with file.open("rb") as reader:
            return b"".join([bytes(await reader.readline()), *map(bytes, await reader.readlines())])
    if how == "open_sync":
        with file.open_sync("rb") as reader:
            return reader.read()
    if how == "get_stream":
        return b"".join([chunk async for chunk in storage.get_stream(uri)])
    if how == "download":
        copy = await file.download()
    elif how == "download_into":
        copy = await file.download(f"{local}/")
    else:
        copy = file.download_sync(local) if how == "download_sync" else await storage.get(uri, local)
    assert str(copy) != uri
    data = Path(copy).read_bytes()
    Path(copy).write_bytes(b"the copy is private")
    return data


class Parity(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.bases = [f"{root}/{os.getpid()}-{next(numbers)}" for root in (FOLDER, BUCKET)]
        self.temporary = Path(tempfile.mkdtemp())

    def teardown(self):
        shutil.rmtree(self.temporary)

    def local(self):
        return self.temporary / str(next(numbers))

    def outcome(self, base, operation):
        with Context(data=internal_ctx().data.replace(raw_data_path=RawDataPath(path=f"{base}/raw"))):
            try:
                return wait(operation(f"{base}/objects"))
            except (FileNotFoundError, DownloadQueueEmpty):
                return "missing"

    def both(self, operation):
        folder, bucket = (self.outcome(base, operation) for base in self.bases)
        assert folder == bucket, f"folder: {folder!r:.600}\nbucket: {bucket!r:.600}"
        return folder

    def source_tree(self, tree):
        top, blobs = self.local(), self.local()
        (top / "empty").mkdir(parents=True)
        blobs.mkdir()
        for number, (key, (data, kind)) in enumerate(tree.items()):
            path, blob = top / key, blobs / str(number)
            path.parent.mkdir(parents=True, exist_ok=True)
            (path if kind == "file" else blob).write_bytes(data)
            if kind != "file":
                path.symlink_to(blob if kind == "absolute link" else os.path.relpath(blob, path.parent))
        return top

    @rule(key=keys, data=contents, how=st.sampled_from(WRITERS), reader=st.sampled_from(READERS))
    def write_and_read(self, key, data, how, reader):
        self.both(lambda base: write(f"{base}/{key}", data, how, self.local()))
        assert self.read_any(key, reader) == data

    def read_any(self, key, how):
        return self.both(lambda base: read(f"{base}/{key}", how, self.local()))

    @rule(key=keys, how=st.sampled_from(READERS))
    def read(self, key, how):
        path = Path(self.bases[0], "objects", key)
        assert self.read_any(key, how) == (path.read_bytes() if path.exists() else "missing")

    @rule(key=keys, data=contents)
    def unfinished_writes_change_nothing(self, key, data):
        async def operation(base):
            try:
                await storage.put_stream(chunks(data, fail=True), to_path=f"{base}/{key}")
            except ConnectionError:
                pass
            writer = await storage.open(f"{base}/{key}", "wb")
            await writer.write(data)
            return await storage.exists(f"{base}/{key}") and await read(f"{base}/{key}", "open", None)

        self.both(operation)

    @rule(key=keys | folders)
    def exists(self, key):
        async def operation(base):
            file, folder = File(path=f"{base}/{key}"), Dir(path=f"{base}/{key}")
            member = await Dir(path=base).get_file(key)
            return await file.exists(), file.exists_sync(), await folder.exists(), folder.exists_sync(), bool(member)

        self.both(operation)

    @rule(key=keys)
    def delete(self, key):
        self.both(lambda base: storage.get_underlying_filesystem(path=base)._rm_file(f"{base}/{key}"))
        with contextlib.suppress(OSError):  # A documented difference: the emptied folder stays.
            os.removedirs(Path(self.bases[0], "objects", key).parent)

    @rule(folder=folders, tree=trees, how=st.sampled_from(["from_local", "from_local_sync", "put"]))
    def upload_folder(self, folder, tree, how):
        top = self.source_tree(tree)
        if how == "put":
            self.both(lambda base: wait(storage.put(str(top), f"{base}/{folder}", recursive=True)).removeprefix(base))
        else:
            self.both(lambda base: wait(getattr(Dir, how)(top, f"{base}/{folder}")).path.removeprefix(base))

    @rule(tree=trees.filter(bool), sync=flags)
    def pass_folder(self, tree, sync):
        top = self.source_tree(tree)

        def operation(base):
            folder = wait((Dir.from_local_sync if sync else Dir.from_local)(top))
            return folder.name, read_tree(folder.download_sync() if sync else wait(folder.download()))

        files = {key: data for key, data in self.both(operation)[1].items() if data is not False}
        assert files == {key: data for key, (data, _) in tree.items()}

    @rule(folder=folders, how=st.sampled_from(["download", "download_sync", "get"]))
    def download_into_a_used_folder(self, folder, how):
        def operation(base):
            target = self.local()
            target.mkdir()
            (target / "a").write_bytes(b"was here")
            if not storage.exists_sync(f"{base}/{folder}"):
                return None
            if how == "get":
                return read_tree(wait(storage.get(f"{base}/{folder}", str(target), recursive=True)))
            return read_tree(wait(getattr(Dir(path=f"{base}/{folder}"), how)(target)))

        self.both(operation)

    @rule(folder=folders, depth=st.sampled_from([None, 1, 2]))
    def list_folder(self, folder, depth):
        async def operation(base):
            it = Dir(path=f"{base}/{folder}")
            lists = [[file async for file in it.walk(max_depth=depth)], it.walk_sync(max_depth=depth)]
            lists += [await it.list_files(), it.list_files_sync()]
            return [[(file.path.removeprefix(base), file.name) for file in each] for each in lists]

        self.both(operation)

    @rule(
        rows=st.lists(st.integers(0, 9), min_size=1, max_size=3),
        kind=st.sampled_from([pd.DataFrame, pa.Table]),
        place=st.sampled_from([None, "frame", "a frame", "frame#1"]),
    )
    def data_frame(self, rows, kind, place):
        async def operation(base):
            value = pd.DataFrame({"n": rows}) if kind is pd.DataFrame else pa.table({"n": rows})
            expected = TypeEngine.to_literal_type(DataFrame)
            frame = DataFrame.from_df(value, uri=place and f"{base}-frames/{place}")
            literal = await TypeEngine.to_literal(frame, DataFrame, expected)
            uri = literal.scalar.structured_dataset.uri
            passed = await TypeEngine.to_python_value(literal, DataFrame)
            opened = await passed.open(pd.DataFrame).all()
            uris = [
                (await TypeEngine.to_literal(each, DataFrame, expected)).scalar.structured_dataset.uri
                for each in (frame, passed, DataFrame.from_existing_remote(uri, format="parquet"))
            ]
            files = [file.name for file in Dir(path=uri).walk_sync()]
            return list(opened.n), [each == uri for each in uris[1:]], place and uri.removeprefix(base), files

        assert self.both(operation)[:2] == (rows, [True, True])

    @rule(value=st.none() | contents | trees, sync=flags)
    def checkpoint(self, value, sync):
        def operation(base):
            uri = f"{base}-attempt/_flytecheckpoints"
            if value is not None:
                top = self.local()
                for key, (data, _) in value.items() if isinstance(value, dict) else ():
                    (top / key).parent.mkdir(parents=True, exist_ok=True)
                    (top / key).write_bytes(data)
                top.mkdir(exist_ok=True)
                saving = flyte.Checkpoint(uri)
                wait((saving.save_sync if sync else saving.save)(top if isinstance(value, dict) else value))
            loading = flyte.Checkpoint(uri, uri)
            path = loading.load_sync() if sync else wait(loading.load())
            return path and (read_tree(path) if path.is_dir() else path.read_bytes())

        self.both(operation)

    @invariant()
    def same_objects(self):
        self.both(lambda base: [file.path.removeprefix(base) for file in Dir(path=base).walk_sync()])
        assert not any(Path(FOLDER, ".incoming").iterdir())


os.environ[STORAGE_VARIABLE] = FOLDER
sys.unraisablehook = lambda _: None  # obstore reports an error for each file that it failed to open
flyte.init(log_level=50)
assert task.install() == ""
limits = {
    "max_examples": int(EXAMPLES),
    "stateful_step_count": 25,
    "report_multiple_bugs": False,
    "suppress_health_check": list(HealthCheck),
}
run_state_machine_as_test(
    seed(1)(Parity), settings=settings(**limits, database=None, deadline=None, phases=[Phase.generate])
)
print("no difference")
