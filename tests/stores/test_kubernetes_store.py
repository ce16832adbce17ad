"""What only a store on a cluster has to survive: events whose receiver is away, cut connections, names that clash."""

from __future__ import annotations

import asyncio
import datetime as dt
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from tests.support.databases import migrated

from wingbeat.database import Database, Records, open_database
from wingbeat.kubernetes import Client, load_credentials
from wingbeat.resources import (
    ActionEvent,
    ActionId,
    ActionPhase,
    ActionRecord,
    OwnerReference,
    RunId,
    TaskAction,
    TaskActionSpec,
    copy,
)
from wingbeat.resources.taskaction import FINALIZER
from wingbeat.stores import AlreadyExists, Conflict, Informer, MetadataPatch, NotFound, Unavailable
from wingbeat.stores.kubernetes import KubernetesStore, RecordReceiver

pytestmark = pytest.mark.kubernetes

NOW = dt.datetime(2026, 1, 2, 3, 4, 5, tzinfo=dt.UTC)
RUN = RunId("local", "p", "d", "r1")


def action(id: ActionId) -> TaskAction:
    return TaskAction(spec=TaskActionSpec(run_name=id.run, project=id.project, domain=id.domain, action_name=id.action))


class Breakable(RecordReceiver):
    away = False

    async def take(self, events: Sequence[ActionEvent], wait_reason: str | None) -> bool:
        if self.away:
            raise Unavailable("the database is away")
        return await super().take(events, wait_reason)


@pytest.fixture
async def db(tmp_path: Path) -> AsyncIterator[Database]:
    db = await open_database(migrated(tmp_path / "records.db"))
    yield db
    await db.close()


@pytest.fixture
async def store(client: Client, db: Database, namespace: str) -> AsyncIterator[KubernetesStore]:
    store = KubernetesStore(client, RecordReceiver(db), namespace=namespace)
    yield store
    await store.close()


async def test_events_that_were_not_delivered_before_a_crash_are_delivered_after_it(
    client: Client, db: Database, namespace: str, store: KubernetesStore
) -> None:
    id = RUN.action("a0")
    receiver = Breakable(db)
    crashing = KubernetesStore(client, receiver, namespace=namespace)
    created = await crashing.create(action(id), record=ActionRecord(id=id, created_at=NOW))
    receiver.away = True
    status = copy(created).status
    status.state_json = '{"phase":"x"}'
    event = ActionEvent(id=id, attempt=1, phase=ActionPhase.RUNNING, occurred_at=NOW)
    written = await crashing.patch_status(
        id, status, resource_version=created.metadata.resource_version, events=[event]
    )
    assert written.status.state_json == '{"phase":"x"}'
    with pytest.raises(Unavailable, match="has not been recorded"):
        await crashing.delete(id)
    await crashing.close()

    assert (await Records(db).get(id)).phase is ActionPhase.QUEUED
    assert await store.redeliver() == 1
    assert (await Records(db).get(id)).phase is ActionPhase.RUNNING
    assert (await store.get(id)).status.state_json == '{"phase":"x"}'


async def test_two_identities_that_make_the_same_name_are_apart(store: KubernetesStore) -> None:
    one, two = RunId("local", "p", "d", "a-b").action("c"), RunId("local", "p", "d", "a").action("b-c")
    first, second = await store.create(action(one)), await store.create(action(two))
    assert first.metadata.name == "a-b-c" != second.metadata.name
    for id in (one, two):
        assert (await store.get(id)).id == id
        with pytest.raises(AlreadyExists):
            await store.create(action(id))
    await store.delete(one)
    with pytest.raises(AlreadyExists):
        await store.create(action(two))  # although its first name is free again
    await store.delete(two)
    with pytest.raises(NotFound):
        await store.get(two)


async def test_a_record_that_a_crash_has_prevented_comes_with_the_next_request(
    db: Database, store: KubernetesStore
) -> None:
    id = RUN.action("a0")
    await store.create(action(id))
    with pytest.raises(AlreadyExists):
        await store.create(action(id), record=ActionRecord(id=id, created_at=NOW))
    assert (await Records(db).get(id)).phase is ActionPhase.QUEUED


