"""The app service and its Knative back end, on generated commands, against a model whose conditions and watches lag.

KNATIVE_SEEDS="100 2000" runs other seeds.
"""

import asyncio
import contextlib
import json
import os
import random

import msgspec
import pytest
from flyteidl2.app.app_definition_pb2 import Meta, Spec
from tests.app_contract.sequences import Expected, sequence
from tests.support.databases import migrated

from wingbeat.apps import AppId, Share, reconciler
from wingbeat.apps.knative import lifecycle, objects, observed_status
from wingbeat.apps.knative.backend import KnativeBackend
from wingbeat.apps.knative.protection import Protection
from wingbeat.apps.knative.template import Templates, TemplateSettings
from wingbeat.apps.lifecycle import Deployment
from wingbeat.apps.service import AppServing
from wingbeat.control import ControlSettings, Vault
from wingbeat.control.rpc.errors import InvalidRequest, NotNow
from wingbeat.control.tenancy.projects import Projects
from wingbeat.database import open_database

from ..conftest import settings
from .model import Cluster

APP = AppId("local", "default", "development", "web")
SEEDS = range(*map(int, os.environ.get("KNATIVE_SEEDS", "0 12").split()))
LENGTH = 9
MOST_STEPS = 3000


class Backend(KnativeBackend):
    """Its watches deliver what the test chooses."""

    def __init__(self, cluster):
        super().__init__(cluster, "flyte")
        self.caches = {"services": self._services, "revisions": self._revisions.cache, "pods": self._pods.cache}
        self.news = asyncio.Queue()

    async def start(self):
        pass

    def deliver(self, kind, data, gone):
        self.caches[kind]._take(self.caches[kind]._decode(data), gone=gone)

    def _tell(self, app):
        self.news.put_nowait(app)

    async def changes(self):
        while True:
            yield await self.news.get()
            self.news.task_done()


