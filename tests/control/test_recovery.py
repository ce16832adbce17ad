"""Recovery of a run: which actions take over the end of their namesake, and which run."""

from __future__ import annotations

import json
import uuid

import pytest
from connectrpc.code import Code
from connectrpc.errors import ConnectError
from flyteidl2.common.run_pb2 import RelationType
from flyteidl2.core.types_pb2 import LiteralType, SimpleType
from flyteidl2.task.common_pb2 import Inputs, OutputReferences, Outputs
from flyteidl2.task.run_pb2 import RunSpec
from flyteidl2.workflow.run_definition_pb2 import ConditionAction, TraceAction
from flyteidl2.workflow.run_service_pb2 import GetActionDetailsRequest
from flyteidl2.workflow.state_service_pb2 import PutRequest

from wingbeat.resources import ActionPhase
from wingbeat.resources.taskaction import ANNOTATION_RECOVER_FROM
from wingbeat.sdk.replay.contract import REUSE_KEY
from wingbeat.storage import StorageUnavailable
from wingbeat.stores import NotFound

OUTPUTS = Outputs(literals=[{"name": "o0"}]).SerializeToString()


def recovers(plane, run: str, *forced: str) -> RunSpec:
    spec = RunSpec()
    spec.relation.relation_type = RelationType.RELATION_TYPE_RECOVER
    spec.relation.related_to.CopyFrom(plane.run_id(run))
    spec.recover.force_rerun_actions.extend(forced)
    return spec


async def store_inputs(plane, base: str, name: str, context: str = "") -> None:
    """They differ between the calls of a run, as the names do."""
    inputs = Inputs(literals=[{"name": name}], context=[{"key": "tenant", "value": context}])
    await plane.storage.put(f"{base}/{name}/inputs.pb", inputs.SerializeToString())


async def enqueue(plane, run: str, name: str, parent: str = "a0", *, context: str = "", **fields) -> None:
    """A call whose inputs are not stored has no counterpart."""
    await store_inputs(plane, plane.storage.join("runs", run), name, context)
    await plane.enqueue(run, name, parent, **fields)


async def done(plane, run: str, name: str, *, keep: bool = True) -> str:
    """A child that ends well; returns where its outputs are."""
    await enqueue(plane, run, name)
    prefix = plane.storage.join("runs", run, name, "1")
    if keep:
        await plane.storage.put(f"{prefix}/outputs.pb", OUTPUTS)
    await plane.succeeds(run, name, output_uri=prefix, report_uri=f"{prefix}/report.html")
    return prefix


async def details(plane, run: str, name: str):
    return (await plane.runs.get_action_details(GetActionDetailsRequest(action_id=plane.action_id(run, name)))).details


async def runs(plane, run: str, name: str) -> bool:
    """Whether the engine has the action to run."""
    try:
        await plane.store.get(plane.id(run, name))
    except NotFound:
        return False
    return True


async def test_a_child_that_succeeded_before_is_recovered_and_told_to_its_parent_with_the_old_outputs(plane):
    await plane.create("first")
    prefix = await done(plane, "first", "child")
    await plane.create("second", run_spec=recovers(plane, "first"))
    await enqueue(plane, "second", "child")
    assert not await runs(plane, "second", "child")
    told = await details(plane, "second", "child")
    assert told.status.phase == ActionPhase.RECOVERED
    assert (told.metadata.recovered_from.run.name, told.metadata.recovered_from.name) == ("first", "child")
    assert [(a.phase, a.outputs.report_uri) for a in told.attempts] == [
        (ActionPhase.RECOVERED, f"{prefix}/report.html")
    ]
    watch = plane.watch("second")
    update = (await watch.__aiter__().__anext__()).action_update
    assert (update.phase, update.output_uri) == (ActionPhase.RECOVERED, prefix)


