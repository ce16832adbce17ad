"""`blocks.py CONFIG` uploads each kind of value, counts the pieces that go to the socket, and checks what arrives."""

import contextlib
import hashlib
import random
import sys
from pathlib import Path
from unittest import mock

import flyte
import flyte.remote
import h11
import pandas as pd
from flyte.io import DataFrame, Dir, File

env = flyte.TaskEnvironment(name="blocks")
MIB = 1 << 20
CSV = b"1,2\n" * (MIB // 2 + 1)


def md5(content):
    return hashlib.md5(content).hexdigest()


@contextlib.contextmanager
def pieces(fail_at=None):
    """The sizes of what is sent. Only the last piece of a request may be less than a block."""
    sizes, send, ended = [], h11.Connection.send, set()

    def counting(connection, event):
        if isinstance(event, h11.Request):
            ended.discard(connection)
            assert b"content-length" in dict(event.headers) and b"transfer-encoding" not in dict(event.headers)
        if isinstance(event, h11.Data):
            assert connection not in ended and len(event.data) <= MIB, f"not in blocks: {sizes[-1:]}, {len(event.data)}"
            sizes.append(len(event.data))
            if len(event.data) < MIB:
                ended.add(connection)
            if len(sizes) == fail_at:
                raise ConnectionResetError
        return send(connection, event)

    with mock.patch.object(h11.Connection, "send", counting):
        yield sizes


class Updates:
    """A hash method whose result is the number of its updates, and the digest."""

    def __init__(self):
        self.count, self.digest = 0, hashlib.md5()

    def update(self, data):
        self.count += 1
        assert self.count < 10, "hashed by lines"
        self.digest.update(data)

    def result(self):
        return f"{self.count} {self.digest.hexdigest()}"

    def reset(self): ...


@env.task
async def digest(file: File) -> str:
    return md5(Path(await file.download()).read_bytes())


@env.task
async def receive(files: list[File], folder: Dir, frame: DataFrame) -> tuple[list[str], dict[str, str], int]:
    tree = {path.name: md5(path.read_bytes()) for path in Path(await folder.download()).iterdir()}
    return [await digest.func(file) for file in files], tree, len(await frame.open(pd.DataFrame).all())


@env.task
async def send_from_a_task() -> list[str]:
    Path("rows.csv").write_bytes(CSV)
    with pieces() as sizes:
        _, uri = await flyte.remote.upload_file.aio(Path("rows.csv"))
    assert sizes == [MIB, MIB, 4]
    hashed = await File.from_local("rows.csv", hash_method=Updates())
    return [await digest.func(File(path=uri)), await digest.func(hashed), hashed.hash]


def outputs(task, *inputs):
    run = flyte.run(task, *inputs)
    run.wait(quiet=True)
    assert run.phase == "succeeded", run.action.details().error_info
    return tuple(run.outputs())


def main():
    flyte.init_from_config(sys.argv[1], root_dir=Path(__file__).parent)
    files = {"empty": b"", "rows.csv": CSV, "one-line": b"x" * 2 * MIB, "model": random.randbytes(150_000_000)}
    tree = {f"{number}.txt": b"line\n" * number for number in range(150)}  # More than the server has connections.
    Path("tree").mkdir()
    for folder, contents in ((".", files), ("tree", tree)):
        for name, content in contents.items():
            Path(folder, name).write_bytes(content)
    frame = pd.DataFrame({"n": [random.random() for _ in range(200_000)]})
    with pieces() as sizes:
        inputs = [File.from_local_sync(name) for name in files], Dir.from_local_sync("tree")
        arrived = outputs(receive, *inputs, DataFrame.from_local_sync(frame))
    assert arrived == (list(map(md5, files.values())), {name: md5(each) for name, each in tree.items()}, len(frame))
    assert sum(sizes) > 150_000_000

    Path("retried").write_bytes(CSV + b"!")
    with pieces(fail_at=2) as sizes:
        _, uri = flyte.remote.upload_file(Path("retried"))
    assert sizes == [MIB, MIB, MIB, MIB, 5]
    assert outputs(digest, File(path=uri)) == (md5(CSV + b"!"),)
    assert outputs(send_from_a_task) == ([md5(CSV), md5(CSV), f"3 {md5(CSV)}"],)


if __name__ == "__main__":
    main()
    print("all checked")
