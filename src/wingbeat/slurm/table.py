"""The server's jobs. The table feeds events to their state machine, and performs its instructions."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Iterable
from weakref import WeakValueDictionary

import structlog
from msgspec.structs import replace

from wingbeat.machine import LaunchSpec
from wingbeat.machine.protocol import BatchJob, ChangeCallbacks
from wingbeat.resources import ActionId
from wingbeat.scheduling.budget import Budget
from wingbeat.scheduling.claim import Claim
from wingbeat.scheduling.slots import ConcurrencySlots
from wingbeat.slurm import lifecycle
from wingbeat.slurm.broken_nodes import BrokenNodes
from wingbeat.slurm.claims import MAX_JOBS, SUBMISSION, claim_of
from wingbeat.slurm.events import Avoid, Cancel, Do, Event, Instruction, On, Relaunched, Stored, Terminate
from wingbeat.slurm.files import Records
from wingbeat.slurm.jobs import JobState, Phase, Record
from wingbeat.slurm.node import protocol

EXIT_SECONDS = 120.0
"""For which a job that has reported its end may stay in squeue without being cancelled."""
log = structlog.get_logger("wingbeat.slurm")

Batch = tuple[int, BatchJob]
"""The priority and the kind of jobs that can share an array."""


class Job:
    """A job's current state, and what waits for it. Only `JobTable` assigns its attributes."""

    def __init__(self, state: JobState, budgeted: Claim) -> None:
        self.state, self.budgeted = state, budgeted
        self.has_spec, self.ended = asyncio.Event(), asyncio.Event()
        self.connection: asyncio.StreamWriter | None = None
        self.storing: asyncio.Task[str] | None = None
        self.admitted_at = 0.0
        """When the budget first admitted it for its next submission, by the monotonic clock."""

    @property
    def record(self) -> Record:
        return self.state.record


