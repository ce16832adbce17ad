"""Warm processes: what the server hears of their actions, and how a worker reads command lines."""

import asyncio
import json
from functools import partial

import pytest
from flyte._bin.runtime import main

from wingbeat.plugins.reusable.connection import Connection
from wingbeat.plugins.reusable.pool import Policy
from wingbeat.plugins.reusable.warm import WarmProcesses
from wingbeat.resources import ActionId
from wingbeat.sdk.reusable.execution import CommandLine

ACTION = ActionId("local", "default", "development", "run", "a1")


class Warm(WarmProcesses):
    """Processes that listen at `socket`; `woken` has who was told of news."""

    def __init__(self, socket):
        super().__init__()
        self.socket = str(socket)
        self.woken = []
        self._requeue = self.woken.append

    def _connect(self, pool, name):
        dial = partial(asyncio.open_unix_connection, self.socket)
        return Connection(name, dial, lambda run: self._heard(pool, name, run), lambda: self._ready(pool, name))

    async def end(self, name, token):
        raise AssertionError("nothing is ended here")

    async def retire(self, name):
        raise AssertionError("nothing is ended here")


@pytest.fixture
async def warm(tmp_path):
    """One process, in which an action has ended as soon as `finish` is set."""
    finish = asyncio.Event()

    async def process(reader, writer):
        def tell(**message):
            writer.write(json.dumps(message).encode() + b"\n")

        tell(event="hello", runs=[])
        token = json.loads(await reader.readline())["token"]
        tell(event="run", token=token, state="running", started_at=1.0)
        await finish.wait()
        tell(event="run", token=token, state="ended", started_at=1.0, ended_at=2.0, wrote="outputs")
        await reader.read()
        writer.close()

    server = await asyncio.start_unix_server(process, tmp_path / "socket")
    processes = Warm(tmp_path / "socket")
    processes.finish = finish
    pool = processes._pool("key", Policy(name="warm"))
    processes._know(pool, "one")
    processes._actions["token"] = ACTION
    yield processes
    await processes.close()
    server.close()


async def run(warm):
    return await warm.run_action(warm.pools["key"], "token", "one", lambda: {"token": "token"})


async def test_an_action_that_ends_while_somebody_waits_for_it_wakes_nobody(warm):
    warm.finish.set()
    assert (await run(warm)).state == "ended"
    assert warm.woken == []


async def test_an_action_that_takes_longer_wakes_its_engine_when_it_ends(warm):
    assert (await run(warm)).state == "running"
    told = asyncio.Event()
    warm._requeue = lambda id: (warm.woken.append(id), told.set())
    warm.finish.set()
    await asyncio.wait_for(told.wait(), 30)
    assert warm.woken == [ACTION]
    assert (await run(warm)).state == "ended"


def line(name, *more):
    options = {"--name": name, "--run-base-dir": "/base", "--inputs": f"/in/{name}", "-o": "/out", "--version": "v1"}
    return [*(word for pair in options.items() for word in pair), *more, "--resolver", "R", "mod", "m", "instance", "t"]


@pytest.mark.parametrize("more", [(), ("--debug", "true"), ("--tgz=/code/b",), ("--org", ""), ("-c", "--odd")])
def test_command_lines_are_read_as_a0_reads_them_however_often(more):
    lines = CommandLine(main)
    for name in ("a", "b", "c"):
        assert lines.read(line(name, *more)) == main.make_context("a0", line(name, *more)).params


def test_what_a0_would_refuse_is_refused():
    lines = CommandLine(main)
    lines.read(line("a"))
    with pytest.raises(Exception, match="requires an argument"):
        lines.read([*line("a")[:-4], "--name"])
