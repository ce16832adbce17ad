"""What pruning removes, and what it never does; with the records in SQLite and in PostgreSQL."""

import asyncio
import contextlib
import datetime as dt
import errno
import os
import pickle
from unittest import mock

import pytest
from flyte.io import File
from flyteidl2.artifact.artifact_service_pb2 import CreateArtifactRequest, DeleteArtifactRequest
from flyteidl2.task.common_pb2 import Inputs, Outputs
from tests.storage.refusing_bucket import BASE, refusing_bucket

from wingbeat.common import backup_lock
from wingbeat.control import Retention, RetentionPolicy
from wingbeat.control.pruning.neighbours import Tenure
from wingbeat.control.pruning.references import Folders
from wingbeat.control.pruning.used import Within
from wingbeat.control.rpc.errors import Missing, NotNow
from wingbeat.database import pending
from wingbeat.resources import ActionPhase
from wingbeat.resources.taskaction import LABEL_TERMINATION_STATUS, Condition, TaskActionStatus
from wingbeat.storage.layout import MARKER, OWNER_RECORD
from wingbeat.storage.protocol import StorageUnavailable
from wingbeat.stores import MetadataPatch, Selector

NOW = dt.datetime(2026, 1, 2, 3, 4, 5, tzinfo=dt.UTC)
MONTH = 30 * 86400.0
ALL = RetentionPolicy(runs=MONTH, uploads=MONTH)
ADD_ENTRY = "INSERT INTO cached_outputs VALUES (?, ?, ?, ?, ?, ?, '', NULL, NULL, NULL)"


@pytest.fixture(params=["sqlite", pytest.param("postgresql", marks=pytest.mark.postgresql)])
def database_at(request, tmp_path):
    if request.param == "sqlite":
        return tmp_path / "wingbeat.db"
    return request.getfixturevalue("migrated_postgresql_url")


class RunLogs:
    def __init__(self):
        self.bytes = {}

    async def size(self, run):
        return self.bytes.get(run, 0)

    async def remove(self, run):
        self.bytes.pop(run, None)


def retention(plane, *, days=40.0, storage=None):
    """As it will be that many days from now."""
    later = dt.datetime.now(dt.UTC) + dt.timedelta(days=days)
    return Retention(plane.db, plane.store, storage or plane.storage, RunLogs(), clock=lambda: later)


async def run(plane, name, *, output=b"result", raw=b"", phase=ActionPhase.SUCCEEDED, at=NOW, children=(), **fields):
    """A run that has ended `at` some time, and that the engine has let go of. Returns where its outputs are."""
    await plane.create(name, **fields)
    for child in children:
        await plane.enqueue(name, child)
        await plane.succeeds(name, child)
    folder = plane.storage.join("x7", "runs", "local", "default", "development", name, "a0", "1")
    await plane.storage.put(folder + "/outputs.pb", output)
    if raw:
        await plane.storage.put(plane.storage.join("raw", "default", "development", name, "a0", "1", "file"), raw)
    await plane.happens(name, "a0", phase, output_uri=folder, occurred_at=at)
    if phase.terminal:
        for action in (await plane.store.list(Selector(run=plane.id(name).run_id))).items:
            await plane.store.patch(action.id, MetadataPatch(labels={LABEL_TERMINATION_STATUS: "terminated"}))
        gone = await plane.store.list(Selector(run=plane.id(name).run_id))
        await plane.store.remove([action.metadata.resource_version for action in gone.items])
    return folder


async def files(plane, word):
    return [uri for uri in await plane.storage.list(plane.storage.base_uri) if word in uri]


async def runs(plane):
    return {row[0] for row in await plane.db.read(lambda c: c.query("SELECT run FROM actions"))}


async def bundle(plane, make, name):
    uri = plane.storage.join("uploads", "local", "default", "development", name, "fast.tar.gz")
    await plane.storage.put(uri, make.bundle("main.py"))
    return uri


