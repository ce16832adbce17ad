"""Parents whose calls take the step stream, or must get the same results without it."""

import asyncio
import dataclasses
import random
import threading
from pathlib import Path

import flyte

warm = flyte.TaskEnvironment(name="streamed_warm", reusable=flyte.ReusePolicy(replicas=1, concurrency=50))
env = flyte.TaskEnvironment(name="streamed", resources=flyte.Resources(cpu="10m"), depends_on=[warm])


@dataclasses.dataclass
class Order:
    number: int
    note: str = ""


def uses_controller() -> bool:
    return any(each.name == "ControllerThread" for each in threading.enumerate())


@warm.task
async def following(order: Order) -> Order:
    return Order(order.number + 1, order.note)


@env.task
def doubled(number: int) -> int:
    return 2 * number


@warm.task
async def broken() -> None:
    raise ValueError("no such order")


@flyte.trace
async def traced(number: int) -> int:
    return number + 1


@flyte.trace
def traced_sync(number: int) -> int:
    return number + 1


@env.task
async def asynchronous() -> tuple[int, str, bool]:
    orders = await asyncio.gather(*(following(Order(number)) for number in range(300)))
    total = await traced(sum(each.number for each in orders))
    try:
        await broken()
    except Exception as error:
        return total, str(error), uses_controller()
    return total, "", uses_controller()


@env.task
def synchronous() -> tuple[int, bool]:
    return traced_sync(sum(flyte.map(doubled, range(5))) + doubled(traced_sync(1))), uses_controller()


@env.task
async def many_loops() -> int:
    """More than a launch opens streams for."""
    results = [await asyncio.to_thread(asyncio.run, following(Order(number))) for number in range(12)]
    return sum(each.number for each in results)


@warm.task
async def padded(number: int, default: str = "x" * 250_000) -> int:
    return number


@env.task
async def wide_specifications() -> tuple[int, bool]:
    """Far more than the sockets hold, and than one request may have."""
    return sum(await asyncio.gather(*map(padded, range(300)))), uses_controller()


@warm.task
async def stamped(folder: str, number: int) -> int:
    with Path(folder, "stamps").open("a") as file:
        file.write(f"{number}\n")
    while not await asyncio.to_thread(Path(folder, "go").exists):
        await asyncio.sleep(0.05)
    return number


@env.task
async def seeded(folder: str) -> tuple[int, list[float]]:
    random.seed(7)
    await traced(0)
    numbers = [random.random()]
    total = sum(await asyncio.gather(*(stamped(folder, number) for number in range(30))))
    numbers.append(random.random())
    await following(Order(await traced(total)))
    return total, [*numbers, random.random()]
