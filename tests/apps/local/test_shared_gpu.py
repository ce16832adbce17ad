"""Apps and tasks on simulated GPUs. A process locks its device's file, and exits if another has it."""

import asyncio
import contextlib

import httpx
import pytest
from local_support import SERVE, phase, revision, until
from test_resources import running, task

from wingbeat.apps.backend import AppId, Scale, Share, Timeouts
from wingbeat.apps.local.envoy import EnvoyDataPlane
from wingbeat.apps.local.proxy.plane import ProxyDataPlane
from wingbeat.machine import BudgetSettings
from wingbeat.scheduling import eviction

pytestmark = pytest.mark.slow

LOCK = """
import fcntl, os, time
device = open(os.environ["DEVICES"] + os.environ["CUDA_VISIBLE_DEVICES"], "w")
try:
    fcntl.flock(device, fcntl.LOCK_EX | fcntl.LOCK_NB)
except OSError:
    open(os.environ["DEVICES"] + "shared", "w")
    raise
def hold():
    open(os.environ["DEVICES"] + "held", "w")
    while os.path.exists(os.environ["DEVICES"] + "held"):
        time.sleep(0.01)
"""
MODEL = LOCK + SERVE.replace('if self.path == "/slow"', 'if self.path == "/hold" and hold()')


def app(name):
    return AppId("local", "shop", "development", name)


class Models:
    def __init__(self, house, client):
        self.house, self.client, self.held = house, client, house.root / "held"

    async def deploy(self, name, number=1, source=MODEL, **fields):
        env = {"SAYS": f"{name}{number}", "DEVICES": f"{self.house.root}/"}
        made = revision(number, source, app(name), env=env, gpus=1, **fields)
        await self.house.backend.apply(made)
        await self.house.seen(lambda seen: phase(seen, number) in ("ready", "failed"), app(name))
        return made

    async def ask(self, name, path="/", **headers):
        response = await self.client.get(path, headers={"host": f"{name}-shop-development.localhost", **headers})
        assert response.status_code == 200, response.text
        return response.text.split()[0]

    async def hold(self, name):
        stream = asyncio.create_task(self.ask(name, "/hold", accept="text/event-stream"))
        await until(self.held.exists)
        return stream

    async def replicas(self, names):
        return [len((await self.house.backend.observe(app(name))).replicas) for name in names]

    def log(self):
        return "".join(path.read_text() for path in self.house.root.glob("apps/*/logs/*.log"))


@pytest.fixture
def serving(house, monkeypatch):
    monkeypatch.setattr(eviction, "TIME_SLICE", 0.3)

    @contextlib.asynccontextmanager
    async def serving(gpus=1, plane=EnvoyDataPlane, **options):
        budget = BudgetSettings(cpus=2, memory=1 << 32, startups=4, gpus=gpus)
        client = httpx.AsyncClient(base_url=f"http://127.0.0.1:{house.with_envoy(plane)}", timeout=60)
        async with client, house.open(budget=budget, **options):
            yield Models(house, client)
        assert not (house.root / "shared").exists()

    return serving


async def test_the_least_recently_used_app_gives_way(serving, house):
    async with serving(gpus=2) as models:
        await models.deploy("a"), await models.deploy("b")
        await models.ask("a")
        await models.deploy("c")
        await house.seen(lambda seen: not seen.replicas, app("b"))
        assert await models.replicas("ac") == [1, 1]


@pytest.mark.parametrize("plane", [EnvoyDataPlane, ProxyDataPlane])
async def test_busy_apps_take_turns_and_lose_no_request(serving, plane):
    async with serving(plane=plane) as models:
        turns = [""]

        async def client(name):
            while min(map(turns.count, "abc")) < 3:
                assert await models.ask(name) == f"{name}1"
                turns.extend({name} - {turns[-1]})

        await models.deploy("a"), await models.deploy("b", scale=Scale(maximum=3, target=1))
        await models.deploy("c", scale=Scale(limit=1))
        await asyncio.gather(*map(client, "abc" * 3))


