"""Compares the server's jobs with Slurm's queue: pending reasons, jobs that ended without a result, stray jobs.

Supervisors report starts and results themselves, so one squeue per interval is enough, and none when there are no jobs.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import pwd
import re
import time
from collections.abc import Awaitable, Callable
from typing import Any

import structlog
from msgspec.structs import replace

from wingbeat.slurm import lifecycle
from wingbeat.slurm.broken_nodes import own_exclusions
from wingbeat.slurm.commands import Commands, Limits, Row
from wingbeat.slurm.errors import Unreachable
from wingbeat.slurm.events import On, Polled
from wingbeat.slurm.files import JobFiles
from wingbeat.slurm.holds import Holds
from wingbeat.slurm.jobs import ENDED_STATES
from wingbeat.slurm.node import protocol
from wingbeat.slurm.reasons import may_never_start
from wingbeat.slurm.site import Partition
from wingbeat.slurm.table import EXIT_SECONDS, Job, JobTable

SOON_SECONDS = 2.0
"""The interval while the cause of a termination is awaited, and the first after an idle time or a failure."""
HOLD_SECONDS = 0.5
"""The interval while a job may have to be held or released."""
CANCEL_BATCH = 500
QUIET_SECONDS = 60.0
"""The output file of a job whose supervisor has been silent for this long is checked for a heartbeat."""
log = structlog.get_logger("wingbeat.slurm")


class Poller:
    """`replay` handles the messages of a supervisor that it found in a result file."""

    def __init__(
        self,
        table: JobTable,
        commands: Commands,
        files: JobFiles,
        interval: float,
        replay: Callable[[Job, list[dict[str, Any]]], Awaitable[None]],
    ) -> None:
        self._table, self._commands, self._files, self._interval = table, commands, files, interval
        self._replay, self._holds = replay, Holds(table, commands)
        self.partitions: dict[str, Partition] = {}
        self.only_parents = 0
        """The number of running parents, if no other job is at work."""
        self._unsure = True
        """Slurm may have jobs of this server that the table does not."""
        self._failures = 0
        self._names: dict[str, str] = {}
        """Of all the user's jobs at the last poll, by id."""
        self._answered_at = math.inf
        """When the last poll began, if it was answered."""

    async def run(self) -> None:
        table, last, idle = self._table, -math.inf, False
        while True:
            table.wake_poller.clear()
            now, busy = time.monotonic(), bool(table.live or self._unsure or table.outage)
            table.holds_due &= busy
            if busy and idle:
                last = max(last, now + SOON_SECONDS - self._interval)
            idle = not busy
            wait = last + self._delay() - now if busy else math.inf
            if wait <= 0:
                await self._poll()
                last = time.monotonic()
            elif self.may_cancel:
                await self.cancel_jobs()
            elif table.exiting and not busy:
                await self._wait(SOON_SECONDS)
                await self._remove_files()
            else:
                await self._wait(wait)

    async def _wait(self, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(None if seconds == math.inf else seconds):  # wait_for can lose a cancellation.
                await self._table.wake_poller.wait()
        await asyncio.sleep(0.1)  # An abort ends many jobs, which one scancel can take.

    def _delay(self) -> float:
        if self._table.outage:
            return min(self._interval, SOON_SECONDS * 2.0 ** min(self._failures, 10))
        if self._table.holds_due:
            return min(self._interval, HOLD_SECONDS)
        recent = any(_since_end(job) <= lifecycle.CAUSE_SECONDS for job in self._table.terminated)
        return min(self._interval, SOON_SECONDS) if recent else self._interval

    @property
    def may_cancel(self) -> bool:
        """After a restart or an outage, only a poll can show that an id has not passed to another job."""
        return bool(self._table.to_cancel) and not (self._table.outage or self._unsure)

    async def cancel_jobs(self) -> None:
        jobs = dict(sorted(self._table.to_cancel.items())[:CANCEL_BATCH])
        try:
            if ids := [id for id, name in jobs.items() if self._names.get(id, name) == name]:
                await self._commands.cancel(ids)
        except Unreachable as error:
            self._table.set_outage(str(error))
        else:
            for id in jobs:
                self._table.to_cancel.pop(id, None)

    async def _poll(self) -> None:
        table, began = self._table, time.monotonic()
        versions = {job: job.state.version for job in table.submitted.values() if job.state.live}
        rows: list[Row] | None = None
        limits: dict[str, Limits] = {}
        table.holds_due = False
        self._failures = self._failures + 1 if table.outage else 0  # It may be sbatch alone that keeps failing.
        try:
            everything = await self._commands.jobs()
            self._names = {row.id: row.name for row in everything}
            listed = [row for row in everything if self._files.is_ours(row.name)]
            self.partitions = self.partitions or await self._commands.partitions()
            rows, limits = listed, await self._commands.limits() if any(map(may_never_start, listed)) else {}
        except Unreachable as error:
            self._unsure = True
            table.set_outage(str(error))
        # After squeue, because a supervisor writes its result before its job ends.
        if await self._read_results() and rows is not None:
            elapsed = max(0.0, min(began - self._answered_at, 2 * self._interval))
            self._unsure, self._answered_at = False, began
            found = self._match(rows)
            await self._report(versions, found, Polled(version=0, now=0.0, elapsed=elapsed, partitions=limits))
            if not table.holds_due:  # Otherwise the rows are older than the pause, and may miss someone else's hold.
                await self._holds.reconcile({job: row for job, row in found.items() if job.record.id == row.id})
            await self._lift_exclusions(found)
            self._count_parents()
            table.set_outage("")
        else:
            self._answered_at = math.inf
            terminated = {job: version for job, version in versions.items() if job in table.terminated}
            await self._report(terminated, {}, Polled(version=0, now=0.0, answered=False))
        await self._remove_files()

    async def _read_results(self) -> bool:
        """False if a result may have been missed."""
        try:
            await asyncio.to_thread(self._files.repair)  # for jobs that are still pending
            listing = await asyncio.to_thread(self._files.listing)
            for (name, index), job in list(self._table.submitted.items()):
                if (file := f"{name}.{index}{protocol.RESULT}") in listing and job.record.end is None:
                    with contextlib.suppress(ValueError):  # Its node failed while writing it.
                        await self._replay(job, await asyncio.to_thread(self._files.result, file))
        except OSError as error:
            log.warning("cannot read the results of jobs", folder=str(self._files.folder), error=str(error))
            return False
        return True

    async def _remove_files(self) -> None:
        table, now = self._table, time.monotonic()
        with contextlib.suppress(OSError):
            listing = await asyncio.to_thread(self._files.listing)
            keep = {f"{name}.{index}" for (name, index), job in table.submitted.items() if not job.ended.is_set()}
            await asyncio.to_thread(self._files.remove_others, listing, keep)
        table.exiting = {id: at for id, at in table.exiting.items() if now - at < EXIT_SECONDS}

    def _match(self, rows: list[Row]) -> dict[Job, Row]:
        """The row of each live job. Other jobs of this server are strays, and are cancelled."""
        table = self._table
        found: dict[Job, Row] = {}
        for row in rows:
            job = table.submitted.get((row.name, row.index))
            if job and job.state.live and (row.id == job.record.id or not job.record.claim):
                # Until the claim the name decides: a wrapper of sbatch may submit twice, or print other numbers.
                if row.id == job.record.id or job not in found:
                    found[job] = row
            elif row.state == "PENDING" or not (row.state in (*ENDED_STATES, "COMPLETING") or row.id in table.exiting):
                table.to_cancel[row.id] = row.name
        return found

    async def _report(self, versions: dict[Job, int], rows: dict[Job, Row], poll: Polled) -> None:
        """Gather what else the jobs' state machines need to know, and give each its `poll`."""
        jobs = [job for job, version in versions.items() if job.state.version == version]
        ending = {job: rows.get(job) for job in jobs if lifecycle.needs_evidence(job.state, rows.get(job))}
        unclear = [job.record for job, row in ending.items() if job.record.id and _sacct_knows_more(row)]
        accounted: dict[str, Row] = {}
        for start in range(0, len(unclear), CANCEL_BATCH):
            accounted |= await self._commands.accounted({x.id: x.name for x in unclear[start : start + CANCEL_BATCH]})
        quiet = [job for job in jobs if (job.state.silence or 0.0) >= QUIET_SECONDS]
        outputs, touched = await asyncio.to_thread(self._read_outputs, list(ending), quiet)
        poll = replace(poll, now=time.time(), folder=str(self._files.folder))

        def event(job: Job) -> Polled:
            return replace(
                poll,
                version=versions[job],
                row=rows.get(job),
                accounted=_with_user_name(accounted.get(job.record.id)),
                output=outputs.get(job, ""),
                touched=touched.get(job, 0.0),
            )

        self._table.apply_all((job, event(job)) for job in jobs)
        await self._table.stored(*ending)

    def _read_outputs(self, ending: list[Job], quiet: list[Job]) -> tuple[dict[Job, str], dict[Job, float]]:
        outputs = {job: self._files.output(job.record.name, job.record.index) for job in ending}
        return outputs, {job: self._files.output_time(job.record.name, job.record.index) for job in quiet}

    async def _lift_exclusions(self, rows: dict[Job, Row]) -> None:
        """Of pending jobs, once they have expired. A new submission would cost a job its place in the queue."""
        expired: dict[str, list[Job]] = {}
        for job, row in rows.items():
            if (kind := job.state.kind) and row.state == "PENDING" and 0 < job.record.avoids_until <= time.time():
                expired.setdefault(own_exclusions(kind), []).append(job)
        for own, jobs in expired.items():
            if problem := await self._commands.exclude([rows[job].id for job in jobs], own):
                log.debug("cannot lift the exclusions of pending jobs", said=problem)
            else:
                self._table.apply_all((job, On.EXCLUSIONS_LIFTED) for job in jobs if job.record.id == rows[job].id)

    def _count_parents(self) -> None:
        table = self._table
        running = [job for job in table.live if job.record.claim and not job.record.is_app]
        all_wait = all(map(table.is_idle, running))
        only_parents = sum(not job.record.shared for job in running) if all_wait else 0  # An idle pilot ends by itself.
        if only_parents != self.only_parents:
            self.only_parents = only_parents
            table.notify_waiting()


def _sacct_knows_more(row: Row | None) -> bool:
    return row is None or row.state in ("CANCELLED", "FAILED") or row.state not in ENDED_STATES


def _since_end(job: Job) -> float:
    return time.time() - job.record.end.ended_at if job.record.end else 0.0


def _with_user_name(row: Row | None) -> Row | None:
    return row and replace(row, state=re.sub(r"(?<= by )[0-9]+", lambda uid: _user_name(int(uid[0])), row.state))


def _user_name(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return f"user {uid}"
