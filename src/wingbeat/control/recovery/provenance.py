"""What an earlier result depended on, as the stored records of its action and of those below it tell."""

from __future__ import annotations

import asyncio
import datetime as dt
import zlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import lru_cache, partial

import msgspec
from cachetools import LRUCache
from flyteidl2.task.task_definition_pb2 import TaskSpec, TraceSpec
from msgspec.structs import astuple, replace

from wingbeat.catalog.locations import in_literals, may_name_data
from wingbeat.catalog.operations import Operations
from wingbeat.catalog.versions import FileVersions
from wingbeat.concurrency.pacing import paced
from wingbeat.control.data.code import Code, code_of
from wingbeat.control.data.specs import Specs
from wingbeat.control.recovery.input_digests import InputDigests, context_digest
from wingbeat.control.recovery.next_specs import is_deployed_separately
from wingbeat.control.recovery.observations import Observations
from wingbeat.control.recovery.options import names_of, plan_of
from wingbeat.control.recovery.secret_versions import SecretUse, secret_uses
from wingbeat.control.rpc import wire
from wingbeat.database import Connection, Records, get_record, list_attempts, rows
from wingbeat.database.run_facts import Fact, RunFacts, all_facts
from wingbeat.resources import ROOT_ACTION, ActionId, ActionRecord, ActionType, CacheStatus, RunId, TaskId
from wingbeat.resources.dependencies import DEPENDENCIES_FILE, Read, parse_dependencies
from wingbeat.resources.event_data import CacheHit, IncompleteOutputs
from wingbeat.resources.observation import Observation, combined
from wingbeat.resources.records import Rerun
from wingbeat.storage import Storage

MAX_DEPTH = 100
"""Of runs that started runs, and of results that contain reused results."""
BATCH = 256
_REMEMBERED = 4096
_PARALLEL_READS = 16
_IN_RUN = "org = ? AND project = ? AND domain = ? AND run = ?"
_BELOW = (
    f"WITH RECURSIVE below (action) AS (SELECT name FROM actions WHERE {_IN_RUN} AND parent = ? UNION "
    f"SELECT name FROM actions JOIN below ON parent = action WHERE {_IN_RUN}) "
    f"SELECT {rows.COLUMNS} FROM below JOIN actions ON name = action WHERE {_IN_RUN}"
)


class ImageUse(msgspec.Struct, frozen=True, order=True, array_like=True):
    """A task ran in this image."""

    environment: str
    image: str
    is_python: bool
    record: bytes
    """Its `Dependencies`, or empty."""

    def moved(self, old: Code, new: Code) -> ImageUse:
        """The use by the same task, if it or its caller has the code `new` instead of `old`."""
        if self.image == old.images.get(self.environment):
            return replace(self, image=str(new.images.get(self.environment, new.image)))
        return replace(self, image=new.image) if self.image == old.image else self


class InputFiles(msgspec.Struct, frozen=True, order=True, array_like=True):
    """The inputs of one call that are at fixed paths, and their version at the time."""

    uris: tuple[str, ...]
    version: str


class DeployedCall(msgspec.Struct, frozen=True, array_like=True):
    """A task that was called with its own code, by a caller that began at `since`."""

    task: TaskId
    spec: bytes
    since: dt.datetime


