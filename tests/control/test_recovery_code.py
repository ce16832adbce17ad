"""A recovery reuses a result only if the same code would compute it again."""

import base64
import gzip
import io
import json
import tarfile
import uuid
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from flyteidl2.core.types_pb2 import LiteralType, SimpleType
from flyteidl2.task.common_pb2 import OutputReferences
from flyteidl2.task.task_definition_pb2 import TaskIdentifier
from flyteidl2.task.task_service_pb2 import DeployTaskRequest
from flyteidl2.workflow.run_definition_pb2 import ConditionAction, TaskAction, TraceAction
from tests.control.test_recovery import OUTPUTS, enqueue, recovers, reuses_trace, runs

from wingbeat.control.data.blobs import bundle_uri
from wingbeat.control.recovery import code_workers
from wingbeat.control.recovery.code_comparison import CodeComparison
from wingbeat.control.recovery.edits.comparison import compare
from wingbeat.control.recovery.edits.verdicts import Edits, Verdict
from wingbeat.control.recovery.provenance import Provenances
from wingbeat.resources import ActionPhase
from wingbeat.resources.dependencies import DEPENDENCIES_FILE
from wingbeat.resources.reuse import Calls
from wingbeat.server.api.query import ActionQuery
from wingbeat.server.api.reuse import recovery_report

FLOW = b"""import flyte
env = flyte.TaskEnvironment('env')
RATE = 2
@env.task
def main():
    open('data.csv')
    return RATE
"""
FILES = {"flow.py": FLOW, "data.csv": b"1"}
EDITED = {**FILES, "flow.py": FLOW.replace(b"2", b"3")}
ELSEWHERE = {**FILES, "flow.py": FLOW + b"def unused(): ...\n"}
ALL = {"child", "ask", "draw"}


@pytest.fixture
def code(plane, make, prebuilt):
    """Uploads a bundle to a new place, and returns a task that runs it."""

    async def build(
        files=FILES, *, kind="--tgz", version="v1", other="o:1", rate="1", pod=False, retries=0, secret="a", **more
    ):
        buffer, uri = io.BytesIO(), plane.storage.join("uploads", uuid.uuid4().hex)
        with tarfile.open(fileobj=buffer, mode="w:gz") as archive:
            for name, content in files.items():
                member = tarfile.TarInfo(name)
                member.size, member.uname = len(content), uri[-8:]
                archive.addfile(member, io.BytesIO(content))
        await plane.storage.put(uri, gzip.compress(files["flow.py"], mtime=0) if kind == "--pkl" else buffer.getvalue())
        cache = json.dumps({"image_lookup": {"other": other}, "build_run_ids": {"other": {"name": uri}}})
        args = ["--version", version, "--image-cache", base64.b64encode(gzip.compress(cache.encode())).decode()]
        args += [kind, uri] * bool(kind) + ["--resolver", "default", "mod", "flow", "instance", "main"] * (
            kind != "--pkl"
        )
        spec = make.task_spec(version=version, args=args, **{"image": "image:1", **more})
        template = spec.task_template
        template.container.env.add(key="RATE", value=rate)
        template.metadata.retries.retries = retries
        template.security_context.secrets.add(key=secret)
        if pod:
            primary = {"name": "primary", "image": template.container.image, "args": list(template.container.args)}
            template.k8s_pod.pod_spec.update({"containers": [primary]})
        return spec

    return build


async def call(plane, run, name, spec, parent="a0", context="", reads=()):
    """With `reads=None`, the task does not record what it used."""
    await enqueue(plane, run, name, parent, context=context, task=TaskAction(spec=spec))
    if await runs(plane, run, name):
        prefix = plane.storage.join("runs", run, name)
        await plane.storage.put(f"{prefix}/outputs.pb", OUTPUTS)
        if reads is not None:
            await record_reads(plane, run, name, reads)
        await plane.succeeds(run, name, output_uri=prefix)


async def record_reads(plane, run, name, reads):
    """As the process of the task does."""
    record = await plane.control.records.get(plane.id(run, name))
    provenances = Provenances(plane.control.records, plane.storage, plane.control.inventories.versions, "flyte")
    folder = provenances.observations.folder_of(record.id, record.run_output_base)
    await plane.storage.put(f"{folder}/{DEPENDENCIES_FILE}", json.dumps({"reads": reads}).encode())


async def play(plane, run, spec, source="", *, child=None, prompt="Ship?"):
    """A run with a child, a condition and a trace. Returns those that were recovered."""
    await plane.create(run, task_spec=spec, run_spec=recovers(plane, source) if source else None)
    await record_reads(plane, run, "a0", ())
    await call(plane, run, "child", child or spec)
    condition = ConditionAction(name="go", prompt=prompt, type=LiteralType(simple=SimpleType.BOOLEAN))
    await enqueue(plane, run, "ask", condition=condition)
    if await runs(plane, run, "ask"):
        await plane.succeeds(run, "ask")
    await plane.storage.put(uri := plane.storage.join("runs", run, "draw", "outputs.pb"), b"")
    if not await reuses_trace(plane, run):
        await enqueue(plane, run, "draw", trace=TraceAction(name="draw", outputs=OutputReferences(output_uri=uri)))
    children = await plane.control.records.children(plane.id(run))
    return {each.id.action for each in children if each.phase is ActionPhase.RECOVERED}