class World:
    def __init__(self, seed, db, folder):
        self.rng, self.db, self.folder = random.Random(seed), db, folder
        self.cluster, self.expected = Cluster(), Expected()
        self.signing_key = b""
        self.states = []
        """Those that were shown since the last command."""

    async def start_server(self):
        projects = Projects(self.db, ControlSettings(endpoint="http://127.0.0.1", run_base="/data"))
        await projects.ensure_default()
        self.backend, cluster = Backend(self.cluster), self.cluster
        for kind, events in cluster.events.items():
            events.clear()
            listed = [cluster.service] if kind == "services" else getattr(cluster, kind).values()
            for each in filter(None, listed):
                self.backend.deliver(kind, msgspec.json.encode(each), gone=False)
        vault, chosen = Vault(self.db, self.folder / "secret.key"), settings(cluster=Templates(TemplateSettings()))
        contract = msgspec.structs.replace(chosen.contract, signing_key=self.signing_key)
        chosen = msgspec.structs.replace(chosen, contract=contract)
        self.serving = AppServing(self.db, self.backend, projects, vault, chosen)
        await self.serving.reconciler.ready()
        await self.serving.reconciler._take_up()
        await self.idle()

    async def idle(self):
        await self.backend.news.join()
        await asyncio.gather(*self.serving.reconciler._latest.values())

    async def perform(self, command, argument=None):
        apps, expected = self.serving.lifecycle, self.expected
        expected.apply(command, argument)
        self.states = []
        if command == "deploy":
            spec = Spec(container={"image": "any", "args": [argument, str(expected.newest)]})
            spec.autoscaling.replicas.min = spec.autoscaling.replicas.max = 1
            await apps.deploy(Deployment(app=APP, spec=spec, meta=Meta()))
        elif command in ("split", "tag"):
            shares = [Share(revision=number, percent=percent) for number, percent in expected.split.items()]
            await apps.share(APP, shares + [Share(revision=expected.tag, tag="old")] * bool(expected.tag))
        elif command == "rollback":
            await apps.roll_back(APP, argument)
        elif command == "kill":
            await self.serving.close(keep=True)
            await self.start_server()
        else:
            await getattr(apps, command)(APP)
        await self.idle()

    async def view(self):
        return await self.serving.view(APP)

    async def advance(self, count=MOST_STEPS):
        """Returns whether everything has come to rest. The rules that always hold are checked on the way."""
        cluster = self.cluster
        for _ in range(count):
            watches = [kind for kind, events in cluster.events.items() if events]
            if not (choices := [*cluster.steps(), *watches]):
                return True
            if callable(choice := self.rng.choice(choices)):
                choice()
                routed = {each["revisionName"] for each in cluster.route if each["percent"]}
                assert routed & cluster.revisions.keys() <= cluster.answered, "traffic without an answer"
                continue
            for _ in range(self.rng.randint(1, len(cluster.events[choice]))):
                self.backend.deliver(choice, *cluster.events[choice].pop(0))
            await self.idle()
            self.states.append((await self.view()).state)
        return False

    def number(self, target):
        return int(self.cluster.revisions[target["revisionName"]]["metadata"]["labels"][objects.NUMBER])

    async def check_at_rest(self):
        cluster, expected = self.cluster, self.expected
        assert await self.advance(), "it never comes to rest"
        view = await self.view()
        assert (view.state, view.revision, view.restarting) == (expected.state, expected.newest, False)
        if "failed" in self.states:
            assert set(self.states[self.states.index("failed") :]) == {"failed"}, "the status flips"
        assert expected.state == "failed" or "failed" not in self.states, "a failure that was none"
        if not expected.running:
            cluster.call()
            assert await self.advance() and not cluster.pods and not view.stopping, "a stopped app runs"
            assert cluster.service["metadata"]["labels"][objects.STOPPED] == "true"
            return
        route = [each for each in cluster.route if each["revisionName"] in cluster.revisions]
        assert {self.number(each): each["percent"] for each in route if each["percent"]} == expected.traffic
        if expected.traffic:
            assert {each.revision: each.percent for each in view.traffic if each.percent} == expected.traffic
            assert [self.number(each) for each in route if "tag" in each] == [expected.tag] * bool(expected.tag)
        running = {int(pod["metadata"]["labels"][objects.NUMBER]) for pod in cluster.live()}
        assert running == {expected.newest, expected.served, expected.tag, *expected.split} - {0}


@contextlib.asynccontextmanager
async def new_world(seed, folder):
    folder = folder / str(seed)
    folder.mkdir()
    world = World(seed, await open_database(migrated(folder / "wingbeat.db")), folder)
    await world.start_server()
    try:
        yield world
    finally:
        await world.serving.close(keep=True)
        await world.db.close()


async def play(seed, folder, commands=None):
    async with new_world(seed, folder) as world:
        for command in commands or sequence(seed, LENGTH):
            made = world.cluster.pods_made
            world.cluster.drained.clear()
            await world.perform(*command)
            if world.rng.random() < 0.2:
                await world.advance(world.rng.randrange(30))
                states = world.states
                await world.perform("kill")
                world.states = states
            await world.check_at_rest()
            assert command[0] not in ("stop", "kill") or world.cluster.pods_made == made, "a new pod"
            assert command[0] != "stop" or not world.cluster.drained, "a stop waits for the pre-stop hook"


async def play_crash(seed, folder):
    async with new_world(seed, folder) as world:
        await world.perform("deploy", "good")
        await world.check_at_rest()
        world.cluster.crash()
        assert await world.advance()
        assert "idle" not in world.states and world.states[-1] == "failed", "an outage is shown as health"
        assert set(world.states[world.states.index("failed") :]) == {"failed"}, "the status flips"


@pytest.mark.parametrize("seed", SEEDS)
async def test_each_command_has_the_effect_that_a_user_expects(seed, tmp_path):
    await play(seed, tmp_path)


