"""Parents that release 0.5.0 starts. Their traces fill lazy clients, and one also counts its calls."""

import asyncio
from pathlib import Path

import flyte

env = flyte.TaskEnvironment("upgraded_fills")


class Client:
    def get(self, x: int) -> int:
        return x + 1


_client = None
_calls = 0


def client() -> Client:
    global _client
    if _client is None:
        _client = Client()
    return _client


def count() -> None:
    global _calls
    _calls += 1


def mark(folder: str, name: str) -> None:
    with Path(folder, "executions").open("a") as file:
        file.write(f"{name}\n")


class Service:
    def __init__(self, folder: str) -> None:
        self.folder = folder
        self._shared: Client | None = None

    @flyte.trace
    async def ask(self, x: int) -> int:
        mark(self.folder, f"service {x}")
        if self._shared is None:
            self._shared = Client()
        return self._shared.get(x)


@flyte.trace
async def ask(folder: str, x: int) -> int:
    mark(folder, f"ask {x}")
    return client().get(x)


@flyte.trace
async def ask_and_count(folder: str, x: int) -> int:
    answer = client().get(x)
    count()
    return answer


@env.task
async def wait(folder: str) -> None:
    Path(folder, "waiting").touch()
    while not Path(folder, "gate").exists():
        await asyncio.sleep(0.2)


@env.task
async def lazy(folder: str) -> int:
    x = await ask(folder, await ask(folder, 1))
    await wait(folder)
    return await ask(folder, x)


@env.task
async def lazy_in_self(folder: str) -> int:
    service = Service(folder)
    x = await service.ask(await service.ask(1))
    await wait(folder)
    return await service.ask(x)


@env.task
async def counting(folder: str) -> int:
    await ask_and_count(folder, 1)
    await wait(folder)
    return _calls
