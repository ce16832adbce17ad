"""The catalog of cached outputs, and who is computing what is not there yet.

The key comes from the client (children) or the run service (root actions) and covers inputs, interface, name and
cache version. Outputs are kept under the project and domain that made them; a run says whether those of its own are
looked for, or those of the whole organisation (`GLOBAL`, which the SDK asks for unless told otherwise).
A key does not cover all that a result depends on, so it has several entries, among which a `Judge` chooses.

A key has the URIs of input data. An entry also gets a `ContentKey`, by which a call finds it if the same data was
stored again. The data is read before a launch only if an entry has files of the same names and sizes, or to reserve.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, NamedTuple, Protocol

from cachetools import LRUCache
from flyteidl2.task import run_pb2

from wingbeat.catalog.hits import WAIT_SECONDS, Chosen, Entry, Hits
from wingbeat.catalog.inventory import Inventories, expects_inventory
from wingbeat.catalog.operations import Operations
from wingbeat.database import Connection, Database
from wingbeat.database.times import from_micros
from wingbeat.engine import CatalogAnswer, TaskFacts
from wingbeat.resources import ActionId, CacheStatus, TaskAction
from wingbeat.resources.taskaction import ANNOTATION_CACHE_OVERWRITE, ANNOTATION_CACHE_SCOPE
from wingbeat.storage import Storage, StorageUnavailable

FORGOTTEN = 86400.0
"""Seconds after its end at which a reservation is removed."""
ENTRIES = 8
"""How many are kept for one key and context in a project and domain."""
_ENTRIES = (
    "SELECT output_uri, report_uri, source, updated_at, context, provenance, cache_key FROM cached_outputs "
    "WHERE {} AND (scope = ? OR substr(scope, 1, ?) = ?) AND updated_at >= ? {} ORDER BY updated_at DESC "
    f"LIMIT {4 * ENTRIES}"
)
_HAS_SHAPE = "SELECT 1 FROM cached_outputs WHERE shape_key = ? LIMIT 1"
_SAME_CONTENT = "shape_key = ? AND content_key = ?"
_REMEMBERED_LAUNCHES = 100_000
_SAME = "cache_key = ? AND scope = ?"
_HOLDER = "holder_org = ? AND holder_project = ? AND holder_domain = ? AND holder_run = ? AND holder_action = ?"


class ContentKey(NamedTuple):
    """The key of a call with the content of its input data in place of the URIs, as that data was at one time."""

    shape: str
    """The same with only the names and sizes of the files."""
    version: int
    """Within one process, it differs after any of the files is written to."""
    content: Callable[[], Awaitable[str]]
    """Reads the files. Empty if they have changed meanwhile."""


class _Launch(NamedTuple):
    """What a lookup saw of an action's input data."""

    version: int
    content: str = ""
    """Its content key, if the files were read."""


class Judge(Protocol):
    """Applies the rule for reuse to cache entries. All methods raise StorageUnavailable."""

    async def describe(self, action: TaskAction) -> tuple[bytes, str]:
        """The provenance of a success, and the digest of its context if it has read that."""

    async def context_of(self, action: TaskAction) -> str: ...

    async def content_key(self, action: TaskAction) -> ContentKey | None:
        """None if no input counts by its content."""

    async def choose(self, action: TaskAction, entries: Sequence[Entry]) -> Chosen | CatalogAnswer:
        """The first of `entries` that the action may use, or else the answer that says why none will do."""


def _home(id: ActionId) -> str:
    return f"{id.org}/{id.project}/{id.domain}"


def scope_of(action: TaskAction) -> str:
    """Where outputs for the action are looked for: an organisation, or one project and domain of it (the default)."""
    stated = action.metadata.annotations.get(ANNOTATION_CACHE_SCOPE, "")
    if stated in ("GLOBAL", "CACHE_LOOKUP_SCOPE_GLOBAL", str(run_pb2.CACHE_LOOKUP_SCOPE_GLOBAL)):
        return action.id.org
    return _home(action.id)


def _overwrites(action: TaskAction) -> bool:
    return action.metadata.annotations.get(ANNOTATION_CACHE_OVERWRITE) == "true"


def _holder(id: ActionId) -> tuple[str, ...]:
    return (id.org, id.project, id.domain, id.run, id.action)


