"""Retention: what is old and of no use to anybody goes, by policies of its own for each kind.

A run goes or stays as a whole, and so does an upload. What stays keeps what it refers to: its code, the files that
its inputs name, the run that it took results from; so do deployed tasks, triggers, apps and the cache. References are
found by the URIs in messages (`references`), and in the pickles that inputs and outputs name (`pickles`).
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import re
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Protocol

import msgspec
import structlog
from prometheus_client import Counter

from wingbeat.common import backup_lock
from wingbeat.concurrency.pacing import batches, paced
from wingbeat.control.pruning.neighbours import Tenure, sole_tenure, why_shared, without_nested
from wingbeat.control.pruning.pickles import Pickles
from wingbeat.control.pruning.references import Folders, reached
from wingbeat.control.pruning.unlisted import require_all_messages, unlisted_tops
from wingbeat.control.pruning.used import EVERYWHERE, Named, Owner, Within, folders_of, inputs_since, named
from wingbeat.control.rpc.clock import now
from wingbeat.control.rpc.errors import Missing, NotNow
from wingbeat.control.rpc.names import missing_run
from wingbeat.control.settings import DOMAINS
from wingbeat.database import Connection, Database, pending, remove_run, remove_unused_blobs, removed, run_ends
from wingbeat.database.removals import has_records, has_root, remove_records
from wingbeat.database.results import has_results, remove_results
from wingbeat.engine import finalized
from wingbeat.resources import RunId, TaskAction
from wingbeat.sdk.filesystem.walker import printable
from wingbeat.sdk.text import advice
from wingbeat.storage import ObjectInfo, ObjectMissing, OutsideStorage, Storage
from wingbeat.storage.protocol import MAX_READ_BYTES, SkippedFolder, StorageRefusal
from wingbeat.stores import Conflict, NotFound, Selector, Store
from wingbeat.stores.bulk import PAGE, pages

log = structlog.get_logger("wingbeat.retention")

GONE = Counter(
    "wingbeat_pruned_total", "Finished runs, run logs and uploads removed by retention or pruning.", ["what"]
)
FREED = Counter("wingbeat_pruned_bytes_total", "Bytes of storage and logs freed by retention or pruning.")

CLIENTS_REMEMBER = 86400.0 + 3600
"""Seconds for which a client may name a bundle that it sent, without sending it again: a day, and some to spare."""
BEING_SENT = 3600.0
"""Seconds for which inputs stay whatever is said: the run that they are for may be on its way."""
EVERY = 6 * 3600.0
SHORTEST_INTERVAL = 15.0
READ_AT_ONCE = 64
CONCURRENT_REMOVALS = 4
"""Of runs. One at a time falls behind a busy server; more would take all threads that the engine reads files with."""
COMMIT_DELAY = dt.timedelta(seconds=10)
"""How long after its creation time a run is assumed to be visible in the database."""
FINALIZER_BACKOFF = (0, 0.05, 0.2, 0.5, 1, 3, 5)

_INPUTS = re.compile(r"(.*/offloaded-inputs/[0-9a-f]{64})/")
_MESSAGES = ("/inputs.pb", "/outputs.pb")


class Policy(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Seconds for which things stay: what belongs to a run after its end, uploads after they were last sent. None: for
    ever, or as long as the run."""

    runs: float | None = None
    data: float | None = None
    """Inputs, outputs, reports and raw data; the run stays, with its story."""
    logs: float | None = None
    uploads: float | None = None
    cache: float | None = None
    """What the cache remembers for longer is forgotten, and keeps no run."""
    recent_uploads: bool = False
    """Also those that clients may still name without sending them again."""
    within: Within = EVERYWHERE

    @property
    def empty(self) -> bool:
        return self.runs is self.data is self.logs is self.uploads is self.cache is None

    @property
    def interval(self) -> float:
        """Seconds between sweeps. A short retention period gets a short interval, or it would not bound the disk."""
        periods = (self.runs, self.data, self.logs, self.uploads, self.cache)
        return max(min([EVERY, *(period / 4 for period in periods if period is not None)]), SHORTEST_INTERVAL)


class Share(msgspec.Struct):
    count: int = 0
    bytes: int = 0

    def add(self, size: int) -> None:
        self.count += 1
        self.bytes += size


