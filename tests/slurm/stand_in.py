"""A stand-in for Slurm's commands, and the server's back end on top of it. It needs no root and no cluster.

What it assumes of Slurm's holds and submit limits, test_queueing.py checks against the real one."""

import asyncio
import datetime as dt
import itertools
import ssl
import time
from collections import Counter
from unittest import mock

from msgspec.structs import replace

from wingbeat.machine import LaunchSpec
from wingbeat.machine.launch.confinement import Confinement
from wingbeat.resources import ActionId, RunId
from wingbeat.scheduling.budget import Budget, Capacity, Queue
from wingbeat.scheduling.pauses import Pause, Pauses
from wingbeat.slurm import machine as assembly
from wingbeat.slurm import poller, submit_limits, submitter
from wingbeat.slurm.commands import Row
from wingbeat.slurm.errors import Unreachable, classify
from wingbeat.slurm.node.protocol import Hello
from wingbeat.slurm.site import Demand, Site

QUEUES = {"cpu": {"partition": "main"}, "urgent": {"partition": "main"}, "gpu": {"partition": "gpu"}}


def hurry(monkeypatch):
    """Shortens the back end's own delays."""
    for name, seconds in (("QUIET", 0.01), ("COALESCE", 0.1), ("GROW", 0.02)):
        monkeypatch.setattr(submitter, f"{name}_SECONDS", seconds)
    monkeypatch.setattr(submitter, "SUBMIT_INTERVAL", 0.001)
    monkeypatch.setattr(submit_limits, "AFTER_END_SECONDS", 0.01)
    monkeypatch.setattr(poller, "SOON_SECONDS", 0.01)


class Slurm:
    """Its jobs stay pending until a test starts them. `room` has the submit limit of each partition."""

    def __init__(self):
        self.rows, self.room, self.calls, self.sacct = {}, {}, [], {}
        self.options = {}
        self.limit = "QOSMaxSubmitJobPerUserLimit"
        self.down = self.scontrol_error = ""
        self._partitions, self._ids = {}, itertools.count(1)

    def _answer(self, *call):
        self.calls.append(call)
        if self.down:
            raise Unreachable(self.down)

    def count(self, command):
        return sum(call[0] == command for call in self.calls)

    async def submit(self, options, script):
        given = {name: value for name, _, value in (word[2:].partition("=") for word in options)}
        count, partition = int(given.get("array", "0-0")[2:]) + 1, given["partition"]
        self._answer("sbatch", count)
        if sum(self._partitions[id] == partition for id in self.rows) + count > self.room.get(partition, 10**6):
            raise classify(self.limit)
        job = str(next(self._ids))
        for index in range(count):
            id = f"{job}_{index}" if count > 1 else job
            self.rows[id] = Row(id=id, name=given["job-name"], index=index, state="PENDING", reason="Resources")
            self._partitions[id], self.options[id] = partition, given
        return job

    async def jobs(self):
        self._answer("squeue")
        return list(self.rows.values())

    async def cancel(self, ids):
        self._answer("scancel", *ids)
        for id in ids:
            self.rows.pop(id, None)

    async def hold(self, ids):
        return self._update("hold", ids, "JobHeldUser")

    async def release(self, ids):
        return self._update("release", ids, "Resources")

    async def exclude(self, ids, nodes):
        self.calls.append(("exclude", *ids))
        for id in ids:
            self.options[id] = self.options[id] | {"exclude": nodes}
        return ""

    def _update(self, verb, ids, reason):
        self.calls.append((verb, *ids))
        for id in () if self.scontrol_error else ids:
            self.set(id, reason=reason)
        return self.scontrol_error

    def set(self, id, **fields):
        self.rows[id] = replace(self.rows[id], **fields)

    def reasons(self):
        return Counter(row.reason for row in self.rows.values())

    async def partitions(self):
        return {}

    async def limits(self):
        return {}

    async def accounted(self, names):
        return {id: Row(id=id, name=names[id], index=0, state=self.sacct[id]) for id in names if id in self.sacct}