async def test_sticky_sessions_do_not_hold_a_gpu_against_an_eviction(serving):
    async with serving() as models:
        await models.deploy("b")
        await models.deploy("a", sticky=True)
        await models.ask("a")
        assert "wingbeat-replica" in models.client.cookies
        waiting = asyncio.create_task(models.ask("b"))
        while not waiting.done():
            assert await models.ask("a") == "a1"
        assert await waiting == "b1"


@pytest.mark.parametrize("plane", [EnvoyDataPlane, ProxyDataPlane])
async def test_a_task_gets_the_gpu_after_a_stream_and_the_app_gets_it_back(serving, house, plane):
    async with serving(plane=plane) as models:
        await models.deploy("a", timeouts=Timeouts(request=60))
        stream = await models.hold("a")
        await task(house, "train", gpus=1)
        await until(lambda: house.machine.evictor._draining)
        assert "waiting for 1 GPU: 1 of 1 in use by app:a/" in (await house.machine.observe("train")).reason
        models.held.unlink()
        assert await stream == "a1"
        await until(lambda: house.machine.budget.is_admitted("train"))
        request = asyncio.create_task(models.ask("a"))
        await house.seen(lambda seen: "in use by run/train" in seen.revisions[0].message, app("a"))
        await house.machine.kill("train", why="done", grace=0)
        assert await request == "a1"
        assert "in use by run/train" in models.log() and "needs its GPU" in models.log()


async def test_an_endless_stream_is_not_cut_and_does_not_take_its_app_down(serving, house):
    async with serving() as models:
        await models.deploy("a", timeouts=Timeouts(request=6))
        stream = await models.hold("a")
        await task(house, "train", gpus=1)
        await until(lambda: "keeps its GPU" in models.log())
        assert await models.ask("a") == "a1" and not await running(house, "train")
        models.held.unlink()
        assert await stream == "a1"
        await until(lambda: house.machine.budget.is_admitted("train"))


@pytest.mark.parametrize("minimum", [0, 1])
async def test_a_rollout_on_the_only_gpu_holds_requests_and_a_failed_one_brings_the_old_back(serving, minimum):
    async with serving() as models:
        answers, scale = [], Scale(minimum=minimum)

        async def client():
            while "a3" not in answers:
                answers.append(await models.ask("a"))
                await asyncio.sleep(0.02)

        await models.deploy("a", scale=scale)
        load = asyncio.create_task(client())
        await models.deploy("a", 2, source=LOCK + "exit(3)", scale=scale)
        assert await models.ask("a") == "a1"
        await models.deploy("a", 3, scale=scale)
        await load
        assert answers == sorted(answers)


async def test_an_app_with_a_minimum_keeps_its_gpu_even_across_a_rollout(serving, house):
    async with serving() as models:
        await models.deploy("a", scale=Scale(minimum=1))
        await task(house, "train", gpus=1)
        await models.deploy("a", 2, scale=Scale(minimum=1))
        assert await models.ask("a") == "a2"
        assert "minimum number of replicas" in (await house.machine.observe("train")).reason


async def test_a_replica_of_an_earlier_server_is_evicted(serving):
    async with serving(keep=True) as models:
        await models.deploy("a")
    async with serving() as models:
        await models.deploy("b")
        assert [await models.ask(name) for name in "ab"] == ["a1", "b1"]


async def test_after_a_failed_rollout_the_app_has_all_of_its_replicas_again(serving, house):
    async with serving(gpus=2) as models:
        await models.deploy("a", scale=Scale(minimum=2, maximum=2))
        await models.deploy("a", 2, source=LOCK + "exit(3)", scale=Scale(minimum=2, maximum=2))
        await house.seen(lambda seen: [(x.revision, x.state) for x in seen.replicas] == [(1, "active")] * 2, app("a"))
        assert await models.ask("a") == "a1"


async def test_a_traffic_split_is_evicted_whole_and_both_revisions_come_back(serving, house):
    async with serving(gpus=2) as models:
        first = await models.deploy("a")
        await models.deploy("a", 2, others=(first,), shares=(Share(revision=1, percent=50),))
        await models.deploy("b")
        await house.seen(lambda seen: not seen.replicas, app("a"))
        assert set(await asyncio.gather(*(models.ask("a") for _ in range(40)))) == {"a1", "a2"}
        assert await models.ask("b") == "b1"
