"""Submits admitted launches. Equal ones go in together, as a job array."""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections import Counter

import msgspec

from wingbeat.crashpoints import crash_point
from wingbeat.machine.protocol import BatchJob
from wingbeat.slurm.commands import ArrayTooLarge, AtLimit, Commands, Refused, Unreachable
from wingbeat.slurm.files import JobFiles
from wingbeat.slurm.jobs import Job, refusal
from wingbeat.slurm.table import JobTable

QUIET_SECONDS, COALESCE_SECONDS = 0.1, 1.0
"""A group is complete when nothing has joined it for the first, or after the second."""
HOLD_SECONDS = 30.0
"""The longest that a small group waits to grow while more of its kind are pending in Slurm anyway."""
SUBMIT_INTERVAL = 0.2
AFTER_END_SECONDS = 2.0
"""Slurm counts a job toward a submit limit for a moment after its supervisor has reported."""
LARGEST_ARRAY = 1000
"""Slurm's default `MaxArraySize` allows it. A smaller limit is found by halving."""


class _Limit(msgspec.Struct):
    """A submit limit that a kind of job has reached."""

    size: int
    at: float
    full: bool
    """Even one job was refused."""


class Submitter:
    def __init__(self, table: JobTable, commands: Commands, files: JobFiles, retry_seconds: float) -> None:
        self._table, self._commands, self._files, self._retry = table, commands, files, retry_seconds
        self._largest = LARGEST_ARRAY
        self._limits: dict[BatchJob, _Limit] = {}

    async def run(self) -> None:
        table = self._table
        while True:
            table.wake_submitter.clear()
            table.admit()  # A pause may have ended.
            kind, jobs, wait = self._next(time.monotonic())
            if kind is not None:
                await self._submit(kind, jobs)
                await asyncio.sleep(SUBMIT_INTERVAL)
                continue
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(table.wake_submitter.wait(), min(wait, 1.0) if table.jobs else None)
            await asyncio.sleep(QUIET_SECONDS / 4)

    def _next(self, now: float) -> tuple[BatchJob | None, list[Job], float]:
        """The group to submit, or else the seconds until there may be one."""
        table, wait = self._table, math.inf
        if table.outage or not table.admitted:
            return None, [], wait
        self._limits = {kind: limit for kind, limit in self._limits.items() if now - limit.at < 4 * self._retry}
        pending = Counter(job.spec.job for job in table.submitted.values() if job.spec and job.pending)
        groups: dict[BatchJob, list[Job]] = {}
        for job in table.admitted.values():
            if job.spec and job.spec.job:
                groups.setdefault(job.spec.job, []).append(job)
        for kind, jobs in groups.items():
            first, last, limit = jobs[0].changed_at, jobs[-1].changed_at, self._limits.get(kind)
            due = min(last + QUIET_SECONDS, first + COALESCE_SECONDS)
            if limit and limit.full:
                freed = table.last_end + AFTER_END_SECONDS
                due = min(limit.at + self._retry, freed if freed > limit.at else math.inf)
            elif len(jobs) < pending[kind]:
                due = first + HOLD_SECONDS
            if due <= now:
                return kind, jobs[: min(self._largest, limit.size if limit else LARGEST_ARRAY)], 0.0
            wait = min(wait, due - now)
        return None, [], wait

    async def _submit(self, kind: BatchJob, jobs: list[Job]) -> None:
        table, name = self._table, self._files.new_name(kind.name)
        try:
            await table.name(jobs, name)
            await asyncio.to_thread(self._files.repair)
            crash_point("slurm.before-sbatch")
            id = await self._commands.submit(*self._files.submission(kind, name, len(jobs)))
            crash_point("slurm.after-sbatch")
        except Unreachable as error:
            table.set_outage(str(error))  # The poller finds out by the name whether it was submitted.
        except Refused as error:
            message = f"Slurm refused the job: {error}\nIts options were: {' '.join(kind.options)}"
            for job in jobs:
                await table.finish(job, refusal("SlurmRefused", message, time.time()))
        except (AtLimit, ArrayTooLarge, OSError) as error:
            smaller = max(1, len(jobs) // 2)
            if isinstance(error, ArrayTooLarge):
                self._largest = smaller
            else:
                self._limits[kind] = _Limit(smaller, time.monotonic(), full=len(jobs) == 1)
            table.resubmit(jobs)
            if len(jobs) == 1:
                self._explain(kind, f"waiting for Slurm to accept more jobs: {error}")
        else:
            for job in jobs:
                job.record.id = job.record.id or (f"{id}_{job.record.index}" if len(jobs) > 1 else id)
                if job.record.end is not None and not job.record.claim:  # aborted meanwhile
                    table.cancel(job)
                table.notify(job.record.action)
            if limit := self._limits.get(kind):
                limit.full = False
        finally:
            for job in jobs:
                job.changed_at = min(job.changed_at, time.monotonic())
            table.wake_poller.set()

    def _explain(self, kind: BatchJob, reason: str) -> None:
        for job in self._table.admitted.values():
            if job.spec and job.spec.job == kind and job.reason != reason:
                job.reason = reason
                self._table.notify(job.record.action)
