"""Parents that may be suspended: what they wait for, what keeps them running, and replays that differ."""

import asyncio
import contextlib
import datetime as dt
import os
import pathlib
import subprocess
import threading
import time
import uuid

import flyte
import flyte.durable
import flyte.errors
import flyte.io
from stamps import count, stamp

AFTER = {"WINGBEAT_SUSPEND_AFTER": os.environ.get("AFTER", "0s")}
SMALL = flyte.Resources(cpu="100m")
plain = flyte.TaskEnvironment("plain", resources=SMALL)
env = flyte.TaskEnvironment("suspending", resources=SMALL, env_vars=AFTER, depends_on=[plain])


@plain.task
async def child(n: int, seconds: float = 2.0) -> int:
    await asyncio.sleep(seconds)
    if n < 0:
        raise ValueError("negative")
    return 2 * n


@plain.task
def sync_child(n: int) -> int:
    time.sleep(2)
    return 2 * n


@plain.task
async def echo(text: str) -> str:
    return text


@flyte.trace
async def draw() -> str:
    print("drawing")
    return uuid.uuid4().hex


@flyte.trace
async def connect():
    return threading.Lock()


@flyte.trace
async def download() -> None:
    pathlib.Path("rows.csv").touch()


async def ask(name: str = "go") -> int:
    condition = await flyte.new_condition.aio(name, data_type=int)
    return await condition.wait.aio()


@env.task
async def approval() -> list[str]:
    print("starting")
    drawn = await draw()
    first = await echo(drawn)
    answer = None
    try:
        answer = await ask()
    finally:
        print("finally", answer)
    return [str(first == drawn == await echo(drawn)), str(answer), str(flyte.ctx().attempt_number)]


@env.task
def in_sequence() -> list[int]:
    return [sync_child(1), *flyte.map(sync_child, [2, 3])]


@env.task
async def fan_out(width: int, seconds: float) -> int:
    return sum(await asyncio.gather(*(child(n, seconds) for n in range(width))))


@env.task
async def fails_fast() -> str:
    try:
        await asyncio.gather(child(-1), *(child(n, 600.0) for n in range(2)))
    except flyte.errors.RuntimeUserError as error:
        return error.code
    return "no error"


@env.task
async def race() -> list[int]:
    """The loser is cancelled before a later suspension, and must not start again."""
    racers = [asyncio.create_task(child(1, 600.0)), asyncio.create_task(child(2))]
    (winner,), (loser,) = await asyncio.wait(racers, return_when=asyncio.FIRST_COMPLETED)
    loser.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await loser
    return [winner.result(), await ask()]


@env.task
async def in_order_of_arrival() -> list[int]:
    """A replay finds both finished, and must still see the second one first."""
    answers = [await each for each in asyncio.as_completed([ask("first"), ask("second")])]
    return [*answers, await child(answers[0]), await ask("last")]


@env.task
async def sleeps(seconds: float) -> float:
    began = await flyte.durable.time.aio()
    await flyte.durable.sleep.aio(seconds)
    return time.time() - began


@env.task
async def starts_a_run() -> list[str]:
    run = await flyte.run.aio(child, n=21, seconds=4.0)
    print("started", run.name)
    await run.wait.aio()
    return [run.name, str((await run.outputs.aio())[0])]


@env.task
async def has_work(kind: str) -> int:
    if kind == "timer":
        return await asyncio.wait_for(ask(), 600)
    if kind == "sleep":
        ticker = asyncio.create_task(asyncio.sleep(600))  # noqa: F841, RUF006
    elif kind == "thread":
        threading.Thread(target=time.sleep, args=(600,), name="heartbeat", daemon=True).start()
    elif kind == "subprocess":
        subprocess.run("sleep 600 >/dev/null 2>&1 &", shell=True, check=True)
    elif kind == "socket":
        await asyncio.start_server(lambda reader, writer: None, "127.0.0.1")
    elif kind == "trace":
        await connect()
    elif kind == "checkpoint":
        await flyte.ctx().checkpoint.load()
    elif kind == "file":
        await download()
    elif kind == "future":
        pending = asyncio.ensure_future(asyncio.wait([asyncio.Future()]))  # noqa: F841, RUF006
    return await ask()


@env.task(retries=2)
async def differs(how: str, folder: str) -> str:
    replay = count(folder, "launch") > 0
    stamp(folder, "launch")
    if how == "inputs":
        with contextlib.suppress(Exception):
            await child(uuid.uuid4().int % 10**9)
    elif how == "approval":
        await ask("other" if replay else "go")
    elif not replay:
        await ask()
    elif how == "waits":
        await asyncio.Event().wait()
    return "finished"


@env.task(timeout=dt.timedelta(seconds=4))
async def too_slow() -> int:
    return await ask()


@env.task(retries=1)
async def retried() -> list[int]:
    answer = await ask()
    if flyte.ctx().attempt_number == 0:
        raise RuntimeError("on purpose")
    return [answer, await child(answer)]


@plain.task
async def store() -> flyte.io.File:
    return await flyte.io.File.from_local(__file__)


@plain.task
async def name_of(file: flyte.io.File) -> str:
    return file.name or ""


@env.task
async def passes_a_file() -> str:
    return await name_of(await store()) * await ask()


@plain.task
async def scores() -> dict[str, int]:
    return {key: index for index, key in enumerate("fedcba")}


@env.task
async def keys() -> str:
    return "".join(await scores())