async def report(plane, run):
    return await recovery_report(plane.db, ActionQuery(project="default", domain="development", run=run))


async def reasons(plane, run):
    """Why the tasks ran. All are called `main`."""
    return next((each.reason for each in (await report(plane, run)).ran if each.name == "main"), "")


@pytest.mark.parametrize(
    ("both", "change", "what"),
    [
        ({}, {"files": EDITED}, "`RATE`"),
        ({}, {"files": {**FILES, "data.csv": b"2"}}, "the file data.csv"),
        ({}, {"files": {"flow.py": FLOW, "other.csv": b"1"}}, "the files data.csv and other.csv"),
        ({"pod": True}, {"files": EDITED}, "`RATE`"),
        ({"kind": "--pkl"}, {"files": ELSEWHERE}, "the pickled bundle"),
        ({"kind": ""}, {"version": "v2"}, "the version"),
        ({}, {"image": "another:1"}, "the image"),
        ({}, {"rate": "2"}, "the environment variable RATE"),
        ({}, {"secret": "b"}, "the list of secrets"),
    ],
)
async def test_with_other_code_everything_runs_again_and_says_why(plane, code, both, change, what):
    await play(plane, "first", await code(**both))
    assert await play(plane, "second", await code(**both, **change), "first") == set()
    ran = (await report(plane, "second")).ran
    assert sorted(ran, key=str) == [Calls(name, 1, f"{what} changed") for name in ("draw", "go", "main")]
    events = [each.message for each in (await plane.control.records.attempts(plane.id("second", "child")))[0].reasons]
    assert f"not reused: {what} changed" in events


async def test_an_edit_elsewhere_reuses_everything_and_the_bundles_are_compared_once(plane, code, monkeypatch):
    monkeypatch.setattr("wingbeat.control.recovery.edits.worker.compare", compared := Mock(wraps=compare))
    await play(plane, "first", await code())
    assert await play(plane, "second", await code(ELSEWHERE), "first") == ALL
    assert {(each.name, each.count) for each in (await report(plane, "second")).reused} == {
        ("draw", 1),
        ("go", 1),
        ("main", 1),
    }
    assert compared.call_count == 1


async def test_another_environments_image_matters_only_to_the_tasks_that_called_it(plane, code):
    await play(plane, "first", old := await code())
    await call(plane, "first", "caller", old)
    await call(plane, "first", "leaf", await code(name="other.leaf", image="o:1"), "caller")
    new = await code(other="o:2")
    assert "child" in await play(plane, "second", new, "first")
    await call(plane, "second", "caller", new)
    assert await reasons(plane, "second") == "the image changed, in environment 'other'"


@pytest.mark.parametrize("image", ["team/tools:latest", "team/tools"])
async def test_a_tag_that_may_move_counts_as_changed(plane, code, image):
    await play(plane, "first", spec := await code(image=image))
    assert await play(plane, "second", spec, "first") == set()
    assert await reasons(plane, "second") == f"the tag of the image {image} may have moved; name a version instead"


@pytest.mark.parametrize(
    ("reads", "reason"),
    [
        (None, "the custom context changed"),
        ([], ""),
        (["context"], "the custom context changed"),
        (["project", "domain"], ""),
        (["version"], "it reads its version, which changed"),
        (["run"], "it reads the name, the start time or a path of its run"),
    ],
)
async def test_the_context_and_the_identity_of_the_run_count_if_the_task_read_them(plane, code, reads, reason):
    await plane.create("first")
    await call(plane, "first", "child", await code(), context="a", reads=reads)
    await plane.create("second", run_spec=recovers(plane, "first"))
    await call(plane, "second", "child", await code(version="v2"), context="b")
    assert await reasons(plane, "second") == reason


async def test_the_variables_of_the_run_count_but_not_those_for_logging(plane, code):
    await play(plane, "first", spec := await code())
    for run, name, reason in (("logs", "LOG_LEVEL", ""), ("mode", "MODE", "the environment variable MODE changed")):
        (run_spec := recovers(plane, "first")).envs.values.add(key=name, value="1")
        await plane.create(run, task_spec=spec, run_spec=run_spec)
        await call(plane, run, "child", spec)
        assert await reasons(plane, run) == reason


async def test_a_parent_that_caught_a_failure_runs_again(plane, code):
    await play(plane, "first", old := await code())
    await call(plane, "first", "careful", old)
    await enqueue(plane, "first", "leaf", "careful", task=TaskAction(spec=old))
    await plane.fails("first", "leaf")
    new = await code({**FILES, "flow.py": FLOW.replace(b"@env.task", b"@env.task(retries=3)")})
    assert await play(plane, "second", new, "first") >= {"child"}
    await call(plane, "second", "careful", new)
    assert await reasons(plane, "second") == "its call of `main` had not succeeded"