class Pruned(msgspec.Struct, kw_only=True):
    """What was removed, or would be."""

    runs: Share = msgspec.field(default_factory=Share)
    """With all of theirs."""
    data: Share = msgspec.field(default_factory=Share)
    """Runs that stay without their data."""
    logs: Share = msgspec.field(default_factory=Share)
    """Runs that stay without their logs."""
    uploads: Share = msgspec.field(default_factory=Share)
    kept_runs: int = 0
    """Old enough, but others refer to their data."""
    kept_uploads: int = 0
    """Old enough, but in use, or a client may still name them."""
    failures: list[str] = []
    """For each folder that could not be removed, the first path and the reason."""
    warning: str = ""
    """Why no uploads are removed, if another installation uses the storage."""

    @property
    def bytes(self) -> int:
        return self.runs.bytes + self.data.bytes + self.logs.bytes + self.uploads.bytes


class RunLogs(Protocol):
    async def size(self, run: RunId) -> int:
        """Bytes of all logs of the run."""

    async def remove(self, run: RunId) -> None: ...


class _Plan(msgspec.Struct, kw_only=True):
    folders: Folders[Owner]
    forgotten: set[RunId]
    """Runs of which nothing stays."""
    emptied: set[RunId]
    """Runs that lose their data; the forgotten ones are among them."""
    silenced: set[RunId]
    """Runs that stay and lose their logs."""
    uploads: set[str]
    sizes: dict[Owner, int]
    tops: dict[Owner, list[str]]
    """The topmost folders of each, in the order in which they go."""
    result: Pruned
    checked_until: dt.datetime
    interrupted: dict[RunId, list[str]]
    """The folders of runs that have lost only some of their records."""
    newly_used: set[Owner] = set()
    """What the runs refer to that were created after the plan, up to `checked_until` at least."""
    read: set[str] = set()
    """The inputs of those runs."""


