"""A Slurm cluster as a `Machine`. It assembles the table of jobs, the submitter, the poller and the listener."""

from __future__ import annotations

import asyncio
import contextlib
import re
import ssl
import sys
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from wingbeat.concurrency.supervisor import cancel, supervise
from wingbeat.database.samples import Point
from wingbeat.machine import LaunchError, LaunchSpec, ProcessState, ProcessStatus
from wingbeat.machine.launch.confinement import Confinement
from wingbeat.machine.protocol import BatchJob, impossible
from wingbeat.resources import ActionId
from wingbeat.scheduling.budget import Budget, Capacity, Queue
from wingbeat.slurm import options as sbatch
from wingbeat.slurm.checks import refuse_earlier_jobs
from wingbeat.slurm.commands import Commands
from wingbeat.slurm.environment import launch_request
from wingbeat.slurm.events import Killed, On, Withdrawn
from wingbeat.slurm.files import JobFiles, Records
from wingbeat.slurm.jobs import JobState, Record
from wingbeat.slurm.listener import FindLogMask, FindService, Listener
from wingbeat.slurm.node import protocol
from wingbeat.slurm.poller import Poller
from wingbeat.slurm.reasons import lacks_capacity
from wingbeat.slurm.site import Demand, Site
from wingbeat.slurm.submitter import Submitter
from wingbeat.slurm.table import JobTable

KILL_SECONDS = 5.0
"""Beyond the grace period. After that, the job is left to scancel."""
_DEADLOCK = (
    "All {} running jobs of this server are waiting for other actions. If they hold what this job needs, that is a "
    "deadlock: run parents on the server's node (no resources and no queue), or set WINGBEAT_SUSPEND_AFTER for them"
)


