"""The labels that ask for a recovery, and how an action finds its counterpart under another name."""

import asyncio
import os
from datetime import UTC, datetime

import pytest
from connectrpc.code import Code
from connectrpc.errors import ConnectError
from flyteidl2.common.run_pb2 import RelationType
from flyteidl2.core.types_pb2 import LiteralType
from flyteidl2.task.common_pb2 import Inputs
from flyteidl2.task.run_pb2 import RunSpec
from flyteidl2.workflow.run_definition_pb2 import TaskAction
from tests.control.test_recovery import OUTPUTS, enqueue, recovers, runs
from tests.control.test_recovery_code import EDITED, call, code, report  # noqa: F401

from wingbeat.auth import Denied, Principal, Role, acting_as
from wingbeat.control.workflow.enqueue import Enqueuer
from wingbeat.resources import Reason
from wingbeat.resources.event_data import IncompleteOutputs
from wingbeat.resources.taskaction import ANNOTATION_CACHE_OVERWRITE

RAW_DATA = "raw/default/development/first/a0/1"


def labelled(source="first", **more):
    labels = {"recover-from": source, **more} if source is not None else more
    return RunSpec(labels={"values": {"team": "ml"} | {f"wingbeat.dev/{key}": value for key, value in labels.items()}})


async def origin(plane, run, name):
    return (await plane.control.records.get(plane.id(run, name))).recovered_from


async def test_the_label_becomes_the_relation_and_no_rerun_inherits_any_of_them(plane, code):  # noqa: F811
    await plane.create("first")
    await call(plane, "first", "child", spec := await code(name="env.step"))
    await plane.create("second", run_spec=labelled(rerun="step"))
    root = await plane.control.records.get(plane.id("second"))
    stored = RunSpec.FromString(root.run_spec)
    assert (root.labels, dict(stored.labels.values)) == ({"team": "ml"}, {"team": "ml"})
    assert (stored.relation.relation_type, stored.relation.related_to.name) == (
        RelationType.RELATION_TYPE_RECOVER,
        "first",
    )
    await call(plane, "second", "child", spec)
    stored.relation.CopyFrom(recovers(plane, "second").relation)
    await plane.create("third", run_spec=stored)
    await call(plane, "third", "child", spec)
    assert [await origin(plane, run, "child") for run in ("second", "third")] == ["", "second/child"]


@pytest.mark.parametrize(
    ("spec", "status", "words"),
    [
        (labelled("nowhere"), Code.NOT_FOUND, "run 'nowhere' not found"),
        (labelled(""), Code.INVALID_ARGUMENT, "must be the name of a run in default/development"),
        (labelled("other/development/first"), Code.INVALID_ARGUMENT, "must be the name of a run"),
        (labelled(None, reuse="main"), Code.INVALID_ARGUMENT, "needs a run to recover"),
        (labelled(reuse=" ,"), Code.INVALID_ARGUMENT, "is empty"),
        (
            labelled(rerun="main,mian"),
            Code.INVALID_ARGUMENT,
            "no task or trace 'mian' to reuse or run again; choose from: main",
        ),
        (labelled(reuse="main", rerun="main"), Code.INVALID_ARGUMENT, "cannot be both"),
    ],
    ids=range(7),
)
async def test_a_label_that_cannot_be_followed_is_refused(plane, spec, status, words):
    await plane.create("first")
    with pytest.raises(ConnectError) as caught:
        await plane.create("second", run_spec=spec)
    assert (caught.value.code, words in caught.value.message) == (status, True), caught.value.message


async def test_the_flag_of_a_fork_changes_nothing(plane):
    await plane.create("first")
    (spec := recovers(plane, "first")).recover.MergeFromString(b"\x20\x01")
    await plane.create("second", run_spec=spec)
    assert [each.reasons for each in await plane.control.records.attempts(plane.id("second")) if each.reasons] == []


async def test_a_task_to_rerun_is_reached_through_its_parents_and_overwrites_only_its_own_cache(plane, code):  # noqa: F811
    stage, leaf = await code(name="env.stage"), await code(name="env.leaf")
    for run, spec in (("first", None), ("second", labelled()), ("third", labelled("second", rerun="env.leaf"))):
        await plane.create(run, run_spec=spec)
        await enqueue(plane, run, "stage", task=TaskAction(spec=stage))
        if run != "second":
            await enqueue(plane, run, "leaf", "stage", task=TaskAction(spec=leaf))
            await enqueue(plane, run, f"below-{run}", "leaf")
            await plane.succeeds(run, f"below-{run}")
            await call(plane, run, "leaf", leaf, "stage")
            await call(plane, run, "stage", stage)
    assert {each.name: each.reason for each in (await report(plane, "third")).ran if each.name != "child"} == {
        "stage": "it calls `env.leaf`",
        "leaf": "you asked for it",
    }
    actions = [await plane.store.get(plane.id("third", name)) for name in ("stage", "leaf", "below-third")]
    assert [ANNOTATION_CACHE_OVERWRITE in each.metadata.annotations for each in actions] == [False, True, False]