class Retention:
    """Prunes one data folder. `start` before the first run is taken."""

    def __init__(
        self,
        db: Database,
        store: Store,
        storage: Storage,
        logs: RunLogs,
        *,
        clock: Callable[[], dt.datetime] = now,
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
        make_room: Callable[[], None] = lambda: None,
        tenure: Callable[[], Awaitable[Tenure]] = sole_tenure,
        domains: Collection[str] = tuple(dict(DOMAINS)),
        data_dir: Path | None = None,
    ) -> None:
        """`clock` tells what is old, and `sleep` waits for the next time to look. `make_room` is called before the
        database is written, which must work on a full disk. `tenure` is called before anything is deleted, and raises
        unless the server still owns its data. Nothing is deleted during a backup of `data_dir`."""
        self._data_dir = data_dir
        self._domains = domains
        self._tenure = tenure
        self._make_room = make_room
        self._db = db
        self._store = store
        self._storage = storage
        self._pickles = Pickles(storage)
        self._logs = logs
        self._clock = clock
        self._sleep = sleep
        self._one = asyncio.Lock()

    async def run(self, policy: Policy) -> None:
        """Go on with what was interrupted; then prune now and then, until cancelled."""
        while True:
            try:
                await self.finish()
                if not policy.empty:
                    done = await self.prune(policy)
                    log.info("pruned", runs=done.runs.count, uploads=done.uploads.count, bytes=done.bytes)
                    if done.warning:
                        log.warning(done.warning)
            except NotNow as reason:
                log.warning("retention sweep postponed", reason=str(reason), seconds=policy.interval)
            except Exception:
                log.exception("retention sweep failed; retrying later", seconds=policy.interval)
            await self._sleep(policy.interval)

    async def finish(self) -> None:
        """Remove what an earlier server had begun to."""
        async with self._one:
            if unfinished := await self._db.read(pending):
                await self._tenure()
            for run, tops in unfinished.items():
                await self._clear(run, tops, [], whole=not await self._db.read(partial(has_root, run=run)))

    async def prune(self, policy: Policy, runs: Collection[RunId] = (), *, dry_run: bool = False) -> Pruned:
        """Remove what the policy does not keep; if `runs` are named, of them alone. One at a time. Raises Missing and
        NotNow for runs that there are not, or that go on."""
        await asyncio.gather(*map(self._wait_for_finalizers, runs))
        async with self._one:
            began = self._clock()
            plan = await self._plan(policy, runs)
            if dry_run:
                return await self._measured(plan)
            if runs:  # The next lookup finds their outputs gone, and forgets them.
                policy = msgspec.structs.replace(policy, cache=None)
            with self._without_backup():
                return await self._remove(plan, policy, began)

    def _without_backup(self) -> contextlib.ExitStack:
        """Raises NotNow."""
        held = contextlib.ExitStack()
        if self._data_dir:
            try:
                held.enter_context(backup_lock.for_prune(self._data_dir))
            except BlockingIOError:
                raise NotNow("a backup is running, and needs these files; prune again when it has finished") from None
        return held

    async def _wait_for_finalizers(self, run: RunId) -> None:
        """A client sees the end of a run before its actions are finalized, and only then can it be removed."""
        for backoff in FINALIZER_BACKOFF:
            await asyncio.sleep(backoff)
            actions = [action async for page in pages(self._store, Selector(run=run)) for action in page]
            if all(map(finalized, actions)) or not all(action.terminal for action in actions):
                return

    # - what goes -

    async def _plan(self, policy: Policy, runs: Collection[RunId]) -> _Plan:
        began = self._clock()
        at = began.timestamp()
        ends = await self._db.read(run_ends)
        known = {*self._domains, *(run.domain for run in ends)}  # A domain that was removed may have left runs.
        if (domain := policy.within.domain) and domain not in known:
            available = ", ".join(self._domains)
            raise Missing(f"domain {domain[:100]!r} not found (available: {available}); choose one with --domain")
        if runs:
            ends = {run: _end_of(run, ends) for run in runs}
        if project := policy.within.project:
            await self._db.read(lambda c: _check_project(c, project))
        ends = {run: end for run, end in ends.items() if policy.within.holds(run.project, run.domain)}

        def over(age: float | None) -> set[RunId]:
            if age is None:
                return set()
            # The inputs of all runs are kept under that name.
            return {run for run, end in ends.items() if end and end / 1e6 <= at - age and run.run != "offloaded-inputs"}

        forgotten = over(policy.runs)
        emptied = forgotten | over(policy.data)
        folders: Folders[Owner] = Folders(self._storage.base_uri)
        own = await self._db.read(lambda c: folders_of(c, emptied, self._storage.raw_data_prefix))
        async for run, theirs in paced(own.items()):
            for folder in theirs:
                folders.add(folder, run)
        skipped: list[SkippedFolder] = []
        stored = await self._storage.stored(skipped)
        for each in skipped:
            log.warning("skipped a folder", error=each.problem)
        await require_all_messages(self._db, self._storage, skipped)
        base = self._storage.base_uri
        ours = await asyncio.to_thread(without_nested, stored, base)
        shared = "" if policy.uploads is None else await why_shared(await self._tenure(), self._db, ours, base)
        uploads = (
            {} if shared else await asyncio.to_thread(_uploads, ours, self._storage.join("uploads"), policy.within)
        )
        old = {upload for upload, newest in uploads.items() if newest <= at - _upload_age(upload, policy)}
        age = float("inf") if policy.uploads is None else policy.uploads
        aged = {upload for upload, newest in uploads.items() if newest <= at - age}
        for upload in old:
            folders.add(upload, upload)

        stay = await self._still_used(stored, folders, forgotten, policy, at) if emptied or old else set()
        sizes: dict[Owner, int] = defaultdict(int)
        tops: dict[Owner, set[str]] = defaultdict(set)
        async for uri, info in paced(stored.items()):
            if (place := folders.place(uri)) and place[0] not in stay:
                sizes[place[0]] += info.size
                tops[place[0]].add(place[1])
        for owner, top in unlisted_tops(skipped, folders, own):
            tops[owner].add(top)
        last = {folder for theirs in own.values() for folder in theirs}
        interrupted = await self._db.read(_interrupted)
        if policy.runs is not None and not runs:  # Their records are gone, but some of their files remained.
            leftovers = {run for run in interrupted if policy.within.holds(run.project, run.domain)}
            forgotten, emptied = forgotten | leftovers, emptied | leftovers
        return _Plan(
            folders=folders,
            forgotten=forgotten - stay,
            emptied={run for run in emptied - stay if run in forgotten or tops[run]},
            silenced=over(policy.logs) - (forgotten - stay),
            uploads={upload for upload in old if upload not in stay},
            sizes=sizes,
            # Outputs before the files that they name: without its outputs nobody takes an action for a usable one.
            tops={owner: sorted(theirs, key=lambda top: (top in last, top)) for owner, theirs in tops.items()},
            result=Pruned(kept_runs=len(emptied & stay), kept_uploads=len(aged - (old - stay)), warning=shared),
            checked_until=began,
            interrupted=interrupted,
        )

    async def _still_used(
        self, stored: dict[str, ObjectInfo], folders: Folders[Owner], forgotten: set[RunId], policy: Policy, at: float
    ) -> set[Owner]:
        since = 0 if policy.cache is None else int((at - policy.cache) * 1e6)
        by_run: Named = await self._db.read(lambda c: named(c, folders, cached_since=since, within=policy.within))
        in_data: dict[Owner | None, set[Owner]] = defaultdict(set)
        self._pickles.begin_sweep()
        shortest = len(self._storage.base_uri.rstrip("/"))  # Most messages of a map are too short to hold a URI.
        messages = [uri for uri, info in stored.items() if uri.endswith(_MESSAGES) and info.size > shortest]
        for start in range(0, len(messages), READ_AT_ONCE):
            part = messages[start : start + READ_AT_ONCE]
            found = await asyncio.gather(*(self._named_in(uri, folders) for uri in part))
            for uri, names in zip(part, found, strict=True):
                place = folders.place(uri)
                in_data[place[0] if place else None] |= names
        first = set(in_data[None])
        for run, names in by_run.items():
            if run is None or run not in forgotten:
                first |= names - {run}

        def leads_to(owner: Owner) -> set[Owner]:
            return in_data[owner] | by_run.get(owner, set()) if isinstance(owner, RunId) else in_data[owner]

        return reached(first, leads_to)

    async def _named_in(self, uri: str, folders: Folders[Owner]) -> set[Owner]:
        try:
            data = await self._storage.get(uri, limit=MAX_READ_BYTES)
        except (ObjectMissing, OutsideStorage):
            return set()
        except ValueError as error:  # No run can use this file as inputs or outputs either.
            log.warning("skipped a file in the search for references", error=printable(str(error)))
            return set()
        return folders.named_in(data) | folders.named_in(await self._pickles.uris(data))

    async def _measured(self, plan: _Plan) -> Pruned:
        result = plan.result
        for run in plan.emptied:
            if run in plan.forgotten:
                result.runs.add(plan.sizes[run] + await self._logs.size(run))
            else:
                result.data.add(plan.sizes[run])
        for run in plan.silenced:
            if size := await self._logs.size(run):
                result.logs.add(size)
        for upload in plan.uploads:
            result.uploads.add(plan.sizes[upload])
        return result

    # - and how -

    async def _remove(self, plan: _Plan, policy: Policy, began: dt.datetime) -> Pruned:
        result = plan.result
        self._make_room()
        if shared := (await self._tenure()).shared:  # A plan can take minutes.
            plan.uploads, result.warning = set(), shared
        if policy.cache is not None:
            until = int((began.timestamp() - policy.cache) * 1e6)
            await self._db.write(lambda c: _evict(c, until, policy.within))
        runs = iter(sorted(plan.emptied))
        removals = [self._remove_runs(runs, plan) for _ in range(CONCURRENT_REMOVALS)]
        for error in filter(None, await asyncio.gather(*removals, return_exceptions=True)):
            raise error
        for run in sorted(plan.silenced):
            if size := await self._logs.size(run):
                await self._logs.remove(run)
                result.logs.add(size)
                GONE.labels("logs").inc()
                FREED.inc(size)
        for upload in sorted(plan.uploads):
            if upload in await self._newly_used(plan):
                result.kept_uploads += 1
                continue
            if not await self._delete(upload, result.failures):
                continue
            result.uploads.add(plan.sizes[upload])
            GONE.labels("uploads").inc()
            FREED.inc(plan.sizes[upload])
        if result.runs.count:
            await self._db.write(remove_unused_blobs)
        return result

    async def _remove_runs(self, runs: Iterator[RunId], plan: _Plan) -> None:
        for run in runs:
            whole = run in plan.forgotten
            size = plan.sizes[run] + (await self._logs.size(run) if whole else 0)
            if run in await self._newly_used(plan) or not await self._remove_run(run, plan, whole=whole):
                plan.result.kept_runs += 1
                continue
            (plan.result.runs if whole else plan.result.data).add(size)
            GONE.labels("runs" if whole else "data").inc()
            FREED.inc(size)

    async def _newly_used(self, plan: _Plan) -> set[Owner]:
        """What the runs refer to that were created after the plan. Each call reads only the newest of them."""
        since, until = int(plan.checked_until.timestamp() * 1e6), self._clock() - COMMIT_DELAY
        found = await self._db.read(lambda c: named(c, plan.folders, runs_since=since))
        plan.newly_used.update(*found.values())
        for uri in await self._db.read(lambda c: inputs_since(c, since)):
            if uri not in plan.read:
                plan.newly_used.update(await self._named_in(uri, plan.folders))
                plan.read.add(uri)
        plan.checked_until = max(plan.checked_until, until)
        return plan.newly_used

    async def _remove_run(self, run: RunId, plan: _Plan, *, whole: bool) -> bool:
        """False when it has to stay: it goes on after all."""
        self._make_room()
        if whole:
            actions = [action async for page in pages(self._store, Selector(run=run)) for action in page]
            if not all(finalized(action) for action in actions):
                return False
            versions = (action.metadata.resource_version for action in actions)
            gone = sum([await self._store.remove(batch) for batch in batches(versions, PAGE)])
            if gone < len(actions) and not await self._delete_actions(run, actions):
                return False
        tops = plan.tops.get(run, [])
        if run in plan.interrupted:  # Its root action, which named its folders, is gone.
            tops, whole = plan.interrupted[run], True
        if not await self._db.write(lambda c: remove_run(c, run, tops, records=whole, in_batches=True)):
            return False
        await self._clear(run, tops, plan.result.failures, whole=whole)
        return True

    async def _delete_actions(self, run: RunId, actions: Sequence[TaskAction]) -> bool:
        """On a cluster, TaskActions are deleted one by one, with their pods. False if some are still finalizing."""
        for action in actions:
            with contextlib.suppress(NotFound, Conflict):
                await self._store.delete(action.id, uid=action.metadata.uid)
        for backoff in FINALIZER_BACKOFF:
            await asyncio.sleep(backoff)
            if not (await self._store.list(Selector(run=run))).items:
                return True
        return False

    async def _clear(self, run: RunId, tops: list[str], failures: list[str], *, whole: bool) -> None:
        if whole:
            while await self._db.read(lambda c: has_records(c, run)):
                self._make_room()
                await self._db.write(lambda c: remove_records(c, run))
            await self._logs.remove(run)
        while await self._db.read(lambda c: has_results(c, run)):
            self._make_room()
            await self._db.write(lambda c: remove_results(c, run))
        if all([await self._delete(top, failures) for top in tops]):  # Otherwise the next sweep tries again.
            self._make_room()
            await self._db.write(lambda c: removed(c, run))

    async def _delete(self, folder: str, failures: list[str]) -> bool:
        try:
            await self._storage.delete_prefix(folder)
        except StorageRefusal as error:
            log.warning("could not prune a folder", error=str(error))
            failures.append(str(error))
            return False
        return True