async def test_what_failed_or_never_ran_or_lost_its_outputs_or_is_forced_runs(plane):
    await plane.create("first")
    await enqueue(plane, "first", "failed")
    await plane.fails("first", "failed")
    await enqueue(plane, "first", "unfinished")
    await done(plane, "first", "emptied", keep=False)
    await done(plane, "first", "forced")
    await plane.create("second", run_spec=recovers(plane, "first", "forced", "no-such-action"))
    for name in ("failed", "unfinished", "emptied", "forced", "new"):
        await enqueue(plane, "second", name)
        assert await runs(plane, "second", name), name


async def returns_file(plane, uri: str) -> str:
    await plane.storage.put(
        file := plane.storage.join("raw/default/development/first/a0/1", uuid.uuid4().hex, "file"), b"data"
    )
    outputs = Outputs(literals=[{"name": "o0", "value": {"scalar": {"blob": {"uri": file}}}}])
    await plane.storage.put(uri, outputs.SerializeToString())
    return file


async def warnings(plane, run: str, name: str) -> list[str]:
    return [event.message for event in (await details(plane, run, name)).attempts[0].cluster_events]


async def test_a_child_whose_file_is_truncated_runs_and_says_why_but_not_in_an_outage(plane, monkeypatch):
    await plane.create("first")
    file = await returns_file(plane, uri := f"{await done(plane, 'first', 'child')}/outputs.pb")
    await plane.control.inventories.record(uri)
    await plane.storage.put(file, b"d")
    await plane.create("second", run_spec=recovers(plane, "first"))

    async def unavailable(*uris):
        raise StorageUnavailable("connection refused")

    with monkeypatch.context() as patch, pytest.raises(ConnectError, match="connection refused"):
        patch.setattr(plane.storage, "sizes", unavailable)
        await enqueue(plane, "second", "child")
    assert not await runs(plane, "second", "child")
    await enqueue(plane, "second", "child")
    assert await runs(plane, "second", "child")
    why = f"the outputs of run first are incomplete: {file} has 1 bytes instead of 4"
    assert f"not reused: {why}" in await warnings(plane, "second", "child")
    assert f"`child` is not reused: {why}" in await warnings(plane, "second", "a0")


async def put_reuse(plane, run, parent="a0", **request):
    task = await plane.store.get(plane.id(run, parent))
    await store_inputs(plane, task.spec.run_output_base.rstrip("/"), request["action"])
    state = json.dumps({REUSE_KEY: {"name": "draw", "position": {}, **request}})
    response = await plane.state.put(PutRequest(action_id=plane.action_id(run, parent), state=state))
    return json.loads(response.status.message)


async def reuses_trace(plane, run, action="draw", parent="a0"):
    """Asks as the hooks of a task do, whose other calls are parallel to the trace."""
    offer = await put_reuse(plane, run, parent, action=action)
    return offer and await put_reuse(plane, run, parent, action=action, accepted=offer["source"])


async def test_a_trace_is_recovered_only_while_its_file_is_complete(plane):
    await plane.create("first")
    file = await returns_file(plane, uri := plane.storage.join("runs", "first", "draw", "outputs.pb"))
    trace = TraceAction(name="draw", phase=ActionPhase.SUCCEEDED, outputs=OutputReferences(output_uri=uri))
    trace.spec.interface.outputs.variables.add(key="o0").value.type.blob.SetInParent()
    await enqueue(plane, "first", "draw", trace=trace)
    await plane.control.inventories.close()
    await plane.storage.put(file, b"d")
    await plane.create("second", run_spec=recovers(plane, "first"))
    assert not await reuses_trace(plane, "second")
    await plane.storage.put(file, b"data")
    await plane.create("third", run_spec=recovers(plane, "first"))
    assert await reuses_trace(plane, "third")


async def test_without_a_recovery_nothing_is_taken_over(plane):
    await plane.create("first")
    await done(plane, "first", "child")
    spec = RunSpec()
    spec.relation.relation_type = RelationType.RELATION_TYPE_RERUN
    spec.relation.related_to.CopyFrom(plane.run_id("first"))
    await plane.create("second", run_spec=spec)
    await enqueue(plane, "second", "child")
    assert await runs(plane, "second", "child")


