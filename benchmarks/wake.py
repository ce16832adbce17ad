"""From a request for an app at zero to its answer, beside the same app started by hand.

Both sides fork the same zygote and run the same FastAPI app by the SDK's `fserve`. The other side is a launch, and a
look every few milliseconds at whether it answers: the app's own boot, without ingress, activator or supervisor.
"""

from __future__ import annotations

import asyncio
import contextlib
import io
import os
import statistics
import sys
import tarfile
import time
import uuid
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import structlog

from benchmarks.serving import folder, free_port
from benchmarks.table import Row
from wingbeat.apps.backend import AppId, Revision, Scale
from wingbeat.apps.local.backend import LocalBackend, LocalSettings
from wingbeat.apps.local.dataplane import Ingress
from wingbeat.apps.local.envoy import EnvoyDataPlane
from wingbeat.apps.local.launcher import LaunchSettings
from wingbeat.apps.local.ports import free_port as replica_port
from wingbeat.machine import BudgetSettings, LaunchSpec, LocalMachine
from wingbeat.plugins.process import OnePlace

PROGRAM = """
import fastapi
from flyte.app.extras import FastAPIAppEnvironment
api = fastapi.FastAPI()
app = FastAPIAppEnvironment(name="app", app=api)

@api.get("/")
async def hello() -> str:
    return "hello"
"""
TOGETHER, PAIRS = 25, 10


class Recording(LocalMachine):
    """Keeps what it was asked to start, to start the same again."""

    last: LaunchSpec | None = None

    async def launch(self, spec: LaunchSpec) -> None:
        self.last = spec
        await super().launch(spec)


class NoSecrets:
    async def value(self, app: AppId, group: str, key: str) -> bytes | None:
        return None


def app_id(number: int) -> AppId:
    return AppId("local", "default", "development", f"app{number}")


def revision(number: int, code: Path) -> Revision:
    options = f"""fserve --version v1 --project default --domain development --org local --tgz {code} --dest .
        --resolver flyte._internal.resolvers.app_env.AppEnvResolver --resolver-args program:app --"""
    return Revision(
        app=app_id(number),
        label=f"app{number}",
        number=1,
        deployment_id="1",
        spec=b"",
        argv=tuple(options.split()),
        env={"PATH": os.environ["PATH"], "_U_EP_OVERRIDE": "http://127.0.0.1:1", "_U_INSECURE": "true"},
        # Long enough that none goes while others still come.
        scale=Scale(idle_seconds=3.0),
    )


