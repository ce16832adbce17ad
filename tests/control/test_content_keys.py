"""Cache entries that are found by the content of their input data. The test plays the engine, with the real catalog."""

# ruff: noqa: F811
import os
import uuid

import pytest
from flyteidl2.core.types_pb2 import LiteralType
from flyteidl2.task.common_pb2 import Inputs
from flyteidl2.workflow.run_definition_pb2 import TaskAction
from tests.control.test_recovery import OUTPUTS
from tests.control.test_recovery_code import code  # noqa: F401

from wingbeat.catalog import OutputCatalog
from wingbeat.control.data.cachekeys import root_cache_key
from wingbeat.control.recovery.input_digests import InputDigests
from wingbeat.control.rpc.clock import now
from wingbeat.engine import TaskFacts
from wingbeat.resources import CacheStatus
from wingbeat.resources.taskaction import ANNOTATION_CACHE_OVERWRITE


@pytest.fixture
def stored(plane):
    async def store(content=b"1,2", name="a.csv", project="default"):
        uri = plane.storage.join("raw", project, "development/first/a0/1", uuid.uuid4().hex, name)
        await plane.storage.put(uri, content)
        return uri

    return store


@pytest.fixture
async def call(plane, make, code):
    """Calls a cached task in a new run. Returns the run whose result was used, or None."""
    catalog = OutputCatalog(plane.db, plane.storage, now, plane.recovery().cache_entries)
    spec = await code()
    template = spec.task_template
    template.interface.inputs.CopyFrom(make.variables(data=LiteralType(blob={}), log=LiteralType(blob={})))
    template.metadata.discoverable, template.metadata.discovery_version = True, "0" * 64
    template.metadata.cache_ignore_input_vars.append("log")

    async def cached_call(run, uri, *, log="", hash="", key="", overwrite=False, meanwhile=None):
        values = {"data": {"scalar": {"blob": {"uri": uri}}, "hash": hash}, "log": {"scalar": {"blob": {"uri": log}}}}
        inputs = Inputs(literals=[{"name": name, "value": value} for name, value in values.items()])
        await plane.create(run)
        await plane.storage.put(plane.child_request(run, "child").action.input_uri, inputs.SerializeToString())
        task = TaskAction(spec=spec, cache_key={"value": key or root_cache_key(template, inputs)})
        await plane.enqueue(run, "child", task=task)
        action, prefix = await plane.store.get(plane.id(run, "child")), plane.storage.join("runs", run, "child")
        if overwrite:
            action.metadata.annotations[ANNOTATION_CACHE_OVERWRITE] = "true"
        answer = await catalog.lookup(action, TaskFacts(discoverable=True), prefix)
        if answer.status is CacheStatus.HIT:
            return answer.source.split("/")[2]
        if meanwhile:
            await meanwhile()
        await plane.storage.put(f"{prefix}/outputs.pb", OUTPUTS)
        await catalog.put(action, prefix)
        await plane.succeeds(run, "child", output_uri=prefix, cache_status=CacheStatus.POPULATED, occurred_at=now())
        return None

    return cached_call


async def overwrite(plane, uri, content):
    await plane.storage.put(uri, content)
    os.utime(uri, (0, 0))


async def test_a_file_counts_by_its_name_and_content(call, stored):
    await call("first", await stored())
    assert await call("equal", await stored()) == "first"
    assert await call("other-content", await stored(b"2,1")) is None
    assert await call("other-name", await stored(name="b.csv")) is None
    assert await call("other-folder", await stored(name="cats/a.csv")) is None


async def test_an_ignored_input_does_not_count(call, stored):
    await call("first", await stored(), log=await stored(b"one"))
    assert await call("second", await stored(), log=await stored(b"other")) == "first"


async def test_a_hash_or_a_clients_own_key_decides_instead_of_the_content(call, stored):
    await call("plain", await stored())
    assert await call("hashed", await stored(), hash="v1") is None
    assert await call("other-hash", await stored(), hash="v2") is None
    assert await call("same-hash", await stored(b"other"), hash="v1") == "hashed"
    assert await call("own-key", await stored(), key="own") is None


async def test_a_result_is_not_found_by_data_that_changed_while_its_task_ran(plane, call, stored):
    uri = await stored()
    await call("first", uri, meanwhile=lambda: overwrite(plane, uri, b"2,1"))
    assert await call("as-before", await stored()) is None
    assert await call("as-after", await stored(b"2,1")) is None


async def test_a_file_is_read_again_after_it_was_written_to(plane, call, stored):
    await call("first", await stored())
    uri = await stored()
    assert await call("equal", uri) == "first"
    await overwrite(plane, uri, b"2,1")
    assert await call("changed", uri) is None


async def test_overwriting_replaces_the_entries_of_equal_content(call, stored):
    await call("first", uri := await stored())
    await call("second", await stored(), overwrite=True)
    assert await call("third", uri) == "second"


async def test_a_confined_task_cannot_compare_the_files_of_another_project(plane, call, stored):
    plane.storage.isolated_domains = ("development",)
    await call("first", await stored())
    assert await call("own", await stored()) == "first"
    assert await call("guess", await stored(project="other")) is None


async def test_an_entry_of_an_earlier_release_hits_by_its_uri(plane, call, stored):
    await call("first", uri := await stored())
    released = "UPDATE cached_outputs SET provenance = NULL, context = '', shape_key = NULL, content_key = NULL"
    await plane.db.write(lambda c: c.execute(released))
    assert await call("second", uri) == "first"


async def test_no_file_is_read_before_a_launch_without_a_candidate_or_for_a_hit_by_uri(call, stored, monkeypatch):
    reads, read = [], InputDigests._hash
    monkeypatch.setattr(InputDigests, "_hash", lambda self, uri, names: reads.append(uri) or read(self, uri, names))

    async def none_was_read():
        assert reads == []

    await call("first", uri := await stored(), meanwhile=none_was_read)
    assert await call("second", uri) == "first"
    assert reads == [uri]


async def test_a_folder_of_too_many_files_counts_by_its_uri(plane, call, stored, monkeypatch):
    monkeypatch.setattr("wingbeat.control.recovery.content_keys.MAX_FILES", 1)
    first, second = [(await stored()).removesuffix("/a.csv") for _ in range(2)]
    for folder in (first, second):
        await plane.storage.put(f"{folder}/b.csv", b"3")
    await call("first", first)
    assert await call("equal", second) is None
    assert await call("same", first) == "first"
