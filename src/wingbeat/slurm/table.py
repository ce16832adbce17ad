"""The server's jobs. Every change of their state goes through this table, which stores it and tells the plugins."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable
from weakref import WeakValueDictionary

import structlog

from wingbeat.machine import LaunchSpec
from wingbeat.machine.protocol import ChangeCallbacks
from wingbeat.resources import ActionId
from wingbeat.scheduling.budget import Budget, Capacity, Claim
from wingbeat.scheduling.slots import ConcurrencySlots
from wingbeat.slurm.files import Records
from wingbeat.slurm.jobs import End, Job, Record

EXIT_SECONDS = 120.0
"""For which a job that has reported its end may stay in squeue without being cancelled."""
log = structlog.get_logger("wingbeat.slurm")


class JobTable:
    """Its budget counts each job as one CPU. That gives the cap on jobs the rules of every other admission: priority,
    fair share, and that a waiting parent does not count."""

    def __init__(self, records: Records, capacity: Capacity) -> None:
        self._records = records
        self.jobs: dict[str, Job] = {}
        self.submitted: dict[tuple[str, int], Job] = {}
        """By name and index, until they are forgotten."""
        self.admitted: dict[str, Job] = {}
        """By token: those to submit next, oldest first."""
        self.to_cancel: set[str] = set()
        self.exiting: dict[str, float] = {}
        """By job id: when it reported its end."""
        self.waiting: set[ActionId] = set()
        self.outage = ""
        """Slurm's message, while its controller does not answer."""
        self.changes = ChangeCallbacks()
        self.notify = self.changes.notify
        self.budget = Budget(capacity)
        self.slots = ConcurrencySlots(self.budget, self.admit, self.notify)
        self.wake_submitter, self.wake_poller = asyncio.Event(), asyncio.Event()
        self.last_end = 0.0
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def load(self) -> None:
        for record in await asyncio.to_thread(self._records.load):
            job = self.jobs[record.token] = self.submitted[record.name, record.index] = Job(record=record)
            job.adopted = True
            if record.end is None or record.end.needs_cause:
                self.budget.adopt(_claim(record))
            else:
                job.ended.set()

    def add(self, spec: LaunchSpec) -> None:
        """Queue a launch, or give a job of an earlier server its command and secrets again."""
        assert spec.job is not None
        if (job := self.jobs.get(spec.token)) is None:
            record = Record(
                token=spec.token, action=spec.action, attempt=spec.attempt, shared=spec.shared, minutes=spec.job.minutes
            )
            job = self.jobs[spec.token] = Job(record=record)
            self.budget.add(_claim(record, spec))
        if job.spec is None and not job.record.claim and job.record.end is None:
            job.spec = spec
            job.has_spec.set()
            self.admit()

    def admit(self) -> None:
        for admission in self.budget.admit():
            if job := self.jobs.get(admission.claim.token):
                self.admitted[job.record.token], job.changed_at = job, time.monotonic()
                self.wake_submitter.set()
            else:
                self.slots.grant(admission.claim.token)

    async def name(self, jobs: list[Job], name: str) -> None:
        """Record a submission that is about to be made. Raises OSError."""
        for index, job in enumerate(jobs):
            del self.admitted[job.record.token]
            job.record.name, job.record.index, job.changed_at = name, index, float("inf")
            self.submitted[name, index] = job
        await asyncio.to_thread(self._records.save, *(job.record for job in jobs))
        for job in jobs:
            if self.jobs.get(job.record.token) is not job:  # forgotten meanwhile
                self._records.remove(job.record.token)

    def resubmit(self, jobs: Iterable[Job]) -> None:
        """Their submission never ran them. If it appears after all, its name is unknown and it is refused."""
        again = {}
        for job in (job for job in jobs if job.pending and self.jobs.get(job.record.token) is job):
            record = job.record
            del self.submitted[record.name, record.index]
            record.name, record.id, job.row, job.changed_at = "", "", None, 0.0
            if job.spec is None:
                self.remove(job)  # Its plugin launches it again.
            else:
                again[record.token] = job
            self.notify(record.action)
        self.admitted = again | self.admitted
        self.wake_submitter.set()

    async def save(self, job: Job) -> None:
        """Raises OSError."""
        async with self._locks.setdefault(job.record.token, asyncio.Lock()):
            if job.record.name and self.jobs.get(job.record.token) is job:
                await asyncio.to_thread(self._records.save, job.record)

    async def finish(self, job: Job, end: End, *, final: bool = True) -> None:
        """Unless it is `final`, the poller asks Slurm for the cause and then calls this again."""
        if job.ended.is_set():
            return
        job.record.end, job.changed_at = end, time.monotonic()
        self.admitted.pop(job.record.token, None)
        try:
            await self.save(job)
        except OSError as error:  # The stored outputs still decide after a restart.
            log.warning("cannot record the end of a job", job=job.record.id, error=str(error))
        self.wake_poller.set()
        if final:
            job.spec, self.last_end = None, time.monotonic()
            job.ended.set()
            job.has_spec.set()
            self.waiting.discard(job.record.action)
            self.budget.remove(job.record.token)
            self.notify(job.record.action)
            self.admit()
            self.wake_submitter.set()

    def cancel(self, job: Job) -> None:
        """A job whose id is unknown is cancelled when squeue shows it."""
        self.to_cancel.update(filter(None, [job.record.id]))
        self.wake_poller.set()

    def remove(self, job: Job) -> None:
        record = job.record
        self.jobs.pop(record.token, None)
        self.admitted.pop(record.token, None)
        self.submitted.pop((record.name, record.index), None)
        self.budget.remove(record.token)
        self._records.remove(record.token)

    def set_waiting(self, action: ActionId, waiting: bool) -> None:
        for job in self.jobs.values():
            if job.record.action == action and job.record.claim and job.record.end is None:
                (self.waiting.add if waiting else self.waiting.discard)(action)
                self.budget.set_waiting(job.record.token, waiting)
                self.admit()

    def set_outage(self, message: str) -> None:
        if bool(message) != bool(self.outage):
            self.outage = message
            (log.warning if message else log.info)(f"Slurm {'does not answer' if message else 'is back'}", said=message)
            self.notify_waiting()

    def notify_waiting(self) -> None:
        for job in self.jobs.values():
            if not job.record.claim:
                self.notify(job.record.action)


def _claim(record: Record, spec: LaunchSpec | None = None) -> Claim:
    """The engine has applied the limits of the run and the queue."""
    action = record.action
    return Claim(
        token=record.token,
        name=f"{action.run}/{action.action}",
        run=str(action.run_id),
        project=spec.owner[1] if spec else action.project,
        user=spec.user if spec else "",
        queue=spec.queue if spec else "",
        cpus=1.0,
        memory=0,
        bodiless=True,
        shared=record.shared,
        pausable=not record.is_app,
    )