class JobTable:
    """A job is queued in the budget until it is submitted, so the budget's order, pauses and quotas decide what goes to
    Slurm next. `admitted` has only what the next calls of sbatch may take: a job that cannot go now is put back.

    `apply` is the only way to change a job, and keeps the sets below in step with the jobs' phases.
    The cost of one job's event does not depend on the number of jobs."""

    def __init__(self, records: Records, budget: Budget, max_jobs: int) -> None:
        """`budget` has the server's pauses and waits already."""
        self._records, self.budget, self._max_jobs = records, budget, max_jobs
        self.jobs: dict[str, Job] = {}
        self.submitted: dict[tuple[str, int], Job] = {}
        """By name and index, until they are forgotten."""
        self.live: set[Job] = set()
        """Submitted, and not ended."""
        self.terminated: set[Job] = set()
        """Live jobs that have reported an end whose cause only Slurm knows."""
        self.admitted: dict[Batch, dict[str, Job]] = {}
        """By token, in the order of admission."""
        self.eligible: dict[BatchJob, set[Job]] = {}
        """Those that are pending, and not held."""
        self.broken_nodes = BrokenNodes()
        self.to_cancel: dict[str, str] = {}
        """Job names by id."""
        self.exiting: dict[str, float] = {}
        """By job id: when it reported its end."""
        self.outage = ""
        """Slurm's message, while its controller does not answer."""
        self.holds_due = False
        """A job may have to be held or released."""
        self.changes = ChangeCallbacks()
        self.notify = self.changes.notify
        self.slots = ConcurrencySlots(budget, self.admit, self.notify)
        self.wake_submitter, self.wake_poller = asyncio.Event(), asyncio.Event()
        self.ends, self.last_end = 0, 0.0
        """How many submitted jobs have ended, and when the last did."""
        self._by_action: dict[ActionId, set[Job]] = {}
        self._uncounted: set[Job] = set()
        self._pauses = budget.pauses
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._storing: set[asyncio.Task[str]] = set()
        self._admission_due = False
        self._set_cap()
        budget.waits.subscribe(lambda action, waiting: self._recount_action(action))
        budget.on_change(self._budget_changed)

    async def load(self) -> None:
        for record in await asyncio.to_thread(self._records.load):
            state, instructions = lifecycle.recover(record)
            job = self._insert(state, self._claim(state))
            for instruction in instructions:
                self._perform(job, instruction)
            self._index(job, JobState(record=replace(record, name="")))

    def add(self, spec: LaunchSpec) -> None:
        """Queue a launch, or give a job of an earlier server its command and secrets again. Raises LaunchError."""
        if job := self.jobs.get(spec.token):
            self.apply(job, Relaunched(spec))
            return
        state = lifecycle.new(spec)
        claim, _ = self.budget.fit(self._claim(state))
        self._insert(state, claim).has_spec.set()
        self.budget.add(claim)
        self.admit()

    def _claim(self, state: JobState) -> Claim:
        """Without a quota, the budget need not track the holders of memory and GPUs, which it does by scanning them."""
        claim = claim_of(state.record, state.kind)
        return claim if self.budget.settings.quota(claim.project) else replace(claim, memory=0, gpus=0)

    def _insert(self, state: JobState, claim: Claim) -> Job:
        job = self.jobs[state.record.token] = Job(state, claim)
        self._by_action.setdefault(state.record.action, set()).add(job)
        return job

    # -- admission ---------------------------------------------------------------------------------------------------

    def admit(self) -> None:
        self._admission_due = False
        for admission in self.budget.admit():
            if job := self.jobs.get(admission.claim.token):
                self.admitted.setdefault(self._batch(job), {})[job.record.token] = job
                job.admitted_at = job.admitted_at or time.monotonic()
                self.wake_submitter.set()
            else:
                self.slots.grant(admission.claim.token)

    def _batch(self, job: Job) -> Batch:
        assert job.state.kind is not None
        return self.budget.priority(job.record.queue), job.state.kind

    def _leave_batch(self, job: Job) -> None:
        if job.state.kind is not None and (batch := self.admitted.get(key := self._batch(job))):
            batch.pop(job.record.token, None)
            if not batch:
                del self.admitted[key]

    def readmit(self) -> None:
        """Return the admitted jobs to their places in the queue, and let the budget choose again."""
        jobs, self.admitted = [job for batch in self.admitted.values() for job in batch.values()], {}
        for job in jobs:
            self.budget.put_back(job.record.token)
        self.admit()
        for job in jobs:
            if self.budget.is_queued(job.record.token):
                self.notify(job.record.action)

    def _budget_changed(self) -> None:
        if self._pauses is not self.budget.pauses:
            self._pauses = self.budget.pauses
            self.readmit()
            self._check_holds()

    def _check_holds(self) -> None:
        self.holds_due = True
        self.wake_poller.set()

    def paused(self, job: Job) -> str:
        """The wait reason of a pause that covers it."""
        return self.budget.paused(job.budgeted) if job.budgeted.kind.pause else ""

    def is_idle(self, job: Job) -> bool:
        """Whether it has started and only waits: for children, for actions or for requests."""
        return job.state.started and job.state.live and self.budget.waits.is_waiting(job.record.action)

    def _recount_action(self, action: ActionId) -> None:
        if jobs := self._by_action.get(action):
            for job in jobs:
                self._recount(job)
            self.admit()

    def _recount(self, job: Job) -> None:
        """An idle job does not count toward `slurm_max_jobs`, or parents could keep their children out."""
        if (idle := self.is_idle(job)) != (job in self._uncounted):
            (self._uncounted.add if idle else self._uncounted.discard)(job)
            self._set_cap()

    def _set_cap(self) -> None:
        reason = f"waiting to be submitted: the limit of {self._max_jobs} jobs (slurm_max_jobs) is reached"
        self.budget.set_capacity(MAX_JOBS, self._max_jobs + len(self._uncounted), reason)

    # -- events ------------------------------------------------------------------------------------------------------

    def apply(self, job: Job, event: Event) -> None:
        self.apply_all([(job, event)])

    def apply_all(self, events: Iterable[tuple[Job, Event]]) -> None:
        """The records that change are stored together, and admission runs once."""
        changed = []
        for job, event in events:
            before = job.state
            job.state, instructions = lifecycle.step(before, event)
            for instruction in instructions:
                self._perform(job, instruction)
            if Do.STORE in instructions:
                changed.append(job)
            if instructions or job.state.phase is not before.phase:
                self._index(job, before)
            if Do.NOTIFY in instructions:
                self.notify(job.record.action)
        if changed:
            task = asyncio.create_task(self._store(changed))
            self._storing.add(task)
            task.add_done_callback(self._storing.discard)
            for job in changed:
                job.storing = task
        if self._admission_due:
            self.admit()

    async def stored(self, *jobs: Job) -> str:
        """Waits until their records are stored, and `Stored` is applied. Returns the error, if there was one."""
        errors = [await asyncio.shield(task) for task in dict.fromkeys(job.storing for job in jobs) if task]
        return next(filter(None, errors), "")

    async def flush(self) -> None:
        while self._storing:
            await asyncio.wait(self._storing)

    def connect(self, job: Job, writer: asyncio.StreamWriter) -> None:
        """It replaces an earlier connection of the job's supervisor."""
        self._perform(job, Do.DISCONNECT)
        job.connection = writer
        self.apply(job, On.CONNECTED)

    def disconnect(self, job: Job, writer: asyncio.StreamWriter) -> None:
        if job.connection is writer:
            job.connection = None
            self.apply(job, On.DISCONNECTED)

    def _perform(self, job: Job, instruction: Instruction) -> None:
        state, token = job.state, job.record.token
        match instruction:
            case Do.REQUEUE:
                job.admitted_at, self._admission_due = 0.0, True
                self.budget.put_back(token)
                self._remove_record(token)
            case Do.ADOPT:
                job.budgeted, self._admission_due = self._claim(state), True
                self.budget.adopt(job.budgeted)
                self._leave_submission(job)
            case Do.RELEASE:
                self._leave_batch(job)
                self.budget.remove(token)
                self._admission_due = True
            case Do.VACATE:
                self.ends, self.last_end = self.ends + 1, time.monotonic()
                self.wake_submitter.set()
            case Do.LET_EXIT:
                self.exiting[state.record.id] = time.monotonic()
            case Do.DISCONNECT if job.connection is not None:
                job.connection.transport.abort()
            case Do.WAIVE_EXCLUSIONS if state.kind is not None:
                self.broken_nodes.waive(state.kind, time.time())
            case Cancel(id, name):
                self.to_cancel[id] = name
                self.wake_poller.set()
            case Terminate(why, grace) if job.connection is not None:
                protocol.send(job.connection, op="terminate", why=why, grace=grace)
            case Avoid(nodes, setup):
                if seconds := self.broken_nodes.add(nodes, setup, time.time()):
                    log.warning("new jobs avoid a node", node=nodes, minutes=round(seconds / 60), job=state.record.id)

    def _index(self, job: Job, before: JobState) -> None:
        """Bring the table's sets, and what waits for the job, in line with its state."""
        state, record = job.state, job.record
        if before.phase is Phase.FORGOTTEN:  # Its token may be another job's by now.
            return
        self.submitted.pop((before.record.name, before.record.index), None)
        if record.name and state.phase is not Phase.FORGOTTEN:
            self.submitted[record.name, record.index] = job
        _keep(self.live, job, state.live)
        _keep(self.terminated, job, state.phase is Phase.TERMINATED)
        if state.kind is not None:
            _keep(self.eligible.setdefault(state.kind, set()), job, state.pending and not record.held)
            if not self.eligible[state.kind]:
                del self.eligible[state.kind]
        if state.spec is not None or state.over:
            job.has_spec.set()
        if state.phase is before.phase:
            return
        if before.phase is Phase.QUEUED:
            self._leave_batch(job)
        elif before.phase is Phase.SUBMITTING and state.live:
            self._leave_submission(job)
        if state.phase is Phase.RUNNING:
            self._admission_due = True
            self.wake_submitter.set()
        else:
            self.wake_poller.set()
        self._recount(job)
        if state.over:
            job.ended.set()
        if state.phase is Phase.FORGOTTEN:
            self._remove(job)

    def _leave_submission(self, job: Job) -> None:
        """Slurm has it, or may have."""
        self.budget.ready(job.record.token)
        self._admission_due = True
        if job.state.pending and (job.record.held or self.paused(job)):
            self._check_holds()

    def _remove(self, job: Job) -> None:
        record = job.record
        del self.jobs[record.token]
        self._by_action[record.action].discard(job)
        if not self._by_action[record.action]:
            del self._by_action[record.action]
            self.budget.waits.mark(record.action, False)  # The next launch of an app starts out active.
        self._remove_record(record.token)

    def _remove_record(self, token: str) -> None:
        try:
            self._records.remove(token)
        except OSError as error:
            log.warning("cannot remove the record of a job", token=token, error=str(error))

    async def _store(self, jobs: list[Job]) -> str:
        problem = ""
        async with contextlib.AsyncExitStack() as locks:
            for token in sorted({job.record.token for job in jobs}):
                await locks.enter_async_context(self._locks.setdefault(token, asyncio.Lock()))
            records = {job: job.record for job in jobs if job.state.phase is not Phase.FORGOTTEN}
            try:
                await asyncio.to_thread(self._records.save, *(each for each in records.values() if each.name))
            except OSError as error:
                problem = str(error)
                log.warning("cannot store the record of a job", job=jobs[0].record.id, error=problem)
            for job in records:
                if job.state.phase is Phase.FORGOTTEN:  # meanwhile
                    self._remove_record(job.record.token)
        self.apply_all((job, Stored(record, problem)) for job, record in records.items())
        return problem

    def set_outage(self, message: str) -> None:
        if bool(message) != bool(self.outage):
            self.outage = message
            (log.warning if message else log.info)(f"Slurm {'does not answer' if message else 'is back'}", said=message)
            self.budget.set_capacity(SUBMISSION, 0 if message else None, "waiting to be submitted")
            self.readmit()
            self.notify_waiting()

    def notify_waiting(self) -> None:
        for job in self.jobs.values():
            if not job.record.claim:
                self.notify(job.record.action)


def _keep(jobs: set[Job], job: Job, member: bool) -> None:
    (jobs.add if member else jobs.discard)(job)