async def test_a_recovered_run_can_be_recovered_and_children_are_found_where_they_ran(plane):
    await plane.create("first")
    prefix = await done(plane, "first", "child")
    await done(plane, "first", "grandchild")
    await plane.create("second", run_spec=recovers(plane, "first"))
    await enqueue(plane, "second", "child")
    await plane.create("third", run_spec=recovers(plane, "second"))
    await enqueue(plane, "third", "child")
    told = await details(plane, "third", "child")
    assert (told.status.phase, told.metadata.recovered_from.run.name) == (ActionPhase.RECOVERED, "first")
    assert told.attempts[0].outputs.output_uri == prefix
    # Forced, it runs, and asks for a child that the second run never had.
    await plane.create("fourth", run_spec=recovers(plane, "third", "child"))
    await enqueue(plane, "fourth", "child")
    action = await plane.store.get(plane.id("fourth", "child"))
    assert action.metadata.annotations[ANNOTATION_RECOVER_FROM] == "first"
    await enqueue(plane, "fourth", "grandchild", parent="child")
    assert (await details(plane, "fourth", "grandchild")).status.phase == ActionPhase.RECOVERED


async def test_an_answered_condition_is_not_asked_again_unless_it_is_forced(plane, make):
    condition = ConditionAction(name="go", type=LiteralType(simple=SimpleType.BOOLEAN))
    await plane.create("first")
    await enqueue(plane, "first", "ask", condition=condition)
    answer = make.literal(True).SerializeToString()
    await plane.succeeds("first", "ask", value=answer, signalled_by="ada")
    await plane.create("second", run_spec=recovers(plane, "first"))
    await enqueue(plane, "second", "ask", condition=condition)
    told = await details(plane, "second", "ask")
    assert (told.status.phase, told.signal_info.output.scalar.primitive.boolean) == (ActionPhase.RECOVERED, True)
    await plane.create("third", run_spec=recovers(plane, "first", "ask"))
    await enqueue(plane, "third", "ask", condition=condition)
    assert await runs(plane, "third", "ask")


async def test_a_trace_is_recorded_as_recovered_once_its_task_has_accepted_it(plane):
    await plane.create("first")
    for name in ("kept", "lost", "failed"):
        uri = plane.storage.join("runs", "first", name, "outputs.pb")
        phase = ActionPhase.FAILED if name == "failed" else ActionPhase.SUCCEEDED
        if name != "lost":
            await plane.storage.put(uri, b"")
        await enqueue(
            plane, "first", name, trace=TraceAction(name="draw", phase=phase, outputs=OutputReferences(output_uri=uri))
        )
    await plane.create("second", run_spec=recovers(plane, "first"))
    assert await put_reuse(plane, "second", action="kept")
    assert await plane.control.records.children(plane.id("second")) == []
    for name in ("kept", "kept", "lost", "failed"):
        assert await reuses_trace(plane, "second", name) == (name == "kept")
    with pytest.raises(ConnectError, match="a result that was not offered"):
        await put_reuse(plane, "second", action="other", accepted="first/a0")
    traces = await plane.control.records.children(plane.id("second"))
    assert [(t.id.action, t.phase, t.recovered_from) for t in traces] == [("kept", ActionPhase.RECOVERED, "first/kept")]


@pytest.mark.parametrize(
    ("spec", "code", "words"),
    [
        (lambda plane: recovers(plane, "nowhere"), Code.NOT_FOUND, "run 'nowhere' not found"),
        (lambda plane: recovers(plane, ""), Code.INVALID_ARGUMENT, "does not specify a run"),
    ],
)
async def test_a_run_that_cannot_be_recovered_is_refused(plane, spec, code, words):
    with pytest.raises(ConnectError) as caught:
        await plane.create("second", run_spec=spec(plane))
    assert (caught.value.code, words in caught.value.message) == (code, True), caught.value.message


async def test_a_run_of_another_domain_is_refused_with_the_command_that_recovers_it(plane):
    await plane.create("first")
    spec = recovers(plane, "first")
    spec.relation.related_to.domain = "production"
    with pytest.raises(ConnectError) as caught:
        await plane.create("second", run_spec=spec)
    assert "flyte rerun first --recover --project default --domain production" in caught.value.message