async def test_an_old_run_goes_with_its_data_and_its_name_is_free_again_while_one_that_goes_on_stays(plane):
    await run(plane, "old", raw=b"12345678")
    await run(plane, "live", phase=ActionPhase.RUNNING)
    planned = await retention(plane).prune(ALL, dry_run=True)
    assert (planned.runs.count, planned.runs.bytes) == (1, len(b"result") + 8)
    assert await runs(plane) == {"old", "live"} and await files(plane, "/old/")
    done = await retention(plane).prune(ALL)
    assert done.runs == planned.runs
    assert await runs(plane) == {"live"} and not await files(plane, "/old/") and await files(plane, "/live/")
    await plane.create("old")


async def test_one_run_can_go_whenever_it_ended_and_only_once_it_has(plane):
    for name in ("wrong", "right"):
        await run(plane, name, raw=b"12345678", at=dt.datetime.now(dt.UTC))
    await run(plane, "live", phase=ActionPhase.RUNNING)
    at_once, pruning = RetentionPolicy(runs=0), retention(plane, days=0)
    assert (await pruning.prune(at_once, [plane.id("wrong").run_id])).runs.count == 1
    assert await runs(plane) == {"right", "live"} and not await files(plane, "/wrong/")
    with pytest.raises(NotNow, match="'live' is still running"):
        await pruning.prune(at_once, [plane.id("live").run_id])
    with pytest.raises(Missing, match="run 'wrong' not found"):
        await pruning.prune(at_once, [plane.id("right").run_id, plane.id("wrong").run_id])
    assert await runs(plane) == {"right", "live"}


async def test_a_file_that_cannot_be_removed_is_named_and_stops_no_other_run(plane, monkeypatch):
    for name in ("r1", "r2", "r3"):
        await run(plane, name, raw=b"data")
    await plane.storage.put(stuck := plane.storage.join("raw", "default", "development", "r2", "foreign"), b"")
    unlink = os.unlink

    def refuse(name, **options):
        if name == "foreign":
            raise PermissionError(1, "Operation not permitted")
        unlink(name, **options)

    with monkeypatch.context() as patch:
        patch.setattr(os, "unlink", refuse)
        done = await retention(plane).prune(ALL)
    assert done.failures == [f"{stuck} cannot be removed: Operation not permitted"]
    assert (await runs(plane), await files(plane, "/development/r")) == (set(), [stuck])
    await retention(plane).finish()
    assert not await files(plane, "foreign")


async def test_nothing_is_removed_before_its_time(plane):
    await run(plane, "young", phase=ActionPhase.FAILED)
    policy = RetentionPolicy(runs=400 * 86400.0, uploads=MONTH)
    assert (await retention(plane, days=0).prune(policy)).runs.count == 0
    assert await runs(plane) == {"young"}


async def test_outputs_that_the_cache_refers_to_stay_until_the_cache_is_to_forget_them(plane):
    folder = await run(plane, "cached")
    row = ("local/default/development", "key", folder, "", "cached/a0", 1)
    await plane.db.write(lambda c: c.execute(ADD_ENTRY, row))
    kept = await retention(plane).prune(ALL)
    assert (kept.runs.count, kept.kept_runs) == (0, 1) and await files(plane, "/cached/")
    told = RetentionPolicy(runs=MONTH, cache=MONTH)
    assert (await retention(plane).prune(told)).runs.count == 1 and not await files(plane, "/cached/")


@pytest.mark.parametrize(
    ("within", "removes"),
    [(Within("default", "development"), True), (Within("other"), False), (Within(domain="staging"), False)],
)
async def test_a_project_or_domain_limits_the_runs_uploads_and_cache_entries_that_go(plane, make, within, removes):
    columns = "org, id, name, description, labels, state, created_at, updated_at"
    project = f"INSERT INTO projects ({columns}) VALUES ('local', 'other', 'other', '', ?, 0, 0, 0)"
    await plane.db.write(lambda c: c.execute(project, (b"{}",)))
    row = ("local/default/development", "key", await run(plane, "cached"), "", "cached/a0", 1)
    await plane.db.write(lambda c: c.execute(ADD_ENTRY, row))
    await bundle(plane, make, "unused")
    await retention(plane).prune(RetentionPolicy(runs=MONTH, cache=MONTH, uploads=MONTH, within=within))
    entries = await plane.db.read(lambda c: c.query("SELECT 1 FROM cached_outputs"))
    left = await runs(plane), entries, await files(plane, "/uploads/"), await files(plane, "/offloaded-inputs/")
    assert [not each for each in left] == [removes] * 4


