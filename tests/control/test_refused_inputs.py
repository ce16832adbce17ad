"""A recovery compares inputs that a bucket refuses to show without waiting, and without taking them for unchanged."""

import pytest
from flyteidl2.task.common_pb2 import Inputs
from tests.storage.refusing_bucket import ARCHIVED, BASE, refusing_bucket

from wingbeat.catalog.versions import UNKNOWN, FileVersions
from wingbeat.control.recovery.input_digests import InputDigests

RAW_DATA = f"{BASE}/raw/default/development/first/a0/1"


@pytest.fixture
def store():
    with refusing_bucket() as server:
        yield server


def inputs_with(uri):
    return Inputs(literals=[{"name": "data", "value": {"scalar": {"blob": {"uri": uri}}}}])


async def test_a_folder_that_cannot_be_listed_counts_as_changed(store):
    store.add(f"{RAW_DATA}/{'0' * 32}/day/file")
    digests, inputs = InputDigests(store.storage), inputs_with(folder := f"{RAW_DATA}/{'0' * 32}/day")
    versions = FileVersions(store.storage)
    assert await versions.of("default", [folder], "before") != UNKNOWN
    before = await digests.shape(inputs, "default")
    store.add(f"{RAW_DATA}/{'0' * 32}/day//late")
    assert await versions.of("default", [folder], "after") == UNKNOWN
    assert await digests.shape(inputs, "default") != before


async def test_an_archived_file_equals_no_other(store):
    old, new = f"{RAW_DATA}/{'1' * 32}/file", f"{RAW_DATA}/{'2' * 32}/file"
    for uri in (old, new):
        store.add(uri)
    digests = InputDigests(store.storage)
    assert await digests.content(inputs_with(old), "default") == await digests.content(inputs_with(new), "default")
    store.refuse(old, *ARCHIVED)
    digests = InputDigests(store.storage)
    assert await digests.content(inputs_with(old), "default") != await digests.content(inputs_with(new), "default")
