"""Builds that the server starts itself, with a machine that a test plays."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest
from flyteidl2.core.tasks_pb2 import Container, TaskTemplate

from wingbeat.images import environments
from wingbeat.images.ondemand import Job, OnDemand
from wingbeat.images.resolve import Here
from wingbeat.images.store import EnvironmentStore
from wingbeat.machine import LaunchError, LaunchSpec, ProcessState, ProcessStatus
from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.process import Pending
from wingbeat.resources import ActionId


def action(name: str) -> ActionId:
    return ActionId("local", "default", "development", "run", name)


class Machine:
    """Processes that end when the test says so."""

    def __init__(self) -> None:
        self.launched: list[LaunchSpec] = []
        self.forgotten: list[str] = []
        self.refuse: Exception | None = None
        self.end = asyncio.Event()

    async def launch(self, spec: LaunchSpec) -> None:
        if self.refuse is not None:
            raise self.refuse
        self.launched.append(spec)

    async def wait_ended(self, token: str) -> ProcessStatus:
        await self.end.wait()
        return ProcessStatus(state=ProcessState.EXITED, exit_code=0)

    async def forget(self, token: str, *, keep_work: bool = False) -> None:
        self.forgotten.append(token)


class Played:
    def __init__(self, logs: Path) -> None:
        self.machine = Machine()
        self.woken: list[ActionId] = []
        self.wanted = 0
        self.all_woken = asyncio.Event()
        self.builds = OnDemand(
            self.machine, org="local", interpreter="python", logs=logs, private={"UV_X": "1"}, requeue=self._wake
        )

    def _wake(self, id: ActionId) -> None:
        self.woken.append(id)
        if len(self.woken) >= self.wanted:
            self.all_woken.set()

    async def until_woken(self, count: int) -> None:
        self.wanted = count
        if len(self.woken) < count:
            self.all_woken.clear()
            await asyncio.wait_for(self.all_woken.wait(), 10)


@pytest.fixture
async def played(tmp_path):
    it = Played(tmp_path / "logs")
    yield it
    await it.builds.close()


def job(key: str = "abc", failure: str = "") -> Job:
    async def outcome(status: ProcessStatus) -> str:
        return failure

    return Job(key=key, title=f"image {key}", argv=("python", "-m", "build"), failure=outcome)


async def test_however_many_ask_it_is_built_once_and_all_are_woken(played):
    for number in range(20):
        played.builds.start(job(), action(f"a{number}"))
    played.machine.end.set()
    await played.until_woken(20)
    assert len(played.machine.launched) == played.builds.started == 1
    assert {a.action for a in played.woken} == {f"a{n}" for n in range(20)}
    assert played.machine.forgotten == [played.machine.launched[0].token]
    assert played.machine.launched[0].secret_env == {"UV_X": "1"}


async def test_a_failure_is_said_to_each_that_waited_once(played):
    for name in ("a", "b"):
        played.builds.start(job(failure="no such package"), action(name))
    played.machine.end.set()
    await played.until_woken(2)
    assert played.builds.failure("abc", action("other")) == ""
    for name in ("a", "b"):
        assert played.builds.failure("abc", action(name)) == "no such package"
        assert played.builds.failure("abc", action(name)) == ""


async def test_after_a_failure_the_next_that_asks_has_it_built_again(played):
    played.machine.end.set()
    played.builds.start(job(failure="no network"), action("a"))
    await played.until_woken(1)
    played.builds.start(job(), action("b"))
    await played.until_woken(2)
    assert played.builds.started == 2
    assert played.builds.failure("abc", action("b")) == ""


@pytest.mark.parametrize(
    ("error", "words"),
    [(LaunchError("InterpreterNotFound", "There is no Python"), "There is no Python"),
     (OSError(28, "No space left on device"), "No space left on device")],
)  # fmt: skip
async def test_a_build_that_cannot_be_started_fails_in_words(played, error, words):
    played.machine.refuse = error
    played.builds.start(job(), action("a"))
    await played.until_woken(1)
    assert words in played.builds.failure("abc", action("a"))


async def test_different_environments_are_built_beside_each_other_up_to_a_number(played):
    for key in ("a", "b", "c"):
        played.builds.start(job(key), action(key))
    while len(played.machine.launched) < 2:
        await asyncio.sleep(0)
    for _ in range(20):
        await asyncio.sleep(0)
    assert len(played.machine.launched) == 2
    played.machine.end.set()
    await played.until_woken(3)
    assert len(played.machine.launched) == 3


@pytest.mark.parametrize(
    ("image", "sdk"),
    [
        ("ghcr.io/flyteorg/flyte:py3.11-v2.9.0", "2.9.0"),
        ("ghcr.io/flyteorg/flyte:py3.11-v2.100.0", "2.100.0"),
        ("", "2.9.0"),
    ],
)
async def test_a_task_whose_sdk_cannot_be_installed_fails_and_the_next_tries_again(played, tmp_path, image, sdk):
    here = Here(interpreter="/server/bin/python", python="3.11", sdk="2.12.1")
    jobs = SimpleNamespace(overlay=lambda overlay: job(failure="no index"))
    places = environments.Environments(EnvironmentStore(tmp_path), here, played.builds, jobs, private={})
    runtime = {"type": "FLYTE_SDK", "flavor": "python", "version": sdk}
    template = TaskTemplate(container=Container(image=image), metadata={"runtime": runtime})
    played.machine.end.set()
    assert isinstance(await places.find(action("a"), template, "token"), Pending)
    await played.until_woken(1)
    with pytest.raises(PermanentPluginError, match=r"(?s)no index.*again with flyte 2\.12\.1"):
        await places.find(action("a"), template, "token")
    assert isinstance(await places.find(action("b"), template, "token"), Pending)