async def test_a_named_run_that_has_only_just_ended_is_removed_once_it_is_finalized(plane):
    await run(plane, "fresh", phase=ActionPhase.RUNNING)
    id = plane.id("fresh")
    action = await plane.store.get(id)
    status = TaskActionStatus(conditions=[Condition(type="Succeeded", status="True")])
    await plane.store.patch_status(id, status, resource_version=action.metadata.resource_version)
    await plane.happens("fresh", "a0", ActionPhase.SUCCEEDED)
    pruning = asyncio.create_task(retention(plane).prune(RetentionPolicy(runs=0), [id.run_id]))
    await asyncio.wait([pruning], timeout=0.3)
    await plane.store.patch(id, MetadataPatch(labels={LABEL_TERMINATION_STATUS: "terminated"}))
    assert (await pruning).runs.count == 1


async def test_the_runs_of_a_removed_domain_can_be_pruned(plane):
    await run(plane, "left")
    later = dt.datetime.now(dt.UTC) + dt.timedelta(days=40)
    pruning = Retention(plane.db, plane.store, plane.storage, RunLogs(), clock=lambda: later, domains=["production"])
    await pruning.prune(RetentionPolicy(runs=MONTH, within=Within(domain="development")))
    assert not await runs(plane)


async def test_a_file_of_an_old_run_that_a_later_one_was_given_keeps_the_old_run(plane, make):
    await run(plane, "maker", raw=b"data")
    uri = plane.storage.join("raw", "default", "development", "maker", "a0", "1", "file")
    spec = make.task_spec(takes=make.variables(path=3))
    await run(plane, "user", task_spec=spec, inputs=make.inputs(path=uri), phase=ActionPhase.RUNNING)
    assert (await retention(plane).prune(ALL)).kept_runs == 1
    assert await runs(plane) == {"maker", "user"} and await files(plane, "/maker/a0/1/file")


async def test_a_run_that_starts_during_a_long_sweep_keeps_the_old_run_whose_file_it_was_given(plane, make):
    for name in [*(f"old{number}" for number in range(20)), "young"]:
        await run(plane, name, raw=b"data")
    uri = plane.storage.join("raw", "default", "development", "young", "a0", "1", "file")
    deleting, most, at = set(), 0, dt.datetime.now(dt.UTC)

    class Slow:
        def __getattr__(self, name):
            return getattr(plane.storage, name)

        async def delete_prefix(self, prefix):
            nonlocal most, at
            deleting.add(prefix)
            most = max(most, len(deleting))
            if prefix.endswith("raw/default/development/old0"):
                spec = make.task_spec(takes=make.variables(path=3))
                await plane.create("user", task_spec=spec, inputs=make.inputs(path=uri))
                created.set()
            elif "/old0" not in prefix:
                await created.wait()
                at += dt.timedelta(minutes=1)
            await plane.storage.delete_prefix(prefix)
            deleting.remove(prefix)

    created = asyncio.Event()
    pruning = Retention(plane.db, plane.store, Slow(), RunLogs(), clock=lambda: at)
    assert (await pruning.prune(RetentionPolicy(runs=0))).kept_runs == 1
    assert await runs(plane) == {"young", "user"} and await files(plane, "/young/a0/1/file")
    assert most > 1, "runs are removed concurrently"