def _end_of(run: RunId, ends: Mapping[RunId, int | None]) -> int:
    if run not in ends:
        raise missing_run(run)
    end = ends[run]
    if end is None:
        raise NotNow(f"run {run.run!r} is still running; {advice.ABORT_RUN(run, run=run.run)}")
    return end


def _interrupted(c: Connection) -> dict[RunId, list[str]]:
    return {run: tops for run, tops in pending(c).items() if not has_root(c, run)}


def _check_project(c: Connection, project: str) -> None:
    if "\0" in project or not c.query("SELECT 1 FROM projects WHERE id = ?", (project,)):
        raise Missing(f"project {project[:100]!r} not found; {advice.LIST_PROJECTS()}")


def _evict(c: Connection, until: int, within: Within) -> None:
    for (scope,) in c.query("SELECT DISTINCT scope FROM cached_outputs"):
        if within.holds_cache(scope):
            c.execute("DELETE FROM cached_outputs WHERE scope = ? AND updated_at < ?", (scope, until))


def _uploads(stored: dict[str, ObjectInfo], sent: str, within: Within) -> dict[str, float]:
    """The folder of each upload, and when the newest object in it was written."""
    newest: dict[str, float] = {}
    depth = sent.count("/") + 5
    for uri, info in stored.items():
        if uri.startswith(sent + "/"):
            folder = "/".join(uri.split("/")[:depth])
            project, domain = folder.split("/")[-3:-1]
        elif found := _INPUTS.match(uri):
            folder = found[1]
            project, domain = folder.split("/")[-4:-2]
        else:
            continue
        if within.holds(project, domain):
            newest[folder] = max(newest.get(folder, 0), info.modified_at.timestamp())
    return newest


def _upload_age(upload: str, policy: Policy) -> float:
    """Seconds for which it stays at the least."""
    if policy.uploads is None:
        return float("inf")
    if "/offloaded-inputs/" in upload:
        return max(policy.uploads, BEING_SENT)
    return policy.uploads if policy.recent_uploads else max(policy.uploads, CLIENTS_REMEMBER)
