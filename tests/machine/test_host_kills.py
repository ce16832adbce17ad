"""What tasks and apps are told when the host, and not their own limit, has killed them."""

from pathlib import Path

import pytest
from flyte._internal.runtime.convert import convert_error_to_native
from flyte.errors import OOMError
from flyteidl2.core.execution_pb2 import ExecutionError
from machine_support import action

from wingbeat.apps.backend import AppId, Revision
from wingbeat.apps.local.endings import explain
from wingbeat.machine import LaunchSpec, ProcessState, ProcessStatus
from wingbeat.machine.launch.facts import Facts
from wingbeat.machine.launch.handle import Handle
from wingbeat.machine.launch.lifecycle import Launch
from wingbeat.plugins.attempt.outcome import OOM_KILLED, exit_outcome
from wingbeat.plugins.process.results import exit_of

GIB = 1 << 30


def killed_by_host(limit: int) -> ProcessStatus:
    spec = LaunchSpec(
        token="t", action=action(), attempt=1, interpreter="", argv=(), env={}, log_path="", memory_limit=limit
    )
    exited = ProcessState.EXITED
    launch = Launch(spec=spec, state=exited, outcome=exited, out_of_memory=True, host_ran_out=True)
    return Handle(launch, Facts(Path(), "t")).status("")


def test_a_task_below_its_limit_is_retried_without_the_code_that_raises_the_limit():
    outcome = exit_outcome(exit_of(killed_by_host(GIB), GIB))
    assert outcome.retryable and outcome.error.kind == "USER" and outcome.error.code != OOM_KILLED
    assert "this machine ran out of memory" in outcome.error.message and "request more" not in outcome.error.message


def test_its_parent_still_catches_an_oom_error():
    code = killed_by_host(GIB).error.code
    assert isinstance(convert_error_to_native(ExecutionError(code=code, kind=ExecutionError.USER)), OOMError)


def test_a_task_without_a_limit_keeps_the_code_oom_killed():
    assert exit_outcome(exit_of(killed_by_host(0))).error.code == OOM_KILLED


@pytest.mark.parametrize("limit", [0, GIB])
def test_an_app_is_not_told_to_raise_its_limit(limit):
    app = AppId("local", "default", "development", "web")
    revision = Revision(app=app, label="web", number=1, deployment_id="d1", spec=b"", argv=(), env={}, memory=limit)
    ending = explain(killed_by_host(limit), revision, was_ready=True)
    assert (ending.reason, ending.blameless) == ("OutOfMemory", False)
    assert ending.message.startswith("this machine ran out of memory")