class OutputCatalog:
    """The engine's `Catalog` in the database."""

    def __init__(
        self,
        database: Database,
        storage: Storage,
        clock: Callable[[], dt.datetime],
        judge: Judge,
        *,
        across_projects: bool = True,
        inventories: Inventories | None = None,
    ) -> None:
        """Without `across_projects`, a global lookup covers only the domains of the action's project."""
        self._across_projects = across_projects
        self._database = database
        self._hits = Hits(storage, inventories)
        self._clock = clock
        self._judge = judge
        self._writes: Operations[None] = Operations()
        self._launches: LRUCache[str, _Launch] = LRUCache(_REMEMBERED_LAUNCHES)
        """By UID. Without one, as after a restart, a result gets no content key."""

    def _micros(self, seconds: float = 0) -> int:
        return int((self._clock().timestamp() + seconds) * 1e6)

    def _scope(self, action: TaskAction) -> str:
        scope = scope_of(action)
        return f"{scope}/{action.id.project}" if scope == action.id.org and not self._across_projects else scope

    async def lookup(self, action: TaskAction, facts: TaskFacts, prefix: str) -> CatalogAnswer:
        """HIT when an entry is young enough and may be reused, and its outputs were copied below `prefix`."""
        entries = []
        if not _overwrites(action):
            entries = await self._entries(action, facts, "cache_key = ?", action.spec.cache_key)
        choose = partial(self._choose, action, facts, entries)
        return await self._hits.reuse_chosen(choose, prefix, entries[0].source if entries else "")

    async def _choose(self, action: TaskAction, facts: TaskFacts, entries: list[Entry]) -> Chosen | CatalogAnswer:
        """Among the `entries` of the action's own key, and then among those of inputs with equal content."""
        answer: Chosen | CatalogAnswer = CatalogAnswer(CacheStatus.SKIPPED if _overwrites(action) else CacheStatus.MISS)
        if entries:
            answer = await self._judge.choose(action, entries)
        if isinstance(answer, Chosen) or (key := await self._judge.content_key(action)) is None:
            return answer
        self._launches[action.metadata.uid] = _Launch(key.version)
        if not facts.serializable and not await self._database.read(lambda c: c.query(_HAS_SHAPE, (key.shape,))):
            return answer
        content = await key.content()
        self._launches[action.metadata.uid] = _Launch(key.version, content)
        if not content or _overwrites(action):
            return answer
        equal = await self._entries(action, facts, _SAME_CONTENT, key.shape, content)
        if others := [each for each in equal if each.key != action.spec.cache_key]:
            chosen = await self._judge.choose(action, others)
            if isinstance(chosen, Chosen) or not entries:
                return chosen
        return answer

    async def _entries(self, action: TaskAction, facts: TaskFacts, condition: str, *keys: str) -> list[Entry]:
        """Those that are young enough and in the action's scope, newest first."""
        scope = self._scope(action)
        oldest = self._micros(-facts.cache_max_age) if facts.cache_max_age else 0
        values = (*keys, scope, len(scope) + 1, scope + "/", oldest)
        rows = await self._database.read(lambda c: c.query(_ENTRIES.format(condition, ""), values))
        if any(row[4] for row in rows):  # There may be thousands of contexts. The newest entry explains a miss.
            in_context = (*values, await self._judge.context_of(action))
            query = _ENTRIES.format(condition, "AND context IN ('', ?)")
            rows = await self._database.read(lambda c: c.query(query, in_context)) or rows[:1]
        return [self._entry(row) for row in rows]

    def _entry(self, row: tuple[Any, ...]) -> Entry:
        output_uri, report_uri, source, updated_at, _, provenance, key = row
        expected = partial(expects_inventory, self._database, from_micros(updated_at))
        return Entry(f"{output_uri}/outputs.pb", report_uri, source, expected, provenance and bytes(provenance), key)

    async def put(self, action: TaskAction, output_uri: str) -> None:
        """Remember the outputs of a success. For a task with very many calls, that ends in the background."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(WAIT_SECONDS):
                await self._writes.run(output_uri, partial(self._put, action, output_uri))

    async def _put(self, action: TaskAction, output_uri: str) -> None:
        await self._hits.prepare(action, output_uri)
        provenance, context = await self._judge.describe(action)
        key = (action.spec.cache_key, _home(action.id))
        source = str(action.id)
        row = (*key, source, output_uri, f"{output_uri}/report.html", self._micros(), context, provenance)

        def store(connection: Connection) -> None:
            if _overwrites(action):
                connection.execute(f"DELETE FROM cached_outputs WHERE {_SAME} AND context IN ('', ?)", (*key, context))
            else:
                connection.execute(
                    f"DELETE FROM cached_outputs WHERE {_SAME} AND context = ? AND source NOT IN (SELECT source "
                    f"FROM cached_outputs WHERE {_SAME} AND context = ? ORDER BY updated_at DESC LIMIT {ENTRIES - 1})",
                    (*key, context) * 2,
                )
            connection.execute(f"DELETE FROM cached_outputs WHERE {_SAME} AND source = ?", (*key, source))
            connection.execute(
                "INSERT INTO cached_outputs (cache_key, scope, source, output_uri, report_uri, updated_at, context, "
                "provenance) VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
                row,
            )

        await self._database.write(store)
        with contextlib.suppress(StorageUnavailable):  # The entry is still found by its own key.
            await self._add_content_key(action, context)

    async def _add_content_key(self, action: TaskAction, context: str) -> None:
        """Only if the input data is as it was before the launch, so that it is what the task has read."""
        launch = self._launches.get(action.metadata.uid)
        if launch is None and not _overwrites(action):
            return
        key = await self._judge.content_key(action)
        if key is None or not (content := await key.content()):
            return
        keys, home, source = (key.shape, content), _home(action.id), str(action.id)

        def store(connection: Connection) -> None:
            if _overwrites(action):
                connection.execute(
                    f"DELETE FROM cached_outputs WHERE {_SAME_CONTENT} AND scope = ? AND context IN ('', ?) "
                    "AND source <> ?",
                    (*keys, home, context, source),
                )
            if launch is not None and launch.version == key.version:
                connection.execute(
                    f"UPDATE cached_outputs SET shape_key = ?, content_key = ? WHERE {_SAME} AND source = ?",
                    (*keys, action.spec.cache_key, home, source),
                )

        await self._database.write(store)

    async def reserve(self, action: TaskAction, seconds: float) -> ActionId | None:
        """None when the action has it now; else who has it. Calls with equal content share a reservation."""
        launch = self._launches.get(action.metadata.uid)
        key = (self._scope(action), launch.content if launch and launch.content else action.spec.cache_key)
        holder = _holder(action.id)
        now, until = self._micros(), self._micros(seconds)

        def take(connection: Connection) -> ActionId | None:
            rows = connection.query(
                "SELECT holder_org, holder_project, holder_domain, holder_run, holder_action, expires_at "
                "FROM cache_reservations WHERE scope = ? AND cache_key = ?",
                key,
            )
            if rows and rows[0][:5] != holder and rows[0][5] > now:
                return ActionId(*rows[0][:5])
            connection.execute("DELETE FROM cache_reservations WHERE scope = ? AND cache_key = ?", key)
            connection.execute(
                "INSERT INTO cache_reservations (scope, cache_key, holder_org, holder_project, holder_domain, "
                "holder_run, holder_action, attempt, expires_at) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)",
                (*key, *holder, action.attempt, until),
            )
            return None

        return await self._database.write(take)

    async def extend(self, actions: Sequence[TaskAction], seconds: float) -> list[ActionId]:
        """Those that have lost theirs are returned. What nobody freed or took over for a day is removed."""
        until, forgotten = self._micros(seconds), self._micros(-FORGOTTEN)
        held = [(self._scope(a), a.id, a.attempt) for a in actions]

        def keep(connection: Connection) -> list[ActionId]:
            connection.execute("DELETE FROM cache_reservations WHERE expires_at < ?", (forgotten,))
            return [
                id
                for scope, id, attempt in held
                if not connection.execute(
                    f"UPDATE cache_reservations SET expires_at = ? WHERE scope = ? AND {_HOLDER} AND attempt = ?",
                    (until, scope, *_holder(id), attempt),
                )
            ]

        return await self._database.write(keep)

    async def release(self, action: TaskAction) -> None:
        """Of this attempt or an earlier one; a later one keeps it."""
        params = (self._scope(action), *_holder(action.id), action.attempt)

        def free(connection: Connection) -> None:
            connection.execute(
                f"DELETE FROM cache_reservations WHERE scope = ? AND {_HOLDER} AND attempt <= ?",
                params,
            )

        await self._database.write(free)
