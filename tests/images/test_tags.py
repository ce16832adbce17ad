"""When a registry is asked about a tag that may move, and what each answer leads to. The engines are stand-ins."""

import asyncio
import base64
import datetime as dt
import io
import json
import os
import time
from functools import partial

import httpx
import msgspec
import pytest

from wingbeat.images import pull, tags
from wingbeat.images.limits import Limits
from wingbeat.images.running import Log
from wingbeat.images.store import READY, EnvironmentStore
from wingbeat.images.tags import MovingTags, Version
from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.process import Pending
from wingbeat.resources import ActionId

DENIED = "Error response from daemon: pull access denied for x, repository does not exist or may require 'docker login'"
UNREACHABLE = 'Error response from daemon: Get "https://ghcr.io/v2/": dial tcp: lookup ghcr.io: no such host'


def action(run="r", name="a0"):
    return ActionId("o", "p", "d", run, name)


class Asker:
    def __init__(self):
        self.woken = asyncio.Queue()
        self.tags = MovingTags(self.woken.put_nowait, 60)

    async def version(self, engine, image, run="r"):
        while isinstance(version := self.tags.version(engine, image, action(run)), Pending):
            await self.woken.get()
        return version


@pytest.fixture
async def asker():
    yield (asker := Asker())
    await asker.tags.close()


@pytest.fixture
def engine(monkeypatch):
    """It has the image under the `stored` references, and its pull fails with `error`."""

    class Engine:
        stored, error, pulls = None, "", 0

        async def run(self, command, timeout):
            await asyncio.sleep(0)
            if command[1] == "pull":
                self.pulls += 1
                return bool(self.error), self.error
            return self.stored is None, json.dumps([{"RepoDigests": self.stored}])

    monkeypatch.setattr(tags, "_run", (engine := Engine()).run)
    return engine


async def test_the_tasks_of_a_run_share_one_question_and_its_answer(asker, engine):
    engine.stored = ["tool@sha256:1"]
    for number in range(1000):
        assert isinstance(asker.tags.version("docker", "tool", action(name=str(number))), Pending)
    assert len({await asker.woken.get() for _ in range(1000)}) == 1000
    engine.stored = ["tool@sha256:2"]
    assert await asker.version("docker", "tool", "later") == Version("tool@sha256:2")
    assert await asker.version("docker", "tool") == Version("tool@sha256:1")
    assert engine.pulls == 2


async def test_runs_that_arrive_during_a_question_share_the_next(asker, engine):
    engine.stored = ["tool@sha256:1"]
    asker.tags.version("docker", "tool", action())
    await asyncio.sleep(0)
    for number in range(100):
        asker.tags.version("docker", "tool", action(str(number)))
    assert len({await asker.woken.get() for _ in range(101)}) == 101
    assert engine.pulls == 2


@pytest.mark.parametrize(
    ("image", "stored", "error", "pulls"),
    [
        ("tool", [], UNREACHABLE, 0),
        ("tool", ["ghcr.io/lab/other@sha256:1"], UNREACHABLE, 0),
        ("tool", ["ghcr.io/lab/tool@sha256:1", "localhost/tool@sha256:1"], UNREACHABLE, 0),
        ("localhost/tool:latest", None, UNREACHABLE, 0),
        ("tool", ["tool@sha256:1"], DENIED, 1),
        ("ghcr.io/lab/tool", ["ghcr.io/lab/tool@sha256:1"], "reading manifest latest: manifest unknown", 1),
    ],
)
async def test_an_image_that_exists_only_locally_is_used(asker, engine, image, stored, error, pulls):
    engine.stored, engine.error = stored, error
    assert (await asker.version("docker", image), engine.pulls) == (Version(image), pulls)