async def test_a_task_to_reuse_is_a_warning_and_does_not_pass_for_current_later(plane, code):  # noqa: F811
    async def play(run, files, run_spec=None):
        await plane.create(run, run_spec=run_spec)
        await enqueue(plane, run, "stage", task=TaskAction(spec=(stage := await code(files, name="env.stage"))))
        if await runs(plane, run, "stage"):
            await call(plane, run, "leaf", await code(files, name="env.leaf"), "stage")
            await call(plane, run, "stage", stage)
        return [each.name for each in (await report(plane, run)).reused]

    await play("first", {**EDITED, "data.csv": b"0"})
    assert await play("second", EDITED, labelled(reuse="leaf")) == ["leaf"]
    warning = "`leaf` was reused as you asked, although the file data.csv changed"
    assert (await report(plane, "second")).warnings == (warning,)
    assert await play("third", EDITED, labelled("second")) == []


async def test_a_fix_that_failed_early_does_not_lose_the_results_before_it(plane, code):  # noqa: F811
    await plane.create("first")
    await call(plane, "first", "child", spec := await code())
    await plane.create("second", run_spec=labelled())
    await plane.create("third", run_spec=labelled("second"))
    await call(plane, "third", "child", spec)
    assert await origin(plane, "third", "child") == "first/child"


async def test_a_parent_that_ends_while_its_run_is_being_recovered_is_judged_with_its_children(plane, code):  # noqa: F811
    stage, leaf = await code(name="env.stage"), await code(name="env.leaf")
    await plane.create("first")
    await call(plane, "first", "early", await code())
    await call(plane, "first", "named", leaf)
    await plane.create("second", run_spec=labelled(rerun="leaf"))
    await call(plane, "second", "early", await code())
    await call(plane, "first", "stage", stage)
    await call(plane, "first", "leaf", leaf, "stage")
    await call(plane, "second", "stage", stage)
    assert [await origin(plane, "second", name) for name in ("early", "stage")] == ["first/early", ""]


async def test_outputs_that_an_earlier_release_recorded_as_incomplete_are_reused_only_by_request(plane, code):  # noqa: F811
    await plane.create("first")
    await enqueue(plane, "first", "child", task=TaskAction(spec=(spec := await code(name="env.step"))))
    await plane.storage.put(f"{(prefix := plane.storage.join('runs', 'first', 'child'))}/outputs.pb", OUTPUTS)
    late = Reason("the task was terminated", at := datetime.now(UTC), warning=True, data=IncompleteOutputs())
    await plane.succeeds("first", "child", output_uri=prefix, occurred_at=at, reasons=(late,))
    for run, labels in (("second", labelled()), ("third", labelled(reuse="step")), ("fourth", labelled("third"))):
        await plane.create(run, run_spec=labels)
        await call(plane, run, "child", spec)
    assert [await origin(plane, run, "child") for run in ("second", "third", "fourth")] == ["", "first/child", ""]
    assert ["may be incomplete" in each.reason for each in (await report(plane, "second")).ran] == [True]


async def given(plane, run, name, value):
    request = plane.child_request(run, name).action
    await plane.storage.put(request.input_uri, Inputs(literals=[{"name": "x", "value": value}]).SerializeToString())
    return request


async def computed(plane, name, value, **fields):
    await given(plane, "first", name, value)
    await plane.enqueue("first", name, **fields)
    await plane.storage.put(f"{(prefix := plane.storage.join('runs', 'first', name))}/outputs.pb", OUTPUTS)
    await plane.succeeds("first", name, output_uri=prefix, occurred_at=datetime.now(UTC))


def nested(value):
    if isinstance(value, list):
        return {"collection": {"literals": [nested(each) for each in value]}}
    return {"scalar": {"primitive": {"integer": value}}}


