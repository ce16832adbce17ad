"""Which answers of a bucket are waited out, through the real client."""

import pytest
from tests.storage.refusing_bucket import BASE, refusing_bucket

from wingbeat.storage import ObjectMissing, StorageUnavailable
from wingbeat.storage.protocol import is_outage
from wingbeat.storage.transfer import reading

FILE = f"{BASE}/raw/d/file"


@pytest.fixture
def store():
    with refusing_bucket() as server:
        server.add(FILE, b"12345")
        yield server


async def read_in_pieces(storage):
    with reading(storage, FILE) as (_, pieces):
        return b"".join(pieces(0, -1))


REQUESTS = {
    "get": lambda storage: storage.get(FILE),
    "range": lambda storage: storage.get_range(FILE, 1, 1),
    "put": lambda storage: storage.put(FILE, b""),
    "list": lambda storage: storage.list(BASE),
    "any": lambda storage: storage.has_objects(f"{BASE}/raw"),
    "all": lambda storage: storage.stored(),
    "pieces": read_in_pieces,
}


@pytest.mark.parametrize("name", REQUESTS)
@pytest.mark.parametrize(
    ("status", "code", "passes"),
    [
        (400, "ExpiredToken", False),
        (401, "InvalidAuthenticationInfo", False),
        (403, "InvalidObjectState", False),
        (409, "BlobArchived", False),
        (501, "NotImplemented", False),
        (400, "Throttling", True),
        (400, "IDPCommunicationError", True),
        (400, "RequestTimeout", True),
        (408, "RequestTimeout", True),
        (429, "TooManyRequests", True),
        (500, "InternalError", True),
        (503, "SlowDown", True),
    ],
)
async def test_only_an_answer_that_passes_by_itself_is_an_outage(store, name, status, code, passes):
    store.refuse("", status, code, methods=("GET", "PUT"))
    with pytest.raises(StorageUnavailable, match=code) as raised:
        await REQUESTS[name](store.storage)
    assert is_outage(raised.value) is passes
    assert raised.value.answer == f"{status} {code}"


async def test_a_bucket_in_another_region_is_no_outage(store):
    store.refuse(FILE, 301, "PermanentRedirect")
    with pytest.raises(StorageUnavailable, match="region") as raised:
        await store.storage.get(FILE)
    assert not is_outage(raised.value)


async def test_a_closed_port_is_an_outage():
    with refusing_bucket() as store:
        pass
    with pytest.raises(StorageUnavailable) as raised:
        await store.storage.get(FILE)
    assert (is_outage(raised.value), raised.value.answer) == (True, "connection refused")


async def test_a_range_ends_with_its_object(store):
    assert [await store.storage.get_range(FILE, start, 9) for start in (3, 5, 6)] == [b"45", b"", b""]
    with pytest.raises(ObjectMissing):
        await store.storage.get_range(f"{FILE}2", 0, 1)


@pytest.mark.parametrize("odd", ["raw/d//late", "raw/d/./late", "raw//late", "/late"])
async def test_an_odd_key_hides_no_other_object(store, odd):
    others = {FILE, f"{BASE}/raw/d/sub/file", f"{BASE}/00/runs/file", f"{BASE}/wingbeat.txt"}
    for uri in (*others, f"{BASE}/{odd}"):
        store.add(uri)
    skipped = []
    assert set(await store.storage.stored(skipped)) == others
    assert [(odd in each.problem, each.hidden) for each in skipped] == [(True, False)]


async def test_a_control_character_hides_only_its_folder(store):
    store.add(f"{BASE}/raw/e/a\nb")
    skipped = []
    assert set(await store.storage.stored(skipped)) == {FILE}
    assert [(each.uri, each.hidden) for each in skipped] == [(f"{BASE}/raw/e", True)]
    assert r"raw/e/a\nb" in skipped[0].problem