@pytest.mark.parametrize(
    ("image", "stored", "error"),
    [
        ("ghcr.io/lab/tool", ["ghcr.io/lab/tool@sha256:1"], UNREACHABLE),
        ("docker.io/library/alpine:latest", ["alpine@sha256:1"], UNREACHABLE),
        ("alpine", ["docker.io/library/alpine@sha256:1"], UNREACHABLE),
        ("lab/private", ["lab/private@sha256:1"], DENIED),
        ("tool", None, "manifest unknown"),
    ],
)
async def test_without_an_answer_no_stored_copy_is_used_until_there_is_one(
    asker, engine, monkeypatch, image, stored, error
):
    engine.stored, engine.error = stored, error
    for _ in range(2):
        with pytest.raises(PermanentPluginError, match="could not be pulled") as refused:
            await asker.version("docker", image)
    assert error in refused.value.message and engine.pulls == 1
    engine.error, later = "", time.monotonic() + tags.FAILURE_SECONDS + 1
    monkeypatch.setattr(tags, "time", type("Clock", (), {"monotonic": lambda: later}))
    assert await asker.version("docker", image)


@pytest.fixture
def private_registry(monkeypatch, tmp_path):
    """The requests that it has answered with a digest."""
    answered, login = [], base64.b64encode(b"user:word").decode()

    def answer(request):
        if request.url.path == "/token":
            allowed = request.headers.get("authorization") == f"Basic {login}"
            return httpx.Response(200, json={"token": request.url.params["scope"]}) if allowed else httpx.Response(403)
        if not request.headers.get("authorization", "").endswith(":pull"):
            return httpx.Response(401, headers={"www-authenticate": 'Bearer realm="https://auth.example/token"'})
        answered.append(f"{request.method} {request.url}")
        return httpx.Response(200, headers={"docker-content-digest": "sha256:1"})

    monkeypatch.setattr(httpx, "AsyncClient", partial(httpx.AsyncClient, transport=httpx.MockTransport(answer)))
    logins = {"auths": {host: {"auth": login} for host in ("index.docker.io", "reg.example:5000")}}
    (tmp_path / "docker-config.json").write_text(json.dumps(logins))
    monkeypatch.setenv("APPTAINER_CONFIGDIR", str(tmp_path))
    return answered


@pytest.mark.parametrize(
    ("source", "address"),
    [
        ("docker://alpine", "registry-1.docker.io/v2/library/alpine"),
        ("docker://lab/tool:latest", "registry-1.docker.io/v2/lab/tool"),
        ("docker://docker.io/alpine", "registry-1.docker.io/v2/library/alpine"),
        ("oras://reg.example:5000/a/b", "reg.example:5000/v2/a/b"),
    ],
)
async def test_apptainer_pulls_the_digest_that_the_registry_names(asker, private_registry, source, address):
    assert await asker.version("apptainer", source) == Version(f"{source.removesuffix(':latest')}@sha256:1")
    assert private_registry == [f"HEAD https://{address}/manifests/latest"]


@pytest.mark.parametrize("source", ["docker://other.example/tool", "library://lab/tool"])
async def test_without_a_digest_apptainer_pulls_for_each_run(asker, private_registry, source):
    first, again, second = [await asker.version("apptainer", source, run) for run in "aab"]
    assert first == again and first.reference == source
    assert len({pull.digest_of_version(each) for each in (first, second, Version(source))}) == 3


def test_copies_for_single_runs_do_not_pile_up(tmp_path, monkeypatch):
    monkeypatch.setattr(pull, "_download", lambda source, program, file, *_: file.write_text("image"))
    store = EnvironmentStore(tmp_path)

    def pulled(source, nonce, hours_ago=0):
        made = pull.pull(
            source, Version(source, nonce), "apptainer", store, Log(io.StringIO(), []), Limits(), os.environ
        )
        made = msgspec.structs.replace(made, created_at=made.created_at - dt.timedelta(hours=hours_ago))
        (store.directory(made.digest) / READY).write_bytes(msgspec.json.encode(made))
        return made.digest

    other, _ = pulled("library://b", "1", 1), pulled("library://a", "1", 1)
    recent, newest = pulled("library://a", "2"), pulled("library://a", "3")
    assert {info.environment.digest for info in store.list(measure=False)} == {other, recent, newest}
