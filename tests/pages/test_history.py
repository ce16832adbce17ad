"""Questions about history have the same answer however many runs there are. On both databases."""

import asyncio

from flyteidl2.common.run_pb2 import RelationType
from flyteidl2.task.run_pb2 import RunSpec

from wingbeat.database.removals import remove_run
from wingbeat.resources import ErrorInfo
from wingbeat.server.api import failed_runs, follow_ups, task_calls

from .made import P
from .test_console_api import database_at as database_at
from .test_console_api import get


async def fail(make, run, message, *, project="shop", domain="development", name="main", at=0):
    root = await make.action(make.run_id(run, project, domain), "a0", name=name, at=at)
    await make.go(root, P.FAILED, at=at, error=ErrorInfo(message, "KeyError"))


async def failures(served, **params):
    response = await served.http.get("/wingbeat/v1/overview", params={"unrecovered": "true", **params})
    assert response.status_code == 200, response.text
    return response.json()["failures"]


async def pages(served, **params):
    found = [await failures(served, **params)]
    while found[-1]["token"]:
        found.append(await failures(served, **params, token=found[-1]["token"]))
    return [group for page in found for group in page["groups"]]


async def recent(served, task):
    return [(run["run"], run["phase"]) for each in await get(served, "calls", task=task) for run in each["runs"]]


async def test_the_baseline_is_the_last_success_before_a_run_however_old(served):
    make = served.make
    for at, (name, phase) in enumerate({"first": P.FAILED, "second": P.FAILED, "good": P.SUCCEEDED}.items()):
        await make.root(name, at=at, phase=phase)
    await make.root("alone", name="other", at=3, phase=P.SUCCEEDED)
    await asyncio.gather(*(make.root(f"failed-{n}", at=4 + n, phase=P.FAILED) for n in range(105)))
    await make.root("bad", at=200, phase=P.FAILED)
    await asyncio.gather(*(make.root(f"later-{n}", at=201 + n, phase=P.SUCCEEDED) for n in range(105)))
    expected = {"bad": "good", "later-104": "later-103", "second": "first", "first": "second", "alone": ""}
    assert {run: (await get(served, "baseline", run=run))["run"] for run in expected} == expected
    await get(served, "baseline", 404, run="typo")


async def test_a_tasks_own_runs_and_its_calls_are_in_one_order(served):
    make = served.make
    for n in range(12):
        await make.root(f"own-{n}", name="load", at=n, phase=P.SUCCEEDED)
    parent = await make.root("parent", at=-100, phase=P.RUNNING)
    assert (await recent(served, "env.load"))[0] == ("own-11", "succeeded")
    calls = [await make.action(parent.run_id, name, parent="a0", name="load", at=20) for name in "ab"]
    await make.go(calls[0], P.SUCCEEDED)
    assert (await recent(served, "env.load"))[:2] == [("parent", "running"), ("own-11", "succeeded")]
    await make.go(parent, P.FAILED)
    await recent(served, "env.load")
    await make.go(calls[1], P.ABORTED)
    assert (await recent(served, "env.load"))[0] == ("parent", "aborted")
    load, main = await get(served, "calls")
    assert (load["calls"], len(load["runs"]), main["failed"]) == (14, task_calls.RECENT_RUNS, 1)


async def test_a_call_is_found_behind_any_number_of_runs_until_it_is_pruned(served, monkeypatch):
    monkeypatch.setattr(task_calls, "RUNS_PER_TASK", 2)
    make = served.make
    for n in range(3):
        root = await make.root(f"rare-{n}", at=n, phase=P.SUCCEEDED)
        await make.action(root.run_id, "c", parent="a0", name="repair", at=n, phase=P.FAILED)
    await asyncio.gather(*(make.root(f"usual-{n}", at=10 + n, phase=P.SUCCEEDED) for n in range(105)))
    for pruned, left in (("rare-2", "21"), ("rare-0", "10"), ("rare-1", "1")):
        assert await recent(served, "env.repair") == [(f"rare-{n}", "failed") for n in left]
        assert await served.db.write(lambda c, run=pruned: remove_run(c, make.run_id(run), [], records=True))
    assert [each["task"] for each in await get(served, "calls")] == ["env.main"]


