"""Applies pauses to the jobs that are pending in Slurm."""

from __future__ import annotations

from collections.abc import Mapping

import structlog

from wingbeat.slurm.commands import ADMIN_HOLD, USER_HOLD, Commands, Row
from wingbeat.slurm.events import On
from wingbeat.slurm.table import Job, JobTable

log = structlog.get_logger("wingbeat.slurm")


class Holds:
    """Compares each listing of squeue with the pauses, so a failed command, a restart and a resume while the server was
    down all need nothing further.

    `Record.held` is stored before a hold is made, and only for a job that nobody else holds. Only such a job is
    released, and only once the engine has launched it again: until then, a new server may not know its pauses."""

    def __init__(self, table: JobTable, commands: Commands) -> None:
        self._table, self._commands = table, commands
        self._problem = ""

    async def reconcile(self, rows: Mapping[Job, Row]) -> None:
        table = self._table
        pending = {job: row for job, row in rows.items() if job.state.pending and row.state == "PENDING"}
        ours = {job: row for job, row in pending.items() if job.record.held and row.reason != ADMIN_HOLD}
        paused = [job for job, row in pending.items() if (job in ours or not row.held) and table.paused(job)]
        resumed = [job for job in ours if job.state.spec is not None and not table.paused(job)]
        try:
            await self._mark([job for job in pending if job.record.held and job not in ours], held=False)
            if paused and self._others_wait():  # A held job would keep its room under submit limits and quotas.
                table.apply_all((job, On.DISPLACED) for job in paused)
            else:
                await self._hold([job for job in paused if pending[job].reason != USER_HOLD])
            await self._release(resumed)
        except OSError as error:
            self._report(f"their records cannot be written: {error}")

    def _others_wait(self) -> bool:
        table = self._table
        queued = (job for token, job in table.jobs.items() if table.budget.is_queued(token))
        return not (table.outage or all(map(table.paused, queued)))

    async def _hold(self, jobs: list[Job]) -> None:
        await self._mark(jobs, held=True)
        if ids := [job.record.id for job in jobs if job.state.pending]:
            self._report(await self._commands.hold(ids))

    async def _release(self, jobs: list[Job]) -> None:
        jobs = sorted(jobs, key=lambda job: -self._table.budget.priority(job.record.queue))
        if ids := [job.record.id for job in jobs if job.state.pending]:
            self._report(problem := await self._commands.release(ids))
            if not problem:
                await self._mark(jobs, held=False)

    async def _mark(self, jobs: list[Job], *, held: bool) -> None:
        """Raises OSError."""
        jobs = [job for job in jobs if job.state.pending]
        self._table.apply_all((job, On.HELD if held else On.RELEASED) for job in jobs)
        if problem := await self._table.stored(*jobs):
            raise OSError(problem)

    def _report(self, problem: str) -> None:
        if problem and problem != self._problem:
            log.warning("cannot hold or release jobs; trying again at the next poll", said=problem)
        self._problem = problem
