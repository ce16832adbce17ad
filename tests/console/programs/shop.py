"""Runs in every state that the console shows."""

import asyncio
import dataclasses
import datetime as dt
import pathlib
import typing

import flyte
import flyte.report
from flyte.io import DataFrame, File

env = flyte.TaskEnvironment(name="shop", resources=flyte.Resources(cpu=1, memory="512Mi"))


@env.task(cache="auto")
async def load_orders() -> int:
    return 1200


@env.task
async def clean_shard(shard: int) -> int:
    await asyncio.sleep(0.3 + shard % 3 / 3)
    return shard


@env.task(retries=flyte.RetryStrategy(count=1, backoff=flyte.Backoff(base=dt.timedelta(seconds=1))))
async def fetch_prices() -> None:
    print(f"connecting, try {flyte.ctx().attempt_number + 1}")
    await asyncio.sleep(0.4)
    if not flyte.ctx().attempt_number:
        raise ConnectionError("the price service closed the connection")


@env.task
async def train(depth: int) -> float:
    if depth < 1:
        raise ValueError(f"depth must be positive, not {depth}")
    await asyncio.sleep(1)
    return 0.93


@env.task(report=True)
async def evaluate() -> tuple[DataFrame, File]:
    import pandas

    await flyte.report.replace.aio(
        "<h1>Sales by city</h1><script>document.body.append('drawn')</script>", do_flush=True
    )
    bars = "".join(f'<rect x="{n * 40}" y="{n * 12}" width="30" height="90" fill="teal"/>' for n in range(6))
    pathlib.Path("plot.svg").write_text(f'<svg xmlns="http://www.w3.org/2000/svg" width="240" height="90">{bars}</svg>')
    frame = pandas.DataFrame({"city": ["Oslo", "Lima"], "id": [2**62 + 1, 7], "error": [0.04, 0.11]})
    return DataFrame.from_df(frame), await File.from_local("plot.svg")


@env.task
async def forecast() -> float:
    await load_orders()
    await asyncio.gather(fetch_prices(), *(clean_shard(shard) for shard in range(8)))
    return (await asyncio.gather(train(3), evaluate()))[0]


@env.task
async def retrain(depth: int = -3) -> float:
    await load_orders()
    return await train(depth)


@env.task
async def release() -> str:
    approved = await (await flyte.new_condition.aio("approve", prompt="Ship it?", data_type=bool)).wait.aio()
    build = await (await flyte.new_condition.aio("build", prompt="Which build?", data_type=int)).wait.aio()
    return f"{approved} {build}"


@env.task(queue="serial")
async def backfill() -> None:
    await asyncio.sleep(3600)


@env.task
async def chatty(gate: str) -> None:
    print("\n".join(f"\x1b[32mline {number}.\x1b[0m" for number in range(2500)), flush=True)
    while not pathlib.Path(gate).exists():
        await asyncio.sleep(0.05)
    print("the gate opened")


@env.task
async def complain(text: str) -> None:
    print(text)
    raise ValueError(text)


@env.task
async def markup(text: str) -> None:
    with flyte.group(text):
        await complain.override(short_name=text)(text)


@dataclasses.dataclass
class Options:
    rate: float
    steps: int = 10


@env.task
async def configure(
    seed: int,
    options: Options,
    tags: list[str],
    dry: bool,
    mode: typing.Literal["fast", "exact"] = "fast",
    limit: int | None = None,
    weights: dict[str, float] = {"a": 1.0},  # noqa: B006
) -> str:
    """Takes inputs of many types."""
    return f"{seed} {options} {tags} {dry} {mode} {limit} {weights}"


@env.task(triggers=flyte.Trigger("leap-day", flyte.Cron("0 6 29 2 *"), inputs={"day": flyte.TriggerTime}))
async def audit(day: dt.datetime) -> str:
    return f"audited {day.year}"
