"""A task, and as a script a client, that try to change stored data through its path and through downloads."""

import errno
import json
import os
import pathlib
import sys
import tempfile

import flyte
import flyte.remote
from flyte.io import Dir, File

env = flyte.TaskEnvironment("tampering")


def tamper(file, folder, member="sub/rows.txt"):
    """Returns the changes to stored data that succeeded."""
    with tempfile.TemporaryDirectory() as own:
        copies = [file.download_sync(to) for to in (None, own, own, f"{own}/new/", f"{own}/named")]
        copies += [f"{folder.download_sync(to)}/{member}" for to in (None, own, own)]
        for copy in map(pathlib.Path, set(copies)):
            assert copy.read_text() == "one"
            copy.write_text("changed")
            copy.unlink()
    stored, tree = pathlib.Path(file.path), pathlib.Path(folder.path)
    assert stored.read_text() == (tree / member).read_text() == "one"
    changes = {
        "write": lambda: stored.write_text("changed"),
        "move": lambda: stored.rename(stored.with_name("moved")),
        "add": (tree / "added").touch,
        "delete": (tree / member).unlink,
    }
    succeeded = []
    for name, change in changes.items():
        try:
            change()
            succeeded.append(name)
        except OSError as error:
            assert error.errno in (errno.EACCES, errno.EPERM, errno.EROFS), error
    return succeeded


@env.task(retries=1)
async def make(marker: str) -> tuple[File, Dir]:
    """Stores files before a system failure, before a user failure, and before it succeeds."""
    pathlib.Path("made/sub").mkdir(parents=True)
    pathlib.Path("made/sub/rows.txt").write_text("one")
    made = await File.from_local("made/sub/rows.txt"), await Dir.from_local("made")
    if not pathlib.Path(marker).exists():
        pathlib.Path(marker).touch()
        raise flyte.errors.RuntimeSystemError("Once", "restart this attempt")
    if os.environ["FLYTE_ATTEMPT_NUMBER"] == "0":
        await flyte.ctx().checkpoint.save(b"saved")
        raise ValueError("retry")
    assert (await flyte.ctx().checkpoint.load()).read_bytes() == b"saved"
    return made


@env.task
async def main(file: File, folder: Dir, marker: str) -> tuple[list[str], File, Dir]:
    made = await make(marker)
    return tamper(file, folder, "rows.txt") + tamper(*made), *made


if __name__ == "__main__":
    flyte.init_from_config(sys.argv[1])
    _, *outputs = flyte.remote.Run.get(sys.argv[2]).outputs()
    print(json.dumps(tamper(*outputs)))