async def test_nothing_is_pruned_during_a_backup(plane, tmp_path):
    await run(plane, "old", raw=b"data")
    (tmp_path / "layout").write_text("1\n")
    later = dt.datetime.now(dt.UTC) + dt.timedelta(days=1)
    pruning = Retention(plane.db, plane.store, plane.storage, RunLogs(), clock=lambda: later, data_dir=tmp_path)
    with backup_lock.for_backup(tmp_path), pytest.raises(NotNow, match="a backup is running"):
        await pruning.prune(RetentionPolicy(runs=0))
    assert await runs(plane) == {"old"} and await files(plane, "/old/")
    await pruning.prune(RetentionPolicy(runs=0))
    assert await runs(plane) == set()


async def test_the_run_that_made_an_artifact_stays_until_the_artifact_is_deleted(plane):
    await run(plane, "maker", raw=b"data")
    artifact = CreateArtifactRequest()
    name = artifact.artifact_id.name
    name.project, name.domain, name.name, artifact.artifact_id.version = "default", "development", "model", "1"
    artifact.spec.value.scalar.blob.uri = plane.storage.join(
        "raw", "default", "development", "maker", "a0", "1", "file"
    )
    artifact.spec.type.blob.dimensionality = 0
    await plane.artifacts.create_artifact(artifact)
    assert (await retention(plane).prune(ALL)).kept_runs == 1
    await plane.artifacts.delete_artifact(DeleteArtifactRequest(artifact_id=artifact.artifact_id))
    assert (await retention(plane).prune(ALL)).runs.count == 1


async def test_a_run_whose_results_were_recovered_stays_as_long_as_the_one_that_has_them(plane):
    await run(plane, "first")
    await run(plane, "second", phase=ActionPhase.RUNNING)
    await plane.db.write(lambda c: c.execute("UPDATE actions SET recovered_from = 'first/a0' WHERE run = 'second'"))
    assert (await retention(plane).prune(ALL)).kept_runs == 1
    assert await runs(plane) == {"first", "second"}


async def test_the_code_of_deployed_tasks_stays_and_that_of_nobody_goes_a_day_after_it_was_sent(plane, make):
    from flyteidl2.task.task_definition_pb2 import TaskIdentifier
    from flyteidl2.task.task_service_pb2 import DeployTaskRequest

    used, unused = await bundle(plane, make, "used"), await bundle(plane, make, "unused")
    id = TaskIdentifier(org="local", project="default", domain="development", name="env.main", version="v1")
    spec = make.task_spec(args=["--tgz", used])
    await plane.tasks.deploy_task(DeployTaskRequest(task_id=id, spec=spec))
    at_once = RetentionPolicy(uploads=0)
    assert (await retention(plane, days=1).prune(at_once)).uploads.count == 0
    done = await retention(plane, days=1.1).prune(at_once)
    assert (done.uploads.count, done.kept_uploads) == (1, 1)
    assert await files(plane, "/uploads/") == [used] and unused != used


async def test_code_that_a_client_may_still_name_goes_only_when_told(plane, make):
    await bundle(plane, make, "new")
    assert (await retention(plane, days=0.1).prune(RetentionPolicy(uploads=0))).kept_uploads == 1
    assert (await retention(plane, days=0.1).prune(RetentionPolicy(uploads=0, recent_uploads=True))).uploads.count == 1


async def test_the_code_of_a_run_that_goes_goes_with_it(plane, make):
    await run(plane, "old", task_spec=make.task_spec(args=["--tgz", await bundle(plane, make, "code")]))
    done = await retention(plane).prune(ALL)
    assert (done.runs.count, done.uploads.count) == (1, 2)  # the other one: its inputs
    assert await files(plane, "") == []
    assert await plane.db.read(lambda c: c.query("SELECT * FROM blobs")) == []


async def test_a_run_can_stay_without_its_data_and_logs(plane):
    await run(plane, "thin")
    one = retention(plane)
    one._logs.bytes[plane.id("thin").run_id] = 5
    done = await one.prune(RetentionPolicy(data=MONTH, logs=MONTH))
    assert (done.data.count, done.logs.bytes, done.runs.count) == (1, 5, 0)
    assert await runs(plane) == {"thin"} and not await files(plane, "outputs.pb")