@pytest.mark.parametrize("seed", SEEDS)
async def test_commands_that_overtake_each_other_end_as_the_last_ones_say(seed, tmp_path):
    async with new_world(seed, tmp_path) as world:
        for command, argument in sequence(seed, LENGTH):
            with contextlib.suppress(InvalidRequest, NotNow):  # Such as a revision that a hasty `start` did not make.
                await world.perform(command, argument)
            await world.advance(world.rng.randrange(25))
        await world.perform("stop")
        while (await world.view()).stopping:
            await world.advance(1)
        world.cluster.call()
        assert await world.advance() and not world.cluster.pods
        await world.perform("deploy", "good")
        assert await world.advance() and (await world.view()).state == "running"


@pytest.mark.parametrize("seed", SEEDS[:4])
async def test_an_app_that_keeps_crashing_after_it_has_served_is_failed_and_stays_so(seed, tmp_path):
    await play_crash(seed, tmp_path)


@pytest.mark.parametrize("seed", SEEDS[:4])
async def test_a_start_during_a_stop_leaves_no_pod_without_a_revision(seed, tmp_path):
    async with new_world(seed, tmp_path) as world:
        await world.perform("deploy", "good")
        await world.check_at_rest()
        (old,) = world.cluster.revisions
        await world.perform("stop")
        while old in world.cluster.revisions:
            await world.advance(1)
        await world.perform("start")
        await world.check_at_rest()
        assert world.cluster.live(old) == []


@pytest.mark.parametrize("seed", SEEDS[:6])
async def test_revisions_without_their_protection_are_replaced_while_they_serve(seed, tmp_path, monkeypatch):
    async with new_world(seed, tmp_path) as world:
        world.signing_key, cluster = b"key", world.cluster
        with monkeypatch.context() as released:
            released.setattr(Protection, "marked", lambda _, revision: revision)
            await world.perform("kill")
            for command in [*[("deploy", "good")] * 3, ("split", (1, 30))][: 4 - seed % 2]:
                await world.perform(*command)
                await world.check_at_rest()
        assert "wbt_" in json.dumps(cluster.revisions)
        await world.perform("kill")
        while not await world.advance(1):
            assert all(any(map(cluster.is_ready, cluster.live(each["revisionName"]))) for each in cluster.route)
        await world.check_at_rest()
        assert all(objects.protection_of(each) for each in cluster.revisions.values())
        assert "wbt_" not in json.dumps([cluster.service, cluster.revisions])


FAILED_ROLLOUT = [("deploy", "good"), ("deploy", "crashing"), ("stop", None), ("start", None)]
SPLIT = [("deploy", "good"), ("split", (1, 100)), ("deploy", "good"), ("stop", None)]


async def test_it_finds_a_start_that_forgets_the_revision_that_served(tmp_path, monkeypatch):
    await play(0, tmp_path, FAILED_ROLLOUT)
    monkeypatch.setattr(reconciler, "last_served", lambda conditions: 0)
    with pytest.raises(AssertionError):
        await play(1, tmp_path, FAILED_ROLLOUT)


async def test_it_finds_a_status_that_follows_knatives_conditions(tmp_path, monkeypatch):
    monkeypatch.setattr(reconciler, "still_crashes", lambda *arguments: False)
    monkeypatch.setattr(observed_status, "LEAST", "unknown")
    with pytest.raises(AssertionError, match="an outage is shown as health"):
        await play_crash(0, tmp_path)


async def test_it_finds_a_stop_that_deletes_only_the_latest_revision(tmp_path, monkeypatch):
    def latest_only(*arguments, stop=lifecycle._stop):
        step = stop(*arguments)
        return msgspec.structs.replace(step, delete=tuple(name for name in step.delete if name.endswith("2")))

    await play(0, tmp_path, SPLIT)
    monkeypatch.setattr(lifecycle, "_stop", latest_only)
    with pytest.raises(AssertionError, match="a stopped app runs"):
        await play(1, tmp_path, SPLIT)
