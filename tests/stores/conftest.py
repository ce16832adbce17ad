"""Stores to test: SQLite files, databases of a PostgreSQL server, and (for the conformance suite) a real Kubernetes API
server with the records in SQLite."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest
from tests.support.databases import migrated

from wingbeat.database import Database, open_database
from wingbeat.stores import SqlStore, Store

OpenDatabase = Callable[[], Awaitable[Database]]
OpenStore = Callable[..., Awaitable[Store]]


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "location" in metafunc.fixturenames:
        kinds: list[Any] = ["sqlite", pytest.param("postgresql", marks=pytest.mark.postgresql)]
        if metafunc.module.__name__.endswith("test_conformance"):
            kinds.append(pytest.param("kubernetes", marks=pytest.mark.kubernetes))
        metafunc.parametrize("location", kinds, indirect=True)


@pytest.fixture
def location(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """An empty database of each kind."""
    if request.param != "postgresql":
        return str(tmp_path / "wingbeat.db")
    return str(request.getfixturevalue("migrated_postgresql_url"))


@pytest.fixture
async def open_db(location: str) -> AsyncIterator[OpenDatabase]:
    """Opens the database; twice is two instances, as two servers would have."""
    async with AsyncExitStack() as stack:

        async def open() -> Database:
            db = await open_database(migrated(location), poll_seconds=0.05)
            stack.push_async_callback(db.close)
            return db

        yield open


@pytest.fixture
async def db(open_db: OpenDatabase) -> Database:
    return await open_db()


@pytest.fixture
def on_kubernetes(request: pytest.FixtureRequest) -> bool:
    parameters = getattr(request.node, "callspec", None)
    return parameters is not None and parameters.params.get("location") == "kubernetes"


@pytest.fixture
async def open_store(
    request: pytest.FixtureRequest, open_db: OpenDatabase, on_kubernetes: bool
) -> AsyncIterator[OpenStore]:
    """Opens a store on a database of its own, or on the one that is given; twice is two instances."""
    async with AsyncExitStack() as stack:

        async def open(db: Database | None = None, **options: Any) -> Store:
            db = db or await open_db()
            if not on_kubernetes:
                return SqlStore(db, **options)
            from wingbeat.kubernetes import Client, load_credentials
            from wingbeat.stores.kubernetes import KubernetesStore, RecordReceiver

            client = await stack.enter_async_context(Client(load_credentials(kubeconfig)))
            options.pop("history", None)  # how far the change log reaches back is the server's own business
            store = KubernetesStore(client, RecordReceiver(db), namespace=namespace, **options)
            stack.push_async_callback(store.close)
            return store

        if on_kubernetes:
            kubeconfig = request.getfixturevalue("kubeconfig")
            namespace = request.getfixturevalue("namespace")
        yield open


@pytest.fixture
async def store(db: Database, open_store: OpenStore) -> Store:
    return await open_store(db, bookmark_seconds=0.2)