@pytest.mark.parametrize("resumed_by", ["start", "prune"])
@pytest.mark.parametrize("prefix", ["0", "z"], ids=["root last", "root first"])
async def test_a_wide_run_goes_in_batches_also_after_an_interruption(plane, monkeypatch, prefix, resumed_by):
    monkeypatch.setattr("wingbeat.database.removals.RECORDS_AT_ONCE", 2)
    await run(plane, "wide", raw=b"data", children=[f"{prefix}{number}" for number in range(9)])
    with (
        mock.patch("wingbeat.control.pruning.retention.remove_records", side_effect=RuntimeError),
        pytest.raises(RuntimeError),
    ):
        await retention(plane).prune(ALL)
    assert await plane.db.read(lambda c: c.query("SELECT DISTINCT parent FROM actions")) == [("a0",)]
    with pytest.raises(Exception, match="is being removed"):
        await plane.create("wide")
    await (retention(plane).finish() if resumed_by == "start" else retention(plane).prune(ALL))
    assert not await runs(plane) and not await files(plane, "/wide/")
    assert not await plane.db.read(lambda c: c.query("SELECT 1 FROM attempts"))
    await plane.create("wide")


async def test_a_removal_that_was_cut_short_leaves_nothing_that_can_be_found_and_is_gone_on_with(plane):
    await run(plane, "half", raw=b"data")

    class Torn:
        def __getattr__(self, name):
            return getattr(plane.storage, name)

        async def delete_prefix(self, prefix):
            raise ConnectionError("the power is off")

    with pytest.raises(ConnectionError):
        await retention(plane, storage=Torn()).prune(ALL)
    assert await runs(plane) == set() and await files(plane, "/half/")
    with pytest.raises(Exception, match="is being removed; choose another name, or try again in a moment"):
        await plane.create("half")
    await retention(plane).finish()
    assert not await files(plane, "/half/") and await plane.db.read(pending) == {}
    await plane.create("half")