async def test_a_parent_that_is_watched_is_not_read_for_each_child_and_its_end_counts_at_once(
    client: Client, store: KubernetesStore
) -> None:
    parent = action(RUN.action("a0"))
    parent.metadata.finalizers = [FINALIZER]
    parent = await store.create(parent)

    def child(name: str) -> TaskAction:
        it = action(RUN.action(name))
        it.spec.parent_action_name = "a0"
        it.metadata.owner_references = [OwnerReference(name=parent.metadata.name, uid=parent.metadata.uid)]
        return it

    async def reads(*names: str) -> int:
        before = client.requests["GET"]
        for name in names:
            await store.create(child(name))
        return client.requests["GET"] - before

    assert await reads("b1", "b2") == 4, "each time the parent, and what has the child's other name"
    informer = Informer(store)
    following = asyncio.create_task(informer.run())
    await informer.synced.wait()
    while not store.watchers:
        await asyncio.sleep(0)
    assert await reads("c1", "c2") == 2
    await store.delete(parent.id)
    with pytest.raises(Conflict):
        await store.create(child("d1"))
    following.cancel()


class Cable:
    """Between a client and the server; can be cut."""

    def __init__(self, target: str) -> None:
        self._target = urlsplit(target)
        self._server: asyncio.Server | None = None
        self._writers: set[asyncio.StreamWriter] = set()
        self.address = ""

    async def __aenter__(self) -> Cable:
        self._server = await asyncio.start_server(self._connected, "127.0.0.1", 0)
        self.address = f"https://127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_: object) -> None:
        assert self._server is not None
        self._server.close()
        self.cut()

    def cut(self) -> None:
        for writer in self._writers:
            writer.transport.abort()
        self._writers.clear()

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        there, back = await asyncio.open_connection(self._target.hostname, self._target.port)
        self._writers |= {writer, back}
        await asyncio.gather(_pump(reader, back), _pump(there, writer), return_exceptions=True)


async def _pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(65536):
        writer.write(data)
        await writer.drain()
    writer.close()


async def test_a_cache_misses_nothing_when_its_connections_are_cut(
    kubeconfig: Path, store: KubernetesStore, db: Database, namespace: str
) -> None:
    async with AsyncExitStack() as stack:
        credentials = load_credentials(kubeconfig)
        cable = await stack.enter_async_context(Cable(credentials.server))
        credentials.server = cable.address
        client = await stack.enter_async_context(Client(credentials))
        behind = KubernetesStore(client, RecordReceiver(db), namespace=namespace)
        informer = Informer(behind, longest_wait_seconds=0.1)
        following = asyncio.create_task(informer.run())
        stack.callback(following.cancel)
        await informer.synced.wait()
        ids = [RUN.action(f"n{n}") for n in range(20)]
        for number, id in enumerate(ids):
            await store.create(action(id))
            if number % 5 == 0:
                cable.cut()
            await store.patch(id, MetadataPatch(labels={"last": "yes"}))
            if number % 3 == 0:
                await store.delete(id)
        left = {id for number, id in enumerate(ids) if number % 3}
        async with asyncio.timeout(60):
            while {a.id for a in informer.items() if a.metadata.labels.get("last") == "yes"} != left:
                await asyncio.sleep(0.05)


async def test_a_record_that_a_late_retry_creates_gets_the_result(client, db, namespace, store):
    id = RUN.action("a0")
    leader = KubernetesStore(client, RecordReceiver(db), namespace=namespace)
    created = await leader.create(action(id))
    event = ActionEvent(id=id, attempt=1, phase=ActionPhase.SUCCEEDED, occurred_at=NOW)
    status = copy(created).status
    status.state_json = '{"phase":"x"}'
    await leader.patch_status(id, status, resource_version=created.metadata.resource_version, events=[event])
    await leader.close()
    with pytest.raises(AlreadyExists):
        await store.create(action(id), record=ActionRecord(id=id, created_at=NOW))
    assert (await Records(db).get(id)).phase is ActionPhase.SUCCEEDED