async def answer(port: int, host: str) -> bool:
    """One GET; whether it was answered with 200."""
    try:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
    except OSError:
        return False
    writer.write(f"GET / HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode())
    text = await reader.read()
    writer.close()
    return text.startswith(b"HTTP/1.1 200")


async def woken(port: int, number: int) -> float:
    """Seconds from a request to the answer of an app at zero."""
    begin = time.monotonic()
    if not await answer(port, f"app{number}.localhost"):
        raise RuntimeError(f"app{number} did not answer")
    return time.monotonic() - begin


async def started(machine: Recording, spec: LaunchSpec, taken: set[int]) -> float:
    """Seconds from a launch by hand to the answer."""
    port = replica_port(taken)
    taken.add(port)
    token = f"app.hand-{uuid.uuid4().hex}"
    begin = time.monotonic()
    await machine.launch(msgspec.structs.replace(spec, token=token, ports={8080: port}))
    while not await answer(port, "localhost"):  # noqa: ASYNC110 - nothing tells
        await asyncio.sleep(0.005)
    took = time.monotonic() - begin
    await machine.kill(token, why="measured", grace=5)
    await machine.forget(token)
    return took


@contextlib.asynccontextmanager
async def house(home: Path, *, auto_preload: bool = True) -> AsyncIterator[tuple[Recording, LocalBackend, int]]:
    marker, port = uuid.uuid4().hex, free_port()
    budget = BudgetSettings(cpus=64, memory=1 << 40, startups=TOGETHER)
    machine = Recording(home / "attempts", home / "run", marker=marker, budget=budget, auto_preload=auto_preload)
    plane = EnvoyDataPlane(
        Ingress(port=port, internal_port=free_port()),
        folder=home / "data-plane",
        runtime_dir=home / "run",
        marker=marker,
        logger=structlog.get_logger("benchmark"),
    )
    launch = LaunchSettings(interpreter=sys.executable, places=OnePlace(sys.executable))
    backend = LocalBackend(machine, plane, NoSecrets(), LocalSettings(root=home / "apps", launch=launch))
    await machine.start()
    await backend.start()
    try:
        yield machine, backend, port
    finally:
        await backend.close(keep=False)
        await machine.stop(keep=False)


async def at_zero(backend: LocalBackend, number: int) -> None:
    while True:
        seen = await backend.observe(app_id(number))
        if seen.serving and not seen.replicas:
            return
        await asyncio.sleep(0.05)


def bundle(home: Path, program: str) -> Path:
    code = home / "code.tar.gz"
    with tarfile.open(code, "w:gz") as archive:
        entry = tarfile.TarInfo("program.py")
        entry.size = len(program)
        archive.addfile(entry, io.BytesIO(program.encode()))
    return code


async def with_libraries(home: Path, count: int) -> Row:
    """The same app with scikit-learn at the top of its file, on two servers in turn."""
    code = bundle(home, f"import sklearn.linear_model{PROGRAM}")
    times: tuple[list[float], list[float]] = ([], [])
    async with house(home / "on") as on, house(home / "off", auto_preload=False) as off:
        for _, backend, _ in (on, off):
            await backend.apply(revision(0, code))
            await at_zero(backend, 0)
        for _ in range(count):
            for (_, backend, port), taken in zip((on, off), times, strict=True):
                taken.append(await woken(port, 0) * 1000)
                await at_zero(backend, 0)
    return Row("waking an app with scikit-learn", "ms", *times, "--no-auto-preload", "<= 0.3")


async def rounds(home: Path, count: int) -> dict[str, list[float]]:
    code = bundle(home, PROGRAM)
    times: dict[str, list[float]] = {"one": [], "one by hand": [], "all": [], "all by hand": []}
    async with house(home) as (machine, backend, port):
        for number in range(TOGETHER):
            await backend.apply(revision(number, code))
        for _ in range(count):
            for number in range(TOGETHER):
                await at_zero(backend, number)
            assert machine.last is not None
            spec, taken = machine.last, set[int]()
            # Both at the same time: whatever else the machine does slows down both.
            pairs = [await asyncio.gather(woken(port, x), started(machine, spec, taken)) for x in range(PAIRS)]
            times["one"].append(statistics.median(pair[0] for pair in pairs))
            times["one by hand"].append(statistics.median(pair[1] for pair in pairs))
            for number in range(PAIRS):
                await at_zero(backend, number)
            begin = time.monotonic()
            await asyncio.gather(*(woken(port, number) for number in range(TOGETHER)))
            times["all"].append(time.monotonic() - begin)
            for number in range(TOGETHER):
                await at_zero(backend, number)
            times["all by hand"].append(
                max(await asyncio.gather(*(started(machine, spec, taken) for _ in range(TOGETHER))))
            )
    return times


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    structlog.configure(
        processors=[structlog.processors.JSONRenderer()], wrapper_class=structlog.make_filtering_bound_logger(40)
    )
    with folder() as home:
        times = asyncio.run(rounds(home, 2 if quick else 5))
    with folder() as home:
        heavy = asyncio.run(with_libraries(home, 2 if quick else 5))
    ms = {name: [value * 1000 for value in values] for name, values in times.items()}
    more = [ours - theirs for ours, theirs in zip(ms["one"], ms["one by hand"], strict=True)]
    return [
        Row("request to an app at zero", "ms", ms["one"], ms["one by hand"], "the app's own boot"),
        Row("on top of the boot", "ms", more, target="< 50"),
        Row(
            f"{TOGETHER} apps woken at once", "ms", ms["all"], ms["all by hand"], "the same replicas by hand", "<= 1.3"
        ),
        heavy,
    ], []
