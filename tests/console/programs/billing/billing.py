"""A team's week: a test runs this, fixes `rates.py`, and recovers."""

import asyncio
import datetime as dt
import os
import pathlib

import flyte
import rates

env = flyte.TaskEnvironment(
    "billing",
    resources=flyte.Resources(cpu=1, memory="256Mi"),
    secrets=flyte.Secret("bank-token", as_env_var="BANK_TOKEN"),
    env_vars={"WINGBEAT_SUSPEND_AFTER": "1s"},
)
daily = flyte.Trigger("daily", flyte.Cron("0 6 * * *"), inputs={"day": flyte.TriggerTime}, auto_activate=False)
FALLBACK_TOKEN = "tok-4f9a1c77e2"  # <img src=x onerror=alert(1)>


@env.task
async def customers() -> list[int]:
    print(f"\x1b[32mconnected\x1b[0m with {os.environ['BANK_TOKEN']} <b>as text</b>")
    return [12, 30, 7, 0, 45, 18]


@env.task
async def price(seats: int) -> float:
    print(f"pricing {seats} seats")
    return rates.per_seat(seats)


@env.task
async def invoices() -> float:
    prices = await asyncio.gather(*map(price, await customers()), return_exceptions=True)
    for each in prices:
        if isinstance(each, Exception):
            raise each
    return sum(prices)


@env.task
async def estimate() -> int:
    return len(await asyncio.gather(price(0), price(3), price(5), return_exceptions=True))


@env.task
async def refund(amount: int) -> bool:
    approval = await flyte.new_condition.aio("approve", prompt=f"Refund {amount} euros?", data_type=bool)
    return await approval.wait.aio()


@env.task(triggers=daily)
async def settle(day: dt.datetime) -> None:
    if day.day == 30:
        raise ConnectionError(f"the bank did not answer for {day:%Y-%m-%d}")


@env.task
async def watch(gate: str) -> None:
    print("the first line", flush=True)
    while not pathlib.Path(gate).exists():
        await asyncio.sleep(0.05)
    await price(9)


@env.task
async def audit() -> None:
    try:
        await settle(dt.datetime(2020, 1, 30, tzinfo=dt.UTC))
    except Exception as error:
        raise LookupError("nothing to audit") from error


@flyte.trace
async def rate(currency: str) -> float:
    return {"EUR": 1.0}[currency]


@env.task
async def convert() -> float:
    return await rate("CHF")


@env.task
async def convert_or_give_up() -> float:
    try:
        return await rate("CHF")
    except KeyError:
        raise ValueError("giving up") from None