class SlurmMachine:
    """See `Machine` in machine/protocol.py. Each launch needs a `LaunchSpec.job`. Raises OSError."""

    def __init__(
        self,
        site: Site,
        *,
        state_dir: Path,
        logs: Iterable[Path],
        host: str,
        tls: ssl.SSLContext,
        authority: str,
        confinement: Confinement,
        variables: Mapping[str, str],
        budget: Budget,
        quotas: bool = True,
        optimize: bool = True,
    ) -> None:
        """It listens on `host`, with a certificate for `protocol.SERVER_NAME` that `authority` has signed.
        `variables` are those that the server passes to every launch. `budget` is that of the server's node, whose
        priorities, pauses and waits apply to jobs too. `quotas` says whether its quotas do. Without `optimize`, tasks
        start without the patches of sdk/runtime/optimizations.py."""
        self._optimize = optimize
        self.site, self._host, self._tls, self._authority = site, host, tls, authority
        self._confinement, self._variables = confinement, variables
        self._records = Records(state_dir)
        self.marker = self._records.identity.mark
        self._files = JobFiles(site.folder, self.marker)
        self.budget = _budget_beside(budget, quotas=quotas)
        self._table, commands = JobTable(self._records, self.budget, site.max_jobs), Commands()
        self.turns = self._table.slots
        self._listener = Listener(self._table, self._records.identity.key, logs, self._request)
        self._submitter = Submitter(self._table, commands, self._files, site.poll_interval)
        self.poller = Poller(self._table, commands, self._files, site.poll_interval, self._listener.replay)
        self.connect_worker = self._listener.worker
        self.apps_route: protocol.AppsRoute | None = None
        self._loops: list[asyncio.Task[None]] = []
        self._sampled: dict[str, Point] = {}

    def mask_logs(self, find: FindLogMask) -> None:
        """Call it before `start`."""
        self._listener.find_mask = find

    def relay_to(self, find: FindService) -> None:
        self._listener.find_service = find

    async def check_first_start(self) -> None:
        """Call it before `start`, which records the port. Raises WrongSetting."""
        if not self._records.identity.port:
            await refuse_earlier_jobs(self._files)

    async def start(self) -> None:
        await self._table.load()
        identity, listen = self._records.identity, partial(self._listener.start, self._host, tls=self._tls)
        try:
            identity.port = await listen(self.site.port or identity.port)
        except OSError:
            if self.site.port:
                raise
            identity.port = await listen(0)
        self._records.save_identity(identity)
        server = protocol.Server(
            self.site.address, identity.port, identity.key, self._authority, self.site.connect_timeout
        )
        await asyncio.to_thread(self._files.announce, server._asdict())
        self._loops = [supervise("Slurm submitter", self._submitter.run), supervise("Slurm poller", self.poller.run)]

    async def stop(self, *, keep: bool = True) -> None:
        """Jobs always outlive the server: they may have waited for days to start."""
        self._listener.close()
        await cancel(*self._loops)
        await self._table.flush()
        if self.poller.may_cancel:
            await self.poller.cancel_jobs()

    def batch_job(self, demand: Demand, label: str) -> BatchJob:
        """Raises LaunchError."""
        options, minutes = self.site.job_options(demand, self.poller.partitions)
        name = re.sub(r"[^A-Za-z0-9_.]", "_", label)[-40:] or "task"
        return BatchJob(name=name, options=sbatch.words(options), setup=self.site.setup, minutes=minutes)

    async def tokens(self) -> list[str]:
        return sorted(self._table.jobs)

    async def launch(self, spec: LaunchSpec) -> None:
        if why := impossible(spec.argv, {**spec.env, **spec.secret_env}):
            raise LaunchError("InvalidCommand", f"It cannot be started: {why}.")
        self._table.add(spec)

    async def observe(self, token: str) -> ProcessStatus:
        table = self._table
        if (job := table.jobs.get(token)) is None:
            return ProcessStatus(state=ProcessState.UNKNOWN)
        state, notes, queued = job.state, "", self.budget.is_queued(token)
        at_limit = queued and state.kind is not None and self._submitter.limits.covers(state.kind)
        if table.outage:
            notes = f"Slurm does not answer: {table.outage}"
        elif job.record.held:
            notes = table.paused(job)
        elif self.poller.only_parents and (at_limit or (state.row and lacks_capacity(state.row))):
            notes = _DEADLOCK.format(self.poller.only_parents)
        elif state.pending and job.record.avoids_until:
            nodes = table.broken_nodes.in_force(state.kind, time.time())[0] if state.kind else []
            notes = f"It avoids {','.join(nodes) or 'nodes'} for a while, because jobs have failed there"
        if queued:
            reason = ". ".join(filter(None, (self.budget.reason(token), notes)))
            return ProcessStatus(state=ProcessState.WAITING, reason=reason)
        return state.status(notes, f"{self.site.address}:{self._records.identity.port}")

    def withdraw(self, token: str, *, from_slurm: bool) -> None:
        """Forget a launch that has not been submitted or, with `from_slurm`, that the server has held. It may be
        launched again. A new job would be free of someone else's hold, and only `Holds` has a listing that is recent
        enough to rule one out."""
        if job := self._table.jobs.get(token):
            self._table.apply(job, Withdrawn(from_slurm))

    def submitted(self) -> list[JobState]:
        """The jobs that Slurm has accepted, and that have not ended."""
        return [job.state for job in self._table.jobs.values() if job.state.live and job.state.record.id]

    def placement(self, token: str) -> str:
        """Its job and node, once it has started."""
        job = self._table.jobs.get(token)
        return job.state.placement if job else ""

    def had_memory_kill(self, token: str) -> bool:
        return False  # Its supervisor relays nothing after one.

    async def kill(self, token: str, *, why: str, grace: float = 5.0) -> None:
        if (job := self._table.jobs.get(token)) is None or job.ended.is_set():
            return
        self._table.apply(job, Killed(why, time.time(), grace))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(grace + KILL_SECONDS):
                await job.ended.wait()
        self._table.apply(job, Killed(why, time.time(), None))
        await job.ended.wait()

    async def forget(self, token: str, *, keep_work: bool = False) -> None:
        await self.kill(token, why="superseded")  # It may be a pending job of an earlier server.
        self._listener.forget(token)
        if job := self._table.jobs.get(token):
            self._table.apply(job, On.FORGOTTEN)

    async def no_redirects(self, interpreter: str, preload: tuple[str, ...] = ()) -> str:
        return "jobs have no port redirection"

    async def listening(self, token: str) -> list[int]:
        job = self._table.jobs.get(token)
        return list(job.state.ports) if job else []

    def set_waiting(self, action: ActionId, waiting: bool) -> None:
        self.budget.waits.mark(action, waiting)

    def on_change(self, callback: Callable[[ActionId], None]) -> None:
        self._table.changes.callbacks.append(callback)

    def usage(self) -> Iterator[tuple[Record, Point]]:
        """The measurements that have arrived since the last call."""
        points = {token: job.state.usage for token, job in self._table.jobs.items() if job.state.usage}
        before, self._sampled = self._sampled, points
        return iter([(self._table.jobs[token].record, x) for token, x in points.items() if x is not before.get(token)])

    async def memory_in_use(self, tokens: Collection[str]) -> dict[str, int]:
        """Bytes, as last reported by those of these launches that are jobs."""
        points = {token: job.state.usage for token in tokens if (job := self._table.jobs.get(token))}
        return {token: point.memory for token, point in points.items() if point and point.memory}

    def _request(self, spec: LaunchSpec, hello: protocol.Hello) -> dict[str, Any]:
        credential, mark = self._confinement.variables(spec), self._files.mark
        request = launch_request(
            spec, hello, of_server=self._variables, credential=credential, marker=mark, apps=self.apps_route
        )
        return request | {"optimize": self._optimize}


def _budget_beside(node: Budget, *, quotas: bool) -> Budget:
    """Slurm assigns the resources, so only quotas bound them. The limits and rates of queues stay with `node`."""
    capacity = Capacity(
        cpus=sys.maxsize,
        memory=sys.maxsize,
        gpus=sys.maxsize,
        devices=("assigned by Slurm",),
        queues={name: Queue(priority=queue.priority) for name, queue in node.settings.queues.items()},
        quotas=node.settings.quotas if quotas else {},
    )
    budget = Budget(capacity)
    budget.follow(node)
    return budget
