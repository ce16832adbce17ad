"""The plan of a recovery predicts its decisions, and both say when they wait for the comparison."""

import asyncio

import pytest
from connectrpc.errors import ConnectError
from google.protobuf.json_format import MessageToDict
from tests.control.test_recovery_code import EDITED, ELSEWHERE, call, code, play, report  # noqa: F401
from tests.control.test_recovery_labels import labelled

from wingbeat.auth.locations import Locations
from wingbeat.control.recovery.code_comparison import CodeComparison
from wingbeat.resources.reuse import ANNOTATION_PLAN, Calls
from wingbeat.server.api.recovery_plans import PlanRequest, RecoveryPlans


@pytest.mark.parametrize("both", [{}, {"pod": True}, {"kind": "--pkl"}, {"kind": ""}], ids=range(4))
@pytest.mark.parametrize("change", [{}, {"files": EDITED}, {"files": ELSEWHERE}, {"image": "image:2"}], ids=range(4))
async def test_a_task_a_trace_and_a_condition_do_what_was_planned(plane, code, both, change):  # noqa: F811
    await play(plane, "first", await code(**both))
    spec = await code(version="v2", **both, **change)
    plan = await plane.control.submission.plan_recovery(plane.create_request(task_spec=spec, run_spec=labelled()))
    await play(plane, "second", spec, "first")
    done = await report(plane, "second")
    assert set(plan.reusable) == set(done.reused)
    assert {Calls(each.name, each.count, each.reason) for each in plan.run} == set(done.ran)


async def test_during_a_comparison_the_plan_is_pending_and_the_run_says_why_it_waits(plane, code, monkeypatch):  # noqa: F811
    compared, edits, records = asyncio.Event(), CodeComparison.edits, plane.control.records

    async def slow_edits(*arguments, **options):
        await compared.wait()
        return await edits(*arguments, **options)

    await play(plane, "first", await code())
    spec = await code(ELSEWHERE)
    monkeypatch.setattr(CodeComparison, "edits", slow_edits)
    monkeypatch.setattr("wingbeat.control.recovery.recovery.SILENT_SECONDS", 0)
    monkeypatch.setattr("wingbeat.server.api.recovery_plans.WAIT_SECONDS", 0.01)
    locations = Locations(plane.storage.base_uri, ["development"])
    plans = RecoveryPlans(plane.db, plane.control.submission, locations, plane.control.masks)
    run = plane.create_request("second", task_spec=spec, run_spec=labelled())
    request = PlanRequest("default", "development", MessageToDict(run))
    await plane.runs.create_run(run)
    child = asyncio.create_task(call(plane, "second", "child", spec))
    assert (await plans.plan(request)).pending
    while "comparing the code with that of run first" not in str(await records.attempts(plane.id("second"))):
        assert not (await asyncio.wait([child], timeout=0.05))[0]
    compared.set()
    await child
    while (plan := await plans.plan(request)).pending:
        pass
    assert len(plan.reusable) == 3


async def test_a_damaged_receipt_and_an_unknown_value_of_the_option_are_refused(plane):
    await plane.create("first")
    (damaged := labelled()).annotations.values[ANNOTATION_PLAN] = "[]"
    for spec, words in ((damaged, "not the receipt"), (labelled(**{"reuse-unchanged": "yes"}), "true or false")):
        with pytest.raises(ConnectError, match=words):
            await plane.create("second", run_spec=spec)


async def test_a_plan_reads_the_database_no_more_often_for_a_longer_map(plane, code, monkeypatch):  # noqa: F811
    reads, read, spec = [], plane.db.read, await code()

    async def reads_of_plan(size):
        await plane.create(run := f"map-{size}", task_spec=spec)
        for number in range(size):
            await call(plane, run, f"item-{number}", spec)
        request = plane.create_request(task_spec=spec, run_spec=labelled(run))
        reads.clear()
        plan = await plane.control.submission.plan_recovery(request)
        assert [each.count for each in plan.reusable] == [size]
        return len(reads)

    monkeypatch.setattr(plane.db, "read", lambda job: reads.append(job) or read(job))
    assert await reads_of_plan(20) >= await reads_of_plan(60)