async def test_capacity_counts_what_waits_in_all_domains_of_the_project(served):
    for at, (project, domain) in enumerate([("shop", "staging"), ("shop", "production"), ("other", "development")]):
        await served.make.action(served.make.run_id("waits", project, domain), "a0", at=at)
    waiting = (await get(served, "capacity"))["waiting"]
    assert (waiting["total"], [each["domain"] for each in waiting["actions"]]) == (2, ["staging", "production"])


async def test_failed_runs_are_told_apart_and_pages_reach_each(served, monkeypatch):
    monkeypatch.setattr(failed_runs, "GROUPS_PER_PAGE", 3)
    monkeypatch.setattr(failed_runs, "RUNS_PER_PAGE", 4)
    for n in range(9):
        await fail(served.make, f"r{n}", f"'column{n}'", at=n)
    await fail(served.make, "task", "17", name="other", at=3)
    await fail(served.make, "r0", "17", domain="staging", at=2)
    await fail(served.make, "r0", "17", project="bank", at=1)
    groups = await pages(served)
    assert [(each["project"], each["domain"], each["task"], each["count"]) for each in groups] == [
        ("shop", "development", "env.main", 9),
        ("shop", "development", "env.other", 1),
        ("shop", "staging", "env.main", 1),
        ("bank", "development", "env.main", 1),
    ]
    runs = [run for page in await pages(served, group=groups[0]["key"]) for run in page["runs"]]
    assert [(each["run"], each["message"]) for each in runs] == [(f"r{n}", f"'column{n}'") for n in range(8, -1, -1)]
    assert await failures(served, group="gone") == {"groups": [], "total": 12, "token": ""}
    assert (await served.http.get("/wingbeat/v1/overview?token=x")).status_code == 400


async def test_an_old_failure_is_grouped_behind_a_thousand_newer_ones(served):
    await fail(served.make, "old", "the only one", at=-1)
    await asyncio.gather(*(fail(served.make, f"r{n}", f"'column{n}'") for n in range(1001)))
    assert [each["count"] for each in (await failures(served))["groups"]] == [1001, 1]


async def test_a_name_that_is_used_again_gets_its_new_error(served):
    for message in ("first", "second"):
        await fail(served.make, "r", message)
        assert (await failures(served))["groups"][0]["runs"][0]["message"] == message
        await served.db.write(lambda c: remove_run(c, served.make.run_id("r"), [], records=True))


async def test_a_recovery_is_found_behind_any_number_of_runs(served, monkeypatch):
    monkeypatch.setattr(follow_ups, "_RUNS_PER_READ", 2)
    await fail(served.make, "broken", "x")
    spec = RunSpec(relation={"relation_type": RelationType.RELATION_TYPE_RECOVER, "related_to": {"name": "broken"}})
    for n in range(9):
        await served.make.root(f"r{n}", at=1, run_spec=spec.SerializeToString() if n == 5 else b"")
    assert [each["run"] for each in await get(served, "follow-ups", run="broken")] == ["r5"]
    assert (await failures(served))["total"] == 0


async def test_the_cause_of_a_failure_is_found_behind_those_that_were_caught(served):
    make = served.make
    root = await make.root()

    async def child(name, at, error):
        await make.go(await make.action(root.run_id, name, parent="a0"), P.FAILED, at=at, error=error)

    await asyncio.gather(*(child(f"caught{n}", n, ErrorInfo("busy", "OSError")) for n in range(105)))
    await child("fatal", 200, ErrorInfo("no rows", "ValueError"))
    await make.go(root, P.FAILED, at=201, error=ErrorInfo("no rows", "ValueError"))
    assert [each["action"] for each in (await get(served, "outcome", run=root.run))["failures"]] == ["fatal"]