class BackEnd:
    """The test is its plugins and its supervisors. Launches go by their tokens, which are also their actions' names."""

    def __init__(self, folder):
        self.folder, self.slurm, self.machine, self.specs = folder, Slurm(), None, {}

    async def start(self, *, max_jobs=1000, quotas=None, count_quotas=True):
        queues = {"cpu": Queue(), "gpu": Queue(), "urgent": Queue(priority=10)}
        self.node = Budget(Capacity(cpus=1, queues=queues, quotas=quotas or {}))
        site = Site(folder=self.folder / "shared", address="here", queues=QUEUES, poll_interval=0.05, max_jobs=max_jobs)
        with mock.patch.object(assembly, "Commands", lambda: self.slurm):
            self.machine = assembly.SlurmMachine(
                site,
                state_dir=self.folder / "state",
                logs=(),
                host="127.0.0.1",
                tls=ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER),
                authority="",
                confinement=Confinement(lambda spec: ""),
                variables={},
                budget=self.node,
                quotas=count_quotas,
            )
        self.machine._listener._request = lambda spec, hello: {}
        self.table = self.machine._table
        self.machine.poller._poll = self._poll = mock.AsyncMock(side_effect=self.machine.poller._poll)
        await self.machine.start()
        return self

    def pause(self, *targets):
        """Replace the pauses. Each is `server`, a run as `run:NAME`, or a queue."""
        scopes = (
            {} if x == "server" else {"run": RunId("o", "p", "d", x[4:])} if x.startswith("run:") else {"queue": x}
            for x in targets
        )
        self.node.set_pauses(Pauses(Pause(since=dt.datetime.now(dt.UTC), **scope) for scope in scopes))

    async def launch(self, *tokens, queue="cpu", run="r", project="p", task="task", depth=0, action=None, **demand):
        for token in tokens:
            self.specs[token] = spec = LaunchSpec(
                token=token,
                action=action or ActionId("o", project, "d", run, token),
                attempt=1,
                interpreter="python",
                argv=("a0",),
                env={},
                log_path="",
                queue=queue,
                depth=depth,
                job=self.machine.batch_job(Demand(queue=queue, **demand), task),
            )
            await self.machine.launch(spec)

    def id(self, token):
        return self.table.jobs[token].record.id

    def submitted(self):
        """The tokens of the jobs that Slurm has, in its order."""
        tokens = {job.record.id: token for token, job in self.table.jobs.items()}
        return [tokens[id] for id in self.slurm.rows if id in tokens]

    async def reason(self, token):
        return (await self.machine.observe(token)).reason

    async def run(self, token):
        """Slurm starts the job, and its supervisor claims the launch."""
        record = self.table.jobs[token].record
        self.slurm.set(record.id, state="RUNNING", reason="")
        hello = Hello(name=record.name, index=record.index, claim="c", id=record.id, host="node", folder="")
        assert await self.machine._listener._greet(self.table.jobs[token], hello, mock.Mock()) == ""

    async def report(self, token, **exit):
        """Its supervisor reports the task's exit."""
        message = {"event": "exit", "number": 1, "exit": {"ended_at": time.time()} | exit}
        await self.machine._listener._handle(self.table.jobs[token], message, None, live=True)

    def amend(self, token, **fields):
        """Pretend that its record has these."""
        job = self.table.jobs[token]
        job.state = replace(job.state, record=replace(job.record, **fields))

    def file(self, token, suffix):
        record = self.table.jobs[token].record
        return self.machine._files.folder / f"{record.name}.{record.index}{suffix}"

    async def end(self, *tokens):
        for token in tokens:
            job = self.table.jobs[token]
            if not job.record.claim:
                await self.run(token)
            await self.report(token, code=0)
            del self.slurm.rows[job.record.id]
            await self.machine.forget(token)

    async def until(self, condition):
        deadline = time.monotonic() + 30
        while not condition():
            assert time.monotonic() < deadline, (self.submitted(), self.slurm.reasons(), self.slurm.calls[-20:])
            await asyncio.sleep(0.005)

    async def polls(self, count=3):
        """Waits until so many polls have begun: long enough for whatever the back end was going to do. Calls of squeue
        are no measure of that, because the submitter makes some too."""
        target = self._poll.call_count + count
        await self.until(lambda: self._poll.call_count >= target)

    async def has(self, count):
        """Waits until Slurm has so many jobs, and checks that it stays at that."""
        await self.until(lambda: len(self.submitted()) >= count)
        await self.polls()
        assert len(self.submitted()) == count
        return self.submitted()