async def test_the_inputs_decide_and_not_the_name(plane):
    await plane.create("first")
    await computed(plane, "same-name", nested([[1], [2, 3]]))
    await plane.create("second", run_spec=labelled())
    for name, value in (("same-name", [[1, 2], [3]]), ("renamed", [[1], [2, 3]])):
        await given(plane, "second", name, nested(value))
        await plane.enqueue("second", name)
    assert [await origin(plane, "second", name) for name in ("same-name", "renamed")] == ["", "first/same-name"]


@pytest.mark.parametrize(
    ("name", "content", "limit", "reused"),
    [("a.csv", b"1,2", 9, True), ("a.csv", b"1,3", 9, False), ("b.csv", b"1,2", 9, False), ("a.csv", b"1,2", 2, False)],
)
async def test_a_file_that_was_stored_again_counts_by_name_and_content(
    plane, monkeypatch, name, content, limit, reused
):
    monkeypatch.setattr("wingbeat.control.recovery.input_digests.CONTENT_BYTES", limit)
    await plane.storage.put(old := plane.storage.join(RAW_DATA, "1" * 32, "a.csv"), b"1,2")
    await plane.storage.put(new := plane.storage.join(RAW_DATA, "2" * 32, name), content)
    await plane.create("first")
    await computed(plane, "old", {"scalar": {"blob": {"uri": old}}})
    await plane.create("second", run_spec=labelled())
    await given(plane, "second", "new", {"scalar": {"blob": {"uri": new}}})
    await plane.enqueue("second", "new")
    assert await runs(plane, "second", "new") != reused


@pytest.mark.parametrize("folder", ["raw/tables", f"{RAW_DATA}/{'1' * 32}"], ids=["fixed path", "stored folder"])
async def test_equal_files_in_folders_that_the_user_has_named_are_other_inputs(plane, folder):
    old, new = (plane.storage.join(folder, day, "part.csv") for day in ("day=1", "day=2"))
    for uri in (old, new):
        await plane.storage.put(uri, b"1,2")
    await plane.create("first")
    await computed(plane, "old", {"scalar": {"blob": {"uri": old}}})
    await plane.create("second", run_spec=labelled())
    await given(plane, "second", "new", {"scalar": {"blob": {"uri": new}}})
    await plane.enqueue("second", "new")
    assert await runs(plane, "second", "new")


async def test_a_file_that_was_overwritten_at_its_fixed_path_is_another_input(plane, make):
    await plane.storage.put(uri := plane.storage.join("raw", "latest.csv"), b"1,2")
    await plane.create("first")
    reader = TaskAction(spec=make.task_spec("env.read", takes=make.variables(x=LiteralType(blob={}))))
    await computed(plane, "read", value := {"scalar": {"blob": {"uri": uri}}}, task=reader)

    async def recovered(run):
        await plane.create(run, run_spec=labelled())
        await given(plane, run, "read", value)
        await plane.enqueue(run, "read", task=reader)
        return await origin(plane, run, "read")

    assert await recovered("same") == "first/read"
    await plane.storage.put(uri, b"1,3")
    os.utime(uri, (0, 0))
    assert await recovered("overwritten") == ""


async def equal_calls(plane, enqueuers):
    """Five equal calls, spread over `enqueuers` and each sent twice, where the earlier run made three."""
    await plane.create("first")
    for k in range(3):
        await computed(plane, f"old-{k}", nested(1))
    await plane.create("second", run_spec=labelled())
    requests = [await given(plane, "second", name, nested(1)) for name in ("a", "b", "old-0", "c", "d")]
    await asyncio.gather(*(enqueuers[k % len(enqueuers)].enqueue(each) for k, each in enumerate(requests)))
    for each in requests:
        await enqueuers[0].enqueue(each)
    origins = sorted([await origin(plane, "second", each.action_id.name) for each in requests])
    assert origins == ["", "", "first/old-0", "first/old-1", "first/old-2"]


@pytest.mark.parametrize("servers", [1, 2, 5])
async def test_each_result_is_reused_once_across_restarts(plane, servers):
    records = plane.control.records
    fresh = [plane.recovery() for _ in range(servers)]
    await equal_calls(plane, [Enqueuer(plane.store, plane.db, records, plane.storage, each) for each in fresh])


async def test_a_caller_who_may_not_read_the_run_cannot_recover_it(plane):
    await plane.create("first")
    with acting_as(Principal("ada", {"other": Role.ADMIN})), pytest.raises(Denied, match="viewer role in project"):
        await plane.recovery().source(recovers(plane, "first"), plane.id("new").run_id)