@pytest.mark.parametrize("both", [{}, {"pod": True}, {"kind": "--pkl"}])
async def test_the_same_code_is_recognized_in_another_upload_and_version(plane, code, both):
    await play(plane, "first", await code(**both))
    again = await code(dict(reversed(FILES.items())), version="v2", retries=3, **both)
    assert await play(plane, "second", again, "first") == ALL
    assert (await report(plane, "second")).warnings == ()


async def test_a_chain_compares_with_the_code_that_computed_the_result(plane, code):
    await play(plane, "first", await code())
    assert await play(plane, "second", await code(), "first") == ALL
    assert await play(plane, "third", await code(EDITED), "second") == set()
    assert await play(plane, "fourth", await code(EDITED), "third") == ALL
    assert await play(plane, "fifth", await code(), "fourth") == set()


async def test_what_an_earlier_release_reused_from_other_code_is_not_passed_on(plane, code, monkeypatch):
    old, new = await code(), await code(EDITED)
    await play(plane, "first", old)
    await enqueue(plane, "first", "stage", task=TaskAction(spec=old))
    await call(plane, "first", "leaf", old, "stage")
    with monkeypatch.context() as patch:
        patch.setattr(CodeComparison, "edits", AsyncMock(return_value=Edits(Verdict())))
        assert await play(plane, "second", new, "first") == ALL
        await call(plane, "second", "stage", new)
        await call(plane, "second", "leaf", new, "stage")
    assert await play(plane, "third", new, "second") == set()
    await call(plane, "third", "stage", new)
    assert await runs(plane, "third", "stage")


async def test_a_child_with_code_of_its_own_is_judged_by_that(plane, code):
    await play(plane, "first", await code())
    assert await play(plane, "caller", await code(EDITED), "first", child=await code()) == {"child"}
    assert await play(plane, "callee", await code(), "first", child=await code(EDITED)) == {"draw"}
    assert Calls("go", 1, "it waits for `main`, which runs again") in (await report(plane, "callee")).ran


async def test_the_traces_of_a_child_follow_its_code(plane, code):
    await plane.create("first")
    await enqueue(plane, "first", "child", task=TaskAction(spec=await code()))
    await plane.storage.put(uri := plane.storage.join("runs", "outputs.pb"), OUTPUTS)
    await enqueue(plane, "first", "draw", "child", trace=TraceAction(outputs=OutputReferences(output_uri=uri)))
    for run, files, kept in (("same", FILES, 1), ("edited", EDITED, 0)):
        await plane.create(run, run_spec=recovers(plane, "first"))
        await enqueue(plane, run, "child", task=TaskAction(spec=await code(files)))
        assert await reuses_trace(plane, run, parent="child") == bool(kept)


@pytest.mark.parametrize("version", ["d1", "d2"])
async def test_the_callers_of_a_task_that_was_deployed_again_run_again(plane, code, version):
    async def deploy(files, version, name="shared.score"):
        spec = await code(files, name=name, version=version)
        id = TaskIdentifier(project="default", domain="development", name=name, version=version)
        await plane.tasks.deploy_task(DeployTaskRequest(task_id=id, spec=spec))
        return spec

    own, deployed = await code(), await deploy(FILES, "d1")
    await play(plane, "first", own)
    await call(plane, "first", "middle", own, "child")
    await call(plane, "first", "score", deployed, "middle")
    await deploy(FILES, version)
    await deploy(EDITED, "v2", "env.main")  # The run calls its own copy of this one.
    assert await play(plane, "second", own, "first") == ALL
    await deploy(EDITED, version)
    assert await play(plane, "third", own, "second") == {"draw"}
    assert "shared.score" in await reasons(plane, "third")


async def test_an_answer_is_not_reused_for_another_question(plane, code):
    await play(plane, "first", await code())
    assert await play(plane, "second", await code(), "first", prompt="Delete?") == {"child", "draw"}


@pytest.mark.parametrize("problem", ["deleted", "damaged", "unpacked", "source"])
async def test_a_bundle_that_cannot_be_compared_counts_as_changed(plane, code, problem, monkeypatch):
    await play(plane, "first", old := await code())
    uri = bundle_uri(old.task_template)
    if problem in code_workers.Limits._fields:
        monkeypatch.setattr(code_workers, "LIMITS", code_workers.Limits(**{problem: 4}))
    else:
        Path(uri).parent.chmod(0o700)
        Path(uri).unlink()
        if problem == "damaged":
            await plane.storage.put(uri, b"\x1f\x8b damaged")
    assert await play(plane, "second", await code(ELSEWHERE), "first") == set()
    assert (await reasons(plane, "second")).startswith("nothing was compared, because a code bundle ")