class Provenance(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a result depended on. It needs no record of its run, so a cache entry stores it; the fields are a stored
    format. `spec`, `variables`, `caps`, `context` and `inputs` are those of its own call. The others cover the calls
    below it too."""

    run: RunId
    spec: bytes = b""
    variables: dict[str, str] = {}
    """Those of its run."""
    server_variables: dict[str, str] = {}
    """Digests of those that the server gave to every task."""
    caps: str = ""
    context: str = ""
    """A digest, if `reads` has the context."""
    inputs: str = ""
    """For the cache: a digest of what the key does not cover."""
    missing: str = ""
    """Names a fact that is not stored."""
    reads: frozenset[Read] = frozenset()
    images: tuple[ImageUse, ...] = ()
    secrets: tuple[SecretUse, ...] = ()
    files: tuple[InputFiles, ...] = ()
    deployed: tuple[DeployedCall, ...] = ()
    names: frozenset[str] = frozenset()
    """Of the calls below it, in every spelling."""
    kept_calls: tuple[tuple[str, Rerun], ...] = ()
    """The calls below it that were reused only by request."""
    failed_call: str = ""
    has_answer: bool = False
    has_cache_hit: bool = False
    debugged: str = ""
    """The name of a task in whose process a debugger has run a command."""
    observed: Observation | None = None
    """None unless all of its tasks have a complete record."""
    asked_to_observe: bool = False
    """Whether its run did."""

    @property
    def lacks_record(self) -> bool:
        """Whether a Python task did not record what it used."""
        return any(each.is_python and not each.record for each in self.images)

    def as_used_by(self, spec: bytes) -> Provenance:
        """With the images of the task that has reused the result. The rule has found them equivalent."""
        old, new = code_of(self.spec), code_of(spec)
        return replace(self, images=tuple(each.moved(old, new) for each in self.images))

    def encode(self) -> bytes:
        return zlib.compress(msgspec.msgpack.encode(self))


@lru_cache(maxsize=256)
def decode_provenance(data: bytes) -> Provenance:
    return msgspec.msgpack.decode(zlib.decompress(data), type=Provenance)


@dataclass
class _Union:
    """Collects the facts of several calls, without repetitions."""

    missing: str = ""
    reads: set[Read] = field(default_factory=set)
    images: set[ImageUse] = field(default_factory=set)
    secrets: dict[SecretUse, None] = field(default_factory=dict)
    files: set[InputFiles] = field(default_factory=set)
    deployed: dict[TaskId, DeployedCall] = field(default_factory=dict)
    names: set[str] = field(default_factory=set)
    kept_calls: set[tuple[str, Rerun]] = field(default_factory=set)
    failed_call: str = ""
    has_answer: bool = False
    has_cache_hit: bool = False
    debugged: str = ""
    observations: list[Observation | None] = field(default_factory=list)

    def add(self, other: Provenance) -> None:
        self.observations.append(other.observed)
        self.missing = self.missing or other.missing
        self.reads |= other.reads
        self.images.update(other.images)
        self.secrets.update(dict.fromkeys(other.secrets))
        self.files.update(other.files)
        self.deployed.update((each.task, each) for each in other.deployed)
        self.names |= other.names
        self.kept_calls.update(other.kept_calls)
        self.failed_call = self.failed_call or other.failed_call
        self.has_answer |= other.has_answer
        self.has_cache_hit |= other.has_cache_hit
        self.debugged = self.debugged or other.debugged

    def of(self, own: Provenance) -> Provenance:
        observations = [each for each in self.observations if each is not None]
        return replace(
            own,
            missing=self.missing,
            reads=frozenset(self.reads),
            images=tuple(sorted(self.images)),
            secrets=tuple(self.secrets),
            files=tuple(sorted(self.files)),
            deployed=tuple(self.deployed.values()),
            names=frozenset(self.names),
            kept_calls=tuple(sorted(self.kept_calls)),
            failed_call=self.failed_call,
            has_answer=self.has_answer,
            has_cache_hit=self.has_cache_hit,
            debugged=self.debugged,
            observed=combined(observations) if len(observations) == len(self.observations) > 0 else None,
        )


@dataclass
class _Tree:
    """What the database has about an action: its run's root and facts, and the actions below it."""

    root: ActionRecord | None
    facts: RunFacts
    below: list[ActionRecord]


class Provenances:
    """Reads provenances. Each is that of the action which computed the result, however many recoveries lie between.

    It remembers those of ended actions, which do not change. All methods raise StorageUnavailable."""

    def __init__(self, records: Records, storage: Storage, versions: FileVersions, namespace: str) -> None:
        """`namespace` is that of the TaskActions, which is part of where their outputs go."""
        self._records = records
        self._versions = versions
        self.observations = Observations(storage, namespace)
        self._specs = Specs(records)
        self._digests = InputDigests(storage)
        self._known: LRUCache[str, Provenance] = LRUCache(_REMEMBERED)
        self._reading: Operations[Provenance] = Operations()

    async def of_task(self, task: ActionRecord) -> Provenance:
        """Of its result, with all that it has called."""
        key = _key(task)
        found = self._known.get(key) or await self._reading.run(key, partial(self._of_result, task, 0))
        if task.phase.terminal:
            self._known[key] = found
        return found

    async def load(self, results: Sequence[tuple[ActionRecord, ActionRecord]]) -> None:
        """Read those of up to BATCH successful tasks together, for `of_task`. Each task comes with its origin."""
        unknown = [origin for _, origin in results if _key(origin) not in self._known]
        trees = await self._records.database.read(lambda c: _trees_of(c, unknown)) if unknown else []
        pending = zip(unknown, trees, strict=True)

        async def read() -> None:
            for origin, tree in pending:
                self._known[_key(origin)] = await self._of_tree(origin, tree, 0)

        await asyncio.gather(*(read() for _ in unknown[:_PARALLEL_READS]))
        for task, origin in results:
            if found := self._known.get(_key(origin)):
                self._known[_key(task)] = found

    async def of_process(self, task: ActionRecord, trace: ActionRecord | None = None) -> Provenance:
        """Of the state of a task's process, or of a `trace` that ran in it. The task need not have succeeded.

        What the task itself read of its run's identity does not count, because many tasks only log it."""
        tree = await self._records.database.read(lambda c: _tree_of(c, task.id, with_calls=False))
        union = _Union()
        await self._add_own(union, task, tree)
        union.reads &= {Read.CONTEXT}
        union.observations = [each and each.with_unchecked_writes() for each in union.observations]
        if trace is not None:
            for use in union.images:
                union.reads |= used.trace_reads if (used := parse_dependencies(use.record)) else set()
            await self._add_files(union, trace)
            # A request does not name the trace that sends it, so the runs that were started meanwhile count.
            meanwhile = replace(task, created_at=trace.created_at, ended_at=trace.updated_at)
            await self._add_started(union, meanwhile, set(), _started(tree, task.id.action) | _started(tree, ""), 0)
        return await self._finish(union, task, tree, trace or task)

    async def of_entry(self, org: str, source: str, stored: bytes | None, depth: int = 0) -> Provenance:
        """Of a cache entry. `source` is PROJECT/DOMAIN/RUN/ACTION."""
        if stored:
            return decode_provenance(stored)
        id = ActionId(org, *source.split("/", 3))
        record = await self._get(id)
        if record is None or record.cache_status != CacheStatus.POPULATED:
            return _unrecorded(id.run_id)
        return await self._of_result(record, depth) if depth else await self.of_task(record)

    async def _of_result(self, task: ActionRecord, depth: int) -> Provenance:
        origin = await self._get(origin_of(task)) if task.recovered_from else task
        if origin is None or depth > MAX_DEPTH:
            return _unrecorded(origin_of(task).run_id)
        tree = await self._records.database.read(lambda c: _tree_of(c, origin.id, with_calls=True))
        return await self._of_tree(origin, tree, depth)

    async def _of_tree(self, origin: ActionRecord, tree: _Tree, depth: int) -> Provenance:
        union = _Union()
        await self._add_task(union, origin, tree, depth)
        callers = {each.id.action: each for each in (origin, *tree.below)}
        pending = iter(tree.below)

        async def add_calls() -> None:
            async for call in paced(pending):
                await self._add_call(union, call, callers[call.parent], tree, depth)

        await asyncio.gather(*(add_calls() for _ in tree.below[:_PARALLEL_READS]))
        return await self._finish(union, origin, tree, origin)

    async def _finish(self, union: _Union, task: ActionRecord, tree: _Tree, call: ActionRecord) -> Provenance:
        spec = await self._specs.of(task)
        if tree.root is None or not spec:
            return replace(_unrecorded(task.id.run_id), debugged=union.debugged)
        plan = plan_of(tree.root.run_spec)
        given = {name: ",".join(each) for (kind, name), each in tree.facts.items() if kind == Fact.SERVER_VARIABLE}
        own = Provenance(
            run=task.id.run_id, spec=spec, variables=plan.variables, server_variables=given, caps=plan.caps
        )
        own = replace(own, asked_to_observe=plan.observes)
        if Read.CONTEXT in union.reads:
            if (inputs := await self._digests.read(call.input_uri)) is None:
                return replace(_lacks_inputs(call), debugged=union.debugged)
            own = replace(own, context=context_digest(inputs))
        return union.of(own)

    async def _add_call(self, union: _Union, call: ActionRecord, caller: ActionRecord, tree: _Tree, depth: int) -> None:
        union.names |= names_of(call)
        if call.rerun >= Rerun.KEPT_AFTER:
            union.kept_calls.add((call.name, call.rerun))
        if call.phase not in wire.SUCCESS_PHASES:
            union.failed_call = union.failed_call or call.name
        if call.action_type == ActionType.CONDITION:
            union.has_answer = True
        elif call.action_type == ActionType.TRACE:
            await self._add_trace(union, call, caller)
        else:
            spec = await self._specs.of(call)
            if call.task and is_deployed_separately(spec, await self._specs.of(caller)):
                union.deployed.setdefault(call.task, DeployedCall(call.task, spec, caller.created_at))
            if call.recovered_from:
                union.add((await self._of_result(call, depth + 1)).as_used_by(spec))
            else:
                await self._add_task(union, call, tree, depth)

    async def _add_trace(self, union: _Union, trace: ActionRecord, caller: ActionRecord) -> None:
        """One that was reused has run in the process of another task."""
        if not trace.recovered_from:
            await self._add_files(union, trace)
        elif (origin := await self._get(origin_of(trace))) and (task := await self._get(parent_of(origin))):
            union.add((await self.of_process(task, origin)).as_used_by(await self._specs.of(caller)))
        else:
            union.add(_unrecorded(origin_of(trace).run_id))

    async def _add_task(self, union: _Union, task: ActionRecord, tree: _Tree, depth: int) -> None:
        if task.cache_status == CacheStatus.HIT:
            await self._add_hit(union, task, tree, depth)
        else:
            await self._add_own(union, task, tree)
            await self._add_started(union, task, _started(tree, task.id.action), _started(tree, ""), depth)

    async def _add_own(self, union: _Union, task: ActionRecord, tree: _Tree) -> None:
        if (Fact.DEBUGGED, task.id.action) in tree.facts:
            union.debugged = union.debugged or task.name
        spec = await self._specs.of(task)
        code = code_of(spec)
        record = await self.observations.read(task, DEPENDENCIES_FILE) if code.is_python else b""
        if used := parse_dependencies(record):
            union.reads |= used.reads
        elif code.is_python:
            record = b""
            if task.phase.terminal and task.phase not in wire.SUCCESS_PHASES and task.started_at is None:
                return
            union.reads.add(Read.CONTEXT)
            if await self._records.database.read(lambda c: _may_be_incomplete(c, task.id)):
                union.missing = f"its outputs in run {task.id.run} may be incomplete, because a task was terminated"
        observes = tree.root is not None and plan_of(tree.root.run_spec).observes
        union.observations.append(await self._observation(task) if observes else None)
        union.images.add(ImageUse(task.environment, code.image, code.is_python, record))
        union.secrets.update(dict.fromkeys(secret_uses(task.id.run_id, spec, tree.facts)))
        await self._add_files(union, task)

    async def _observation(self, task: ActionRecord) -> Observation | None:
        """Without its reads of inputs that have a hash, which is the user's word for their version."""
        found = await self.observations.of(task)
        if found is None or _inputs_with_data(await self._specs.of(task), task.action_type) is None:
            return found
        inputs = await self._digests.read(task.input_uri)
        locations = in_literals(each.value for each in inputs.literals) if inputs else ()
        return found.without_reads_of({each.uri for each in locations if each.hashed and each.is_data})

    async def _add_hit(self, union: _Union, hit: ActionRecord, tree: _Tree, depth: int) -> None:
        """The rule has found the entry's code equal to the hit's, or the user has vouched for it."""
        union.has_cache_hit = True
        entry = await self._records.database.read(lambda c: _entry_of(c, hit.id))
        if entry is None:
            union.missing = union.missing or f"the cache entry that `{hit.name}` had used is no longer recorded"
            return
        spec, theirs = await self._specs.of(hit), await self.of_entry(hit.id.org, *entry, depth + 1)
        if code_of(spec).has_own_version:
            theirs = replace(theirs, images=(), secrets=(), deployed=())
            union.secrets.update(dict.fromkeys(secret_uses(hit.id.run_id, spec, tree.facts)))
        union.add(theirs.as_used_by(spec))

    async def _add_files(self, union: _Union, call: ActionRecord) -> None:
        if (ignored := _inputs_with_data(await self._specs.of(call), call.action_type)) is None:
            return
        if (inputs := await self._digests.read(call.input_uri)) is None:
            union.add(_lacks_inputs(call))
        elif uris := self._versions.fixed_uris(each.value for each in inputs.literals if each.name not in ignored):
            union.files.add(InputFiles(uris, call.input_version))

    async def _add_started(
        self, union: _Union, task: ActionRecord, own: set[str], others: set[str], depth: int
    ) -> None:
        """The runs that a task has started count like its calls. The `others`, whose starter is unknown, count if the
        task was running at the time."""
        for name in sorted(own | others):
            run = RunId(task.id.org, *name.split("/"))
            if (root := await self._get(run.action(ROOT_ACTION))) is None:
                union.add(_unrecorded(run))
            elif name not in own and not task.created_at <= root.created_at <= (task.ended_at or root.created_at):
                continue
            elif (run.project, run.domain) != (task.id.project, task.id.domain):
                union.missing = union.missing or "it started a run in another project or domain"
            else:
                theirs = await self._of_result(root, depth + 1)
                union.add(theirs)
                union.names |= names_of(root)
                if root.phase.terminal and root.phase not in wire.SUCCESS_PHASES:
                    union.failed_call = union.failed_call or root.name
                if root.task and is_deployed_separately(theirs.spec, await self._specs.of(task)):
                    union.deployed.setdefault(root.task, DeployedCall(root.task, theirs.spec, task.created_at))

    async def _get(self, id: ActionId) -> ActionRecord | None:
        return await self._records.database.read(lambda c: get_record(c, id))


def origin_of(record: ActionRecord) -> ActionId:
    """The action that computed its result."""
    run, _, action = record.recovered_from.partition("/")
    return replace(record.id, run=run, action=action) if run else record.id


def parent_of(record: ActionRecord) -> ActionId:
    return replace(record.id, action=record.parent)


@lru_cache(maxsize=256)
def _inputs_with_data(spec: bytes, kind: ActionType) -> frozenset[str] | None:
    """The inputs that a task's cache ignores. None if no input of the task or trace can name data."""
    if kind == ActionType.TRACE:
        return frozenset() if may_name_data(TraceSpec.FromString(spec).interface, "inputs") else None
    template = TaskSpec.FromString(spec).task_template
    return frozenset(template.metadata.cache_ignore_input_vars) if may_name_data(template.interface, "inputs") else None


def _unrecorded(run: RunId) -> Provenance:
    return Provenance(run=run, missing=f"run {run.run} is no longer recorded")


def _lacks_inputs(call: ActionRecord) -> Provenance:
    return Provenance(run=call.id.run_id, missing=f"the inputs of run {call.id.run} are no longer stored")


def _started(tree: _Tree, action: str) -> set[str]:
    return tree.facts.get((Fact.STARTED_RUN, action), set())


def _key(task: ActionRecord) -> str:
    return f"{task.id} {task.revision}"


def _tree_of(c: Connection, id: ActionId, *, with_calls: bool) -> _Tree:
    below = _below(c, id) if with_calls else []
    return _Tree(get_record(c, replace(id, action=ROOT_ACTION)), all_facts(c, id.run_id), below)


def _trees_of(c: Connection, tasks: list[ActionRecord]) -> list[_Tree]:
    """With their calls. The root and the facts of each run are read once."""
    runs = {run: _tree_of(c, run.action(ROOT_ACTION), with_calls=False) for run in {each.id.run_id for each in tasks}}
    return [_Tree(runs[each.id.run_id].root, runs[each.id.run_id].facts, _below(c, each.id)) for each in tasks]


def _below(c: Connection, id: ActionId) -> list[ActionRecord]:
    run = astuple(id.run_id)
    below = c.query(_BELOW, (*run, id.action, *run, *run))
    return [rows.to_record(row) for row in below if row[4] != id.action]  # A task chooses its children's parent.


def _events(c: Connection, id: ActionId) -> Iterable[object]:
    return (each.data for attempt in list_attempts(c, id) for each in attempt.reasons)


def _may_be_incomplete(c: Connection, id: ActionId) -> bool:
    return any(isinstance(each, IncompleteOutputs) for each in _events(c, id))


def _entry_of(c: Connection, hit: ActionId) -> tuple[str, bytes | None] | None:
    """The source and the stored provenance of the cache entry that an action used."""
    for event in _events(c, hit):
        if isinstance(event, CacheHit):
            query = "SELECT provenance FROM cached_outputs WHERE cache_key = ? AND source = ?"
            for (stored,) in c.query(query, (event.key, event.source)):
                return event.source, stored and bytes(stored)
    return None
