"""The maps of `isolated_map.py`: each task prices an order, or returns its input."""

import time
from dataclasses import dataclass

import flyte

env = flyte.TaskEnvironment(name="orders")
PRICES = {"tea": 450, "coffee": 720, "cocoa": 380, "sugar": 120}
"""In cents."""


@dataclass
class Order:
    number: int
    country: str
    items: dict[str, int]


@dataclass
class Invoice:
    number: int
    lines: list[str]
    cents: int


def order(number: int) -> Order:
    items = {name: 1 + (number + at) % 12 for at, name in enumerate(PRICES)}
    return Order(number, ("DE", "FR", "US")[number % 3], items)


@env.task
async def price(order: Order) -> Invoice:
    """Price an order, with discounts, shipping and tax.

    Args:
        order: What the customer has bought.
    """
    lines, total = [], 0
    for name, count in sorted(order.items.items()):
        if name not in PRICES:
            raise ValueError(f"order {order.number} has an unknown item: {name}")
        cents = PRICES[name] * count
        if count >= 10:
            cents -= cents // 10
        lines.append(f"{count} x {name}: {cents / 100:.2f}")
        total += cents
    if total < 5000:
        lines.append("shipping: 4.90")
        total += 490
    tax = total * {"DE": 19, "FR": 20}.get(order.country, 0) // 100
    lines.append(f"tax: {tax / 100:.2f}")
    print(f"order {order.number}: {len(lines)} lines")
    return Invoice(order.number, lines, total + tax)


@env.task
async def echo(number: int) -> int:
    return number


@env.task
async def main(n: int, empty: bool = False) -> str:
    task, inputs = (echo, list(range(n))) if empty else (price, [order(number) for number in range(n)])
    begin = time.monotonic()
    results = [result async for result in flyte.map.aio(task, inputs, return_exceptions=False)]
    seconds = time.monotonic() - begin
    if results != [await task.func(each) for each in inputs]:
        raise ValueError("the map has a wrong result")
    return f"seconds={seconds:.4f}"