async def test_by_themselves_logs_then_data_then_uploads_then_runs_go_each_within_hours_of_its_time(plane, make):
    code = await bundle(plane, make, "code")
    began = dt.datetime.now(dt.UTC)
    await run(plane, "old", raw=b"data", at=began, task_spec=make.task_spec(args=["--tgz", code]))
    logs = RunLogs()
    logs.bytes[plane.id("old").run_id] = 5
    hours = 0.0
    gone = {}

    async def sleep(seconds):
        nonlocal hours
        there = {"logs": logs.bytes, "data": await files(plane, "/old/"), "run": await runs(plane)}
        for what, left in {**there, "code": await files(plane, "/uploads/")}.items():
            if not left:
                gone.setdefault(what, hours)
        hours += seconds / 3600
        if hours > 30 * 24:
            raise asyncio.CancelledError

    one = Retention(
        plane.db, plane.store, plane.storage, logs, clock=lambda: began + dt.timedelta(hours=hours), sleep=sleep
    )
    day = 86400.0
    with contextlib.suppress(asyncio.CancelledError):
        await one.run(RetentionPolicy(logs=3 * day, data=7 * day, uploads=2 * day, runs=20 * day))
    # The code stays for as long as there is a run that had it.
    assert {what: int(at // 24) for what, at in gone.items()} == {"logs": 3, "data": 7, "run": 20, "code": 20}


def test_references_are_found_whatever_follows_them_in_a_message():
    folders = Folders("/data")
    for name in ("runs/p/one", "raw/p/one", "uploads/two"):
        folders.add(f"/data/{name}", name[-3:])
    assert folders.named_in(b'\x0a\x10/data/uploads/two"x') == {"two"}
    assert folders.named_in(b"\x0a\x10/data/uploads/two*\x05") == {"two"}
    assert folders.named_in(b"file:///data/x7/runs/p/one/a0/1/outputs.pb2") == {"one"}
    assert folders.named_in(b"/data/runs/p/others/a0 /elsewhere/raw/p/one/f") == set()


def as_one_of_several(plane, *tenures):
    """The owner record says each of `tenures` in turn."""
    answers, later = iter(tenures), dt.datetime.now(dt.UTC) + dt.timedelta(days=40)

    async def tenure():
        if isinstance(answer := next(answers, tenures[-1]), Exception):
            raise answer
        return answer

    return Retention(plane.db, plane.store, plane.storage, RunLogs(), clock=lambda: later, tenure=tenure)


@pytest.mark.parametrize("first", [Tenure(), Tenure("shared")], ids=["after the plan", "before it"])
async def test_in_a_shared_storage_own_runs_go_and_uploads_stay(plane, make, first):
    await run(plane, "old")
    upload = await bundle(plane, make, "theirs")
    done = await as_one_of_several(plane, first, Tenure("shared")).prune(ALL)
    assert (done.runs.count, done.warning, await files(plane, "theirs")) == (1, "shared", [upload])


async def test_nothing_goes_if_the_storage_was_taken_over_during_the_plan(plane):
    await run(plane, "old")
    with pytest.raises(NotNow):
        await as_one_of_several(plane, Tenure(), NotNow("taken")).prune(ALL)
    assert await runs(plane) == {"old"} and await files(plane, "/old/")


async def test_unknown_runs_reveal_an_installation_that_writes_no_record(plane, make):
    await run(plane, "own", phase=ActionPhase.RUNNING)
    await bundle(plane, make, "unused")
    pruning = as_one_of_several(plane, Tenure(verified=False))
    assert (await pruning.prune(ALL, dry_run=True)).uploads.count == 1
    await plane.storage.put(plane.storage.join("k2/runs/local/default/development/theirs/a0/1/outputs.pb"), b"")
    assert "such as theirs" in (await pruning.prune(ALL)).warning
    assert await files(plane, "unused")


@pytest.mark.parametrize("mark", [OWNER_RECORD, MARKER])
async def test_the_inputs_of_an_installation_with_a_nested_prefix_stay(plane, mark):
    inputs = f"runs/local/default/development/offloaded-inputs/{'a' * 64}/inputs.pb"
    for name in (inputs, mark, f"team/{inputs}", f"team/{mark}"):
        await plane.storage.put(plane.storage.join(name), b"")
    await retention(plane).prune(ALL)
    assert await files(plane, "inputs.pb") == [plane.storage.join("team", inputs)]


@pytest.mark.parametrize(("message", "offset"), [(Inputs, 100), (Outputs, 100), (Outputs, (17 << 20) - 20)])
async def test_a_file_that_only_a_stored_pickle_names_keeps_its_run(plane, message, offset):
    """At the last offset, the path crosses the boundary of two reads."""
    await run(plane, "maker", raw=b"weights")
    await run(plane, "unused", raw=b"weights")
    (weights,) = await files(plane, "/raw/default/development/maker/")
    stored = plane.storage.join("raw", "default", "development", "holder", "a0", "1", "pickle")
    padding = offset - pickle.dumps([b"\0" * (1 << 20), File(path=weights)]).index(weights.encode()) + (1 << 20)
    await plane.storage.put(stored, pickle.dumps([b"\0" * max(padding, 0), File(path=weights)]))
    value = {"scalar": {"blob": {"uri": stored, "metadata": {"type": {"format": "PythonPickle"}}}}}
    folder = await run(plane, "holder", phase=ActionPhase.RUNNING)
    data = message(literals=[{"name": "x", "value": value}]).SerializeToString()
    await plane.storage.put(f"{folder}/{message.__name__.lower()}.pb", data)
    pruning = retention(plane)
    for _ in range(2):
        await pruning.prune(ALL)
        assert await runs(plane) == {"maker", "holder"} and await plane.storage.get(weights) == b"weights"


@contextlib.asynccontextmanager
async def old_runs_in_a_bucket(plane, *names):
    with refusing_bucket() as store:
        for name in names:
            await run(plane, name)
            base = f"{BASE}/runs/local/default/development/{name}"
            query = "UPDATE actions SET run_output_base = ? WHERE run = ?"
            await plane.db.write(lambda c, row=(base, name), query=query: c.execute(query, row))
            await plane.db.write(lambda c: c.execute("UPDATE actions SET run_spec = ?", (b"",)))
            store.add(f"{base}/a0/1/outputs.pb")
            store.add(f"{BASE}/raw/default/development/{name}/a0/1/file")
        yield store


@pytest.mark.parametrize("odd", ["a0/1//late", "a0/1/two\nlines"])
@pytest.mark.parametrize("resume", [lambda it: it.finish(), lambda it: it.prune(ALL)], ids=["sweep", "prune"])
async def test_an_odd_key_is_named_and_stops_no_other_run(plane, odd, resume):
    async with old_runs_in_a_bucket(plane, "r1", "r2") as store:
        store.add(uri := f"{BASE}/raw/default/development/r1/{odd}")
        done = await retention(plane, storage=store.storage).prune(ALL)
        assert len(done.failures) == 1 and repr(odd)[1:-1] in done.failures[0]
        assert await runs(plane) == set() and all("raw/default/development/r1/" in key for key in store.objects)
        assert (await retention(plane, storage=store.storage).prune(ALL, dry_run=True)).runs.count == 1
        assert (await retention(plane, storage=store.storage).prune(ALL)).failures == done.failures
        del store.objects[uri.removeprefix("s3://bucket/")]
        await resume(retention(plane, storage=store.storage))
        assert not store.objects


@pytest.mark.parametrize("odd", ["/late", "runs//late", "raw/two\nlines", "datasets/two\nlines"])
async def test_an_odd_key_outside_the_runs_keeps_none_of_their_data(plane, odd):
    async with old_runs_in_a_bucket(plane, "r1") as store:
        store.add(f"{BASE}/{odd}")
        assert (await retention(plane, storage=store.storage).prune(ALL)).failures == []
        assert list(store.objects) == [f"base/{odd}"]


async def test_nothing_is_pruned_while_outputs_that_may_refer_to_it_cannot_be_listed(plane):
    async with old_runs_in_a_bucket(plane, "r1") as store:
        store.add(f"{BASE}/runs/local/two\nlines")
        with pytest.raises(NotNow, match=r"runs/local/two\\nlines"):
            await retention(plane, storage=store.storage).prune(ALL)
        assert await runs(plane) == {"r1"} and len(store.objects) == 3


def unreadable(monkeypatch, entry, code):
    real = os.open

    def refuse(name, *args, **options):
        if name == entry:
            raise OSError(code, os.strerror(code))
        return real(name, *args, **options)

    monkeypatch.setattr(os, "open", refuse)


@pytest.mark.parametrize("code", [errno.EIO, errno.EACCES])
@pytest.mark.parametrize("entry", ["x7", "holder", "result", "inputs.pb", "pickle"])
async def test_nothing_is_pruned_while_a_folder_or_file_that_may_refer_to_it_cannot_be_read(
    plane, monkeypatch, entry, code
):
    await run(plane, "maker", raw=b"weights")
    (weights,) = await files(plane, "/raw/default/development/maker/")
    await plane.storage.put(stored := plane.storage.join("datasets", "pickle"), pickle.dumps(File(path=weights)))
    value = {"scalar": {"blob": {"uri": stored, "metadata": {"type": {"format": "PythonPickle"}}}}}
    folder = await run(plane, "holder", phase=ActionPhase.RUNNING)
    data = Inputs(literals=[{"name": "x", "value": value}]).SerializeToString()
    await plane.storage.put(f"{folder}/result/inputs.pb", data)
    with monkeypatch.context() as patch:
        unreadable(patch, entry, code)
        with pytest.raises((NotNow, StorageUnavailable), match=os.strerror(code)):
            await retention(plane).prune(ALL)
    assert await runs(plane) == {"maker", "holder"} and await plane.storage.get(weights) == b"weights"


async def test_an_unreadable_folder_outside_the_runs_stops_no_pruning(plane, monkeypatch):
    await run(plane, "old", raw=b"data")
    await plane.storage.put(plane.storage.join("lost+found", "file"), b"")
    unreadable(monkeypatch, "lost+found", errno.EACCES)
    assert (await retention(plane).prune(ALL)).runs.count == 1
