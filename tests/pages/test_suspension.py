"""What `why` says about actions that are suspended, or that opted in and still run."""

import json
from unittest.mock import AsyncMock

import pytest
from flyteidl2.core.tasks_pb2 import TaskTemplate

from wingbeat.control.workflow.pauses import PauseService, ServerPauseRequest
from wingbeat.execution import attempt_paths
from wingbeat.plugins.attempt.suspension import OPT_IN, status_uri
from wingbeat.resources import ActionPhase, ObjectMeta, TaskAction, TaskActionSpec
from wingbeat.server.wiring import NAMESPACE
from wingbeat.storage import StorageUnavailable
from wingbeat.stores import SqlStore

SUSPENDED = "suspended: waiting for 1 signal"


async def get(served, resource):
    response = await served.http.get(f"/wingbeat/v1/shop/development/{resource}?run=run-1")
    assert response.status_code == 200, response.text
    return response.json()


async def running(served, *, variables, task_type="python", blocker=""):
    id, storage = await served.make.root(phase=ActionPhase.RUNNING), served.make.storage
    template = TaskTemplate(type=task_type)
    template.container.args.append("a0")
    spec = TaskActionSpec(
        run_name=id.run,
        project=id.project,
        domain=id.domain,
        action_name=id.action,
        run_output_base=storage.join("runs", id.run),
        task_template=template.SerializeToString(),
        env_vars=variables,
    )
    store = SqlStore(served.db)
    await store.create(TaskAction(metadata=ObjectMeta(name=id.object_name), spec=spec))
    store.close()
    places = {"base": spec.run_output_base, "root": storage.base_uri, "raw_data_prefix": storage.raw_data_prefix}
    paths = attempt_paths(id, namespace=NAMESPACE, attempt=1, **places)
    await storage.put(status_uri(paths.prefix), json.dumps({"blocker": blocker}).encode())
    return id


async def test_the_wait_reason_of_a_running_action_is_its_why_and_is_in_its_parents_rows(served):
    root = await running(served, variables={OPT_IN: "1s"}, blocker="a thread of an earlier launch")
    child = await served.make.action(root.run_id, "child", parent="a0", phase=ActionPhase.RUNNING)
    for id in (root, child):
        await served.make.records.set_wait_reason(id, SUSPENDED)
    story = await get(served, "story")
    assert story["why"] == (await get(served, "why"))["why"] == SUSPENDED
    assert story["children"][1] == f"run-1/child  child  running: {SUSPENDED}"


async def test_a_paused_action_that_the_engine_has_not_reached_has_a_reason(served):
    root = await running(served, variables={})
    await served.make.action(root.run_id, "child", parent="a0", phase=ActionPhase.QUEUED)
    await PauseService(served.db, None, (), AsyncMock()).pause(ServerPauseRequest())
    why = (await served.http.get("/wingbeat/v1/shop/development/why?run=run-1&action=child")).json()["why"]
    assert why.startswith("paused: the server, since ")
    assert (await get(served, "story"))["children"][1] == f"run-1/child  child  queued: {why}"


@pytest.mark.parametrize(
    ("task_type", "blocker", "note"),
    [
        ("python", "", ""),
        ("python", "a thread\x1b[2J\nruns", "; not suspended: a thread runs"),
        ("python", "x" * 5000, f"; not suspended: {'x' * 199}…"),
        ("spark", "", "; not suspended: only plain Python tasks can be suspended, and its type is 'spark'"),
    ],
    ids=["none", "control characters", "long", "unsupported"],
)
async def test_why_says_what_prevents_suspension(served, task_type, blocker, note):
    root = await running(served, variables={OPT_IN: "1s"}, task_type=task_type, blocker=blocker)
    await served.make.action(root.run_id, "child", parent="a0", phase=ActionPhase.RUNNING)
    assert [(await get(served, each))["why"] for each in ("story", "why")] == [f"waiting for 1 child{note}"] * 2


@pytest.mark.parametrize(("variables", "requests"), [({}, 0), ({OPT_IN: "1s"}, 1)])
async def test_only_a_task_that_opted_in_costs_a_storage_request_and_its_failure_is_ignored(
    served, monkeypatch, variables, requests
):
    await running(served, variables=variables, blocker="a timer")
    read = []

    async def unavailable(uri, **_):
        read.append(uri)
        raise StorageUnavailable("the bucket is down")

    monkeypatch.setattr(served.make.storage, "get", unavailable)
    assert (await get(served, "story"))["why"] == ""
    assert len(read) == requests
