"""Tasks that use stored data, and the client code that starts them: `python project_data.py STEP ARG...`."""

import asyncio
import dataclasses
import json
import os
import sys
from pathlib import Path

import flyte
import flyte.remote
from flyte.io import DataFrame, Dir, File

pool = flyte.TaskEnvironment("pool", reusable=flyte.ReusePolicy(replicas=1, idle_ttl=120))
env = flyte.TaskEnvironment("data", depends_on=[pool])


@dataclasses.dataclass
class Stored:
    file: File
    folder: Dir


async def store(text: str) -> File:
    file = File.new_remote()
    async with file.open("wb") as writer:
        await writer.write(text.encode())
    return file


async def content(file: File) -> str:
    return Path(await file.download()).read_text()


async def attempt(work) -> str:
    try:
        return str(await work)
    except Exception as error:
        return f"{type(error).__name__}: {error}"


@env.task
async def produce() -> tuple[File, File, Dir, DataFrame]:
    import pandas as pd

    Path("tree/sub").mkdir(parents=True)
    Path("tree/sub/leaf").write_text("leaf")
    frame = DataFrame.from_df(pd.DataFrame({"n": [1, 2]}))
    return await store("shared"), await store("private"), await Dir.from_local("tree"), frame


@env.task
async def read(file: File) -> str:
    return await content(file)


@pool.task
async def read_in_worker(path: str) -> str:
    return await attempt(content(File.from_existing_remote(path)))


@env.task
async def consume(stored: list[Stored], frame: DataFrame, hidden: str) -> dict[str, str]:
    """`hidden` is reversed, so that the server does not take it for an input."""
    import pandas as pd

    file, other = stored[0].file, File.from_existing_remote(hidden[::-1])
    return {
        "child": await read(file),
        "worker": await read_in_worker(file.path),
        "folder": ",".join([await content(each) async for each in stored[0].folder.walk()]),
        "frame": str((await frame.open(pd.DataFrame).all())["n"].sum()),
        "write": await attempt(asyncio.to_thread(Path(file.path).write_text, "changed")),
        "named by the parent": await attempt(read(other)),
    }


@env.task
async def explore(file: str, folder: str, frame: str) -> dict[str, str]:
    import pandas as pd

    file, folder, frame = file[::-1], folder[::-1], frame[::-1]
    root = Path(os.environ["_WINGBEAT_STORAGE"])
    return {
        "file": await attempt(content(File.from_existing_remote(file))),
        "list": await attempt(Dir.from_existing_remote(folder).list_files()),
        "download": await attempt(Dir.from_existing_remote(folder).download()),
        "frame": await attempt(DataFrame.from_existing_remote(frame, "parquet").open(pd.DataFrame).all()),
        "worker": await read_in_worker(file),
        "new run": await attempt(flyte.run.aio(read, File.from_existing_remote(file))),
        "projects": ",".join(
            sorted({path.name for top in ("raw", "runs/*", "uploads/*") for path in root.glob(f"{top}/*")})
        ),
        "uploads": str(any(os.access(path, os.W_OK) for path in root.glob("uploads/*/*"))),
    }


@env.task
async def open_directly(path: str) -> str:
    return Path(path[::-1]).read_text()


@env.task
async def link(target: str) -> File:
    file = File.new_remote()
    Path(file.path).symlink_to(target[::-1])
    return file


@env.task(retries=1)
async def crash_while_writing() -> str:
    """Whether files are staged in their own mount, and the checkpoint of the first attempt."""
    checkpoint = flyte.ctx().checkpoint
    if previous := await checkpoint.load():
        return Path(previous).read_text()
    fs, path = flyte.storage.get_underlying_filesystem(path=flyte.ctx().raw_data_path.path), File.new_remote().path
    with fs.open(path, "wb") as whole:
        inode = os.fstat(whole.fileno()).st_ino
    await checkpoint.save(f"written once: {Path(path).stat().st_ino == inode}".encode())
    with fs.open(File.new_remote().path, "wb") as partial:
        partial.write(b"half")
        partial.flush()
        os._exit(1)


@env.task
async def pass_on() -> tuple[str, File]:
    file = await store("own")
    return await read(file), file


@env.task
async def wait() -> None:
    """Stores its credential for the test."""
    async with File.new_remote(file_name="credential").open("wb") as writer:
        await writer.write(os.environ["_U_EP_OVERRIDE"].rpartition("/")[2].encode())
    await asyncio.sleep(120)


def plain(value):
    return getattr(value, "path", None) or getattr(value, "uri", value)


def finish(run) -> dict:
    run.wait(quiet=True)
    details = flyte.remote.Run.get(run.name).action.details
    details = asyncio.run(details())
    if details.error_info:
        return {"run": run.name, "error": details.error_info.message}
    return {"run": run.name, "outputs": [plain(each) for each in run.outputs()]}


def main(step: str, *args: str):
    if step == "consume":
        file, folder, frame, hidden = args
        stored = Stored(File.from_existing_remote(file), Dir.from_existing_remote(folder))
        return finish(flyte.run(consume, [stored], DataFrame.from_existing_remote(frame, "parquet"), hidden))
    if step == "custom":
        return finish(flyte.with_runcontext(raw_data_path=args[0], run_base_dir=args[1]).run(pass_on))
    if step == "rerun":
        return finish(flyte.with_runcontext().rerun(*args))
    if step == "deployed":
        task = flyte.remote.Task.get("data.pass_on", project=args[0], domain="development", auto_version="latest")
        return finish(flyte.run(task))
    return finish(flyte.run(globals()[step], *args))


if __name__ == "__main__":
    flyte.init_from_config(os.environ["CONFIG"], project=os.environ["PROJECT"], root_dir=Path(__file__).parent)
    print(json.dumps(main(*sys.argv[1:])))
