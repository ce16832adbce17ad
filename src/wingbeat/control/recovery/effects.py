"""What the calls of a chain of observed runs have done outside their own folders.

`History` lets the rule tell a run's own writes from edits. `Effects` tells it whether a call that ran again matters to
a later one.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import partial

import msgspec
from cachetools import LRUCache
from msgspec.structs import astuple

from wingbeat.catalog.operations import Operations
from wingbeat.control.recovery.file_states import FileStates
from wingbeat.control.recovery.options import plan_of
from wingbeat.control.recovery.provenance import Provenances, origin_of, parent_of
from wingbeat.database import Connection, RecordNotFound, Records, get_record, rows
from wingbeat.database.run_facts import Fact, facts_of
from wingbeat.resources import ROOT_ACTION, ActionRecord, ActionType, CacheStatus, RunId
from wingbeat.resources.observation import Access, FileUse, Observation
from wingbeat.storage import ObjectMissing, Storage

EARLIER_RUNS = 5
"""Of a chain of recoveries, in which a call is looked for."""
START_FILE = "files-at-start.json"
"""In the folder of a recovery: `History.at_start`."""
_REMEMBERED_RUNS = 32
_IN_RUN = "FROM actions WHERE org = ? AND project = ? AND domain = ? AND run = ?"
_ENDED = f"{_IN_RUN} AND ended_at IS NOT NULL"


@dataclass
class Effects:
    """Of some calls. Each text is the name of the first one that did it."""

    changed: dict[str, str] = field(default_factory=dict)
    """By path."""
    connected: str = ""
    unobserved: str = ""

    def add(self, name: str, observation: Observation | None) -> None:
        if observation is None:
            self.unobserved = self.unobserved or name
            return
        for path in observation.changed:
            self.changed.setdefault(path, name)
        self.connected = self.connected or (name if observation.addresses else "")


@dataclass
class History:
    """The files that the runs before a recovery have changed."""

    last_writes: dict[str, FileUse] = field(default_factory=dict)
    replaced_at: dict[str, float] = field(default_factory=dict)
    """When each was last truncated or removed, which has undone the work of earlier calls."""
    by_parents: set[str] = field(default_factory=set)
    """Those that a task with calls has written, other than by appending."""
    unobserved_until: float = 0.0
    """The end of the last call that may have changed anything."""
    at_start: dict[str, str] = field(default_factory=dict)
    """Their states before the recovery's first task started. Later, its own calls may be changing them."""

    def add(self, observation: Observation, *, is_parent: bool) -> None:
        for path in observation.changed:
            use = observation.files[path]
            if use.state and (path not in self.last_writes or use.at > self.last_writes[path].at):
                self.last_writes[path] = use
            if use.access is Access.REPLACED:
                self.replaced_at[path] = max(use.at, self.replaced_at.get(path, 0.0))
            if is_parent and use.access in (Access.WRITTEN, Access.REPLACED) and not path.endswith("/"):
                self.by_parents.add(path)


@dataclass
class _Progress:
    """The calls of one run that have ended so far."""

    seen: set[str] = field(default_factory=set)
    ran: Effects = field(default_factory=Effects)
    reused: list[ActionRecord] = field(default_factory=list)


