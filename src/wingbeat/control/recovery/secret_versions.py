"""Whether a secret has another value than it had during an earlier run."""

from __future__ import annotations

import asyncio
import hashlib
import hmac
from collections.abc import Awaitable, Callable, Mapping
from functools import lru_cache, partial

import msgspec
from cachetools import TTLCache
from flyteidl2.core.tasks_pb2 import TaskTemplate
from flyteidl2.task.task_definition_pb2 import TaskSpec

from wingbeat.control.recovery.cluster_objects import KINDS, described, objects_of
from wingbeat.control.rpc.errors import Busy, NotNow
from wingbeat.control.tenancy.secrets import ScopedValue
from wingbeat.database import Connection, Database
from wingbeat.database.run_facts import Fact, RunFacts, add_fact
from wingbeat.resources import RunId

ReadSecret = Callable[[RunId, str, str], Awaitable[ScopedValue | None]]
"""What a task of the run would get now for a group and key. None if it is missing. Raises NotNow."""

REREAD_SECONDS = 2.0
"""A fan-out asks for each call, and on a cluster each read goes to the API server."""
READ_TIMEOUT = 3.0
UNREADABLE = "unreadable"
"""In place of a digest. As the scope from a `ReadSecret`, it says that waiting would not help."""
_REMEMBERED = 1024


class SecretUse(msgspec.Struct, frozen=True, array_like=True):
    """A secret that a task of `run` declared, with the digests and the scopes that it had during that run."""

    run: RunId
    group: str
    key: str
    digests: tuple[str, ...]
    scopes: tuple[str, ...]


class SecretVersions:
    """Records a digest and the scope of each secret that a run's tasks declare, and computes them again later.

    The digests are keyed by the server's secret key, so the database alone does not allow guessing a value. Values are
    compared, not times: a secret that was created again with the same value has not changed."""

    def __init__(
        self,
        db: Database,
        read: ReadSecret,
        key: bytes,
        variables: Mapping[str, str] | None = None,
        *,
        on_cluster: bool = False,
    ) -> None:
        """`variables` are those that the server gives to every task. They often hold passwords too. With `on_cluster`,
        `read` also knows the kinds of `cluster_objects`, which then count too."""
        self._on_cluster = on_cluster
        self.variables = {
            ascii(name)[1:-1]: hmac.new(key, ascii((name, value)).encode(), "sha256").hexdigest()
            for name, value in (variables or {}).items()
        }
        self._db = db
        self._read = read
        self._key = key
        self._recorded: TTLCache[tuple[RunId, str, str], None] = TTLCache(_REMEMBERED, REREAD_SECONDS)
        self._recent: TTLCache[tuple[RunId, SecretUse], tuple[str, str]] = TTLCache(_REMEMBERED, REREAD_SECONDS)

    async def record(self, run: RunId, spec: bytes) -> None:
        """For a task of the stored `run` that is about to start."""
        if self.variables and (run, "", "") not in self._recorded:
            await self._db.write(partial(self._record_variables, run=run))
            self._recorded[run, "", ""] = None
        for group, key in _sources_in(spec, self._on_cluster):
            if (run, group, key) not in self._recorded:
                await self._record(run, group, key)
                self._recorded[run, group, key] = None

    async def current(self, run: RunId, use: SecretUse) -> tuple[str, str]:
        """The digest and the scope of what a task of `run` gets, to compare with those of `use`. Raises Busy."""
        if (found := self._recent.get((run, use))) is None:
            found = self._recent[run, use] = await self._version(run, use.run, use.group, use.key)
        return found

    async def of_worker(self, run: RunId, template: TaskTemplate) -> str:
        """A digest that is equal for all runs of a project and domain while the task's secrets keep their values.
        Empty if it has none."""
        if not (secrets := _sources(template, self._on_cluster)):
            return ""
        salt = msgspec.structs.replace(run, run="")
        try:
            versions = [await self.current(run, SecretUse(salt, group, key, (), ())) for group, key in secrets]
        except Busy:
            return f"{UNREADABLE} {run.run}"
        return hashlib.sha256(ascii(versions).encode()).hexdigest()[:16]

    def _record_variables(self, c: Connection, run: RunId) -> None:
        for name, digest in self.variables.items():
            add_fact(c, run, Fact.SERVER_VARIABLE, name, digest)

    async def _record(self, run: RunId, group: str, key: str) -> None:
        try:
            digest, scope = await self._version(run, run, group, key)
        except Busy:  # It must not keep a task from being created.
            digest = scope = UNREADABLE

        def job(c: Connection) -> None:
            add_fact(c, run, Fact.SECRET, _name(group, key), digest)
            add_fact(c, run, Fact.SECRET_SCOPE, _name(group, key), scope)

        await self._db.write(job)

    async def _version(self, run: RunId, salt: RunId, group: str, key: str) -> tuple[str, str]:
        try:
            async with asyncio.timeout(READ_TIMEOUT):
                found = await self._read(run, group, key)
        except (NotNow, TimeoutError):
            raise Busy(f"{described(group, key[:100])} cannot be read now; wait for the retry") from None
        if found is None:
            return "", ""
        if found.scope == UNREADABLE:
            return UNREADABLE, UNREADABLE

        def digest(data: bytes) -> str:
            return hmac.new(self._key, f"{salt}\0{group}\0{key}\0".encode() + data, "sha256").hexdigest()

        return digest(found.value), digest(found.scope.encode()) if group in KINDS else found.scope


def secret_uses(run: RunId, spec: bytes, facts: RunFacts) -> list[SecretUse]:
    """Those of a task with this TaskSpec in `run`, whose facts are given. Only a cluster records objects."""

    def recorded(kind: Fact, group: str, key: str) -> tuple[str, ...]:
        values = set(facts.get((kind, _name(group, key)), ()))
        if group in KINDS and len(values) > 1:  # Most tasks read the same, so one outage would cost the whole run.
            values.discard(UNREADABLE)
        return tuple(sorted(values))

    return [
        SecretUse(run, *secret, recorded(Fact.SECRET, *secret), recorded(Fact.SECRET_SCOPE, *secret))
        for secret in _sources_in(spec, True)
        if secret[0] not in KINDS or recorded(Fact.SECRET, *secret)
    ]


@lru_cache(maxsize=64)
def _sources_in(spec: bytes, with_objects: bool) -> tuple[tuple[str, str], ...]:
    return _sources(TaskSpec.FromString(spec).task_template, with_objects)


def _sources(template: TaskTemplate, with_objects: bool) -> tuple[tuple[str, str], ...]:
    """The group and key of each secret that a task declares."""
    declared = [(each.group, each.key) for each in template.security_context.secrets]
    return (*declared, *(objects_of(template) if with_objects else ()))


def _name(group: str, key: str) -> str:
    """Short and printable enough for a primary key, whatever a task declares."""
    return ascii(f"{group}/{key}")[:1000]