class Chains:
    """Reads the history and the effects for recoveries. `root` is a recovery's root action, which need not be stored.

    What it remembers only saves work. Its methods raise StorageUnavailable."""

    def __init__(self, records: Records, storage: Storage, provenances: Provenances, states: FileStates) -> None:
        self._records, self._storage, self._provenances, self._states = records, storage, provenances, states
        self._histories: LRUCache[str, History] = LRUCache(_REMEMBERED_RUNS)
        self._progress: LRUCache[str, _Progress] = LRUCache(_REMEMBERED_RUNS)
        self._reading: Operations[History] = Operations()

    async def roots(self, run: RunId) -> list[ActionRecord]:
        """Of `run` and the runs that it recovers, newest first."""
        roots: list[ActionRecord] = []
        with contextlib.suppress(RecordNotFound):
            while run.run and len(roots) < EARLIER_RUNS:
                root = await self._records.get(run.action(ROOT_ACTION))
                if roots and root.created_at > roots[-1].created_at:  # It was pruned, and its name used again.
                    break
                roots.append(root)
                run = msgspec.structs.replace(run, run=plan_of(root.run_spec).earlier)
        return roots

    async def _before(self, root: ActionRecord) -> list[ActionRecord]:
        return await self.roots(msgspec.structs.replace(root.id.run_id, run=plan_of(root.run_spec).earlier))

    async def begin(self, root: ActionRecord) -> None:
        """Before the recovery is stored."""
        if any(plan_of(each.run_spec).observes for each in await self._before(root)):
            history = await self.history(root)
            await self._storage.put(_start_uri(root), msgspec.json.encode(history.at_start))

    async def history(self, root: ActionRecord) -> History:
        if (key := _key(root)) not in self._histories:
            self._histories[key] = await self._reading.run(key, partial(self._read_history, root))
        return self._histories[key]

    async def _read_history(self, root: ActionRecord) -> History:
        history = History()
        for earlier in await self._before(root):
            actions = await self._records.database.read(partial(_actions, run=earlier.id.run_id))
            parents = {each.parent for each in actions}
            for task in filter(_is_task, actions):
                if task.recovered_from:
                    observation = (await self._provenances.of_task(task)).observed
                    task = await self._records.database.read(partial(_origin, record=task))
                elif _has_run(task):
                    observation = await self._provenances.observations.of(task)
                else:
                    continue
                if observation is None:
                    ended = task.ended_at.timestamp() if task.ended_at else float("inf")
                    history.unobserved_until = max(history.unobserved_until, ended)
                else:
                    history.add(observation, is_parent=task.id.action in parents and task.id.run == earlier.id.run)
        history.at_start = await self._stored_start(root) or await self._states.of(history.last_writes)
        return history

    async def _stored_start(self, root: ActionRecord) -> dict[str, str]:
        if root.run_output_base:
            with contextlib.suppress(ObjectMissing, msgspec.MsgspecError):
                return msgspec.json.decode(await self._storage.get(_start_uri(root)), type=dict[str, str])
        return {}

    async def since(self, root: ActionRecord, old: ActionRecord, *, reordered: bool = False) -> list[Effects]:
        """Of the calls that have run since the run of `old`, in later runs and in this one. If the calls were
        `reordered`, also of those that this run has reused and that had ended after `old` began."""
        effects = await self.of_later_runs(root, old)
        progress = await self._progress_of(root)
        effects.append(progress.ran)
        if reordered:
            effects.append(moved := Effects())
            began = (await self._records.database.read(partial(_origin, record=old))).created_at
            for call in list(progress.reused):
                origin = await self._records.database.read(partial(_origin, record=call))
                if origin.ended_at is None or origin.ended_at > began:
                    is_task = _is_task(call)
                    moved.add(call.name, (await self._provenances.of_task(call)).observed if is_task else None)
        return effects

    async def of_later_runs(self, root: ActionRecord, old: ActionRecord) -> list[Effects]:
        effects = []
        for earlier in await self._before(root):
            if earlier.id.run == old.id.run:
                break
            effects.append((await self._progress_of(earlier)).ran)
        return effects

    async def _progress_of(self, root: ActionRecord) -> _Progress:
        run, progress = root.id.run_id, self._progress.setdefault(_key(root), _Progress())
        news, has_started_run = await self._records.database.read(partial(_news, run=run, seen=set(progress.seen)))
        if has_started_run:
            progress.ran.add("flyte.run", None)
        for call in news:
            if call.action_type == ActionType.CONDITION or not call.parent:
                pass
            elif call.recovered_from:
                progress.reused.append(call)
            elif call.action_type == ActionType.TRACE:  # Only the record of its task has it, once that has ended.
                progress.ran.add(call.name, await self._own(await self._records.get(parent_of(call))))
            elif _has_run(call):
                progress.ran.add(call.name, await self._own(call))
            progress.seen.add(call.id.action)
        return progress

    async def _own(self, task: ActionRecord) -> Observation | None:
        return await self._provenances.observations.of(task) if task.phase.terminal else None


def first_change(effects: Iterable[Effects], path: str) -> str:
    """The name of a call that has changed it, if any."""
    return next((each.changed[path] for each in effects if path in each.changed), "")


def _is_task(action: ActionRecord) -> bool:
    return action.action_type == ActionType.TASK


def _has_run(task: ActionRecord) -> bool:
    return task.cache_status != CacheStatus.HIT


def _key(root: ActionRecord) -> str:
    return f"{root.id} {root.created_at}"


def _start_uri(root: ActionRecord) -> str:
    return f"{root.run_output_base.rstrip('/')}/{START_FILE}"


def _actions(c: Connection, run: RunId) -> list[ActionRecord]:
    return [rows.to_record(row) for row in c.query(f"SELECT {rows.COLUMNS} {_IN_RUN}", astuple(run))]


def _news(c: Connection, run: RunId, seen: set[str]) -> tuple[list[ActionRecord], bool]:
    """The ended actions that were not `seen`, and whether the run has started another."""
    names = [name for (name,) in c.query(f"SELECT name {_ENDED} ORDER BY ended_at", astuple(run)) if name not in seen]
    records = (get_record(c, run.action(name)) for name in names)
    return [each for each in records if each is not None], bool(facts_of(c, run, Fact.STARTED_RUN))


def _origin(c: Connection, record: ActionRecord) -> ActionRecord:
    return get_record(c, origin_of(record)) or record
