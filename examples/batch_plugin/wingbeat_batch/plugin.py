"""Runs a task's own command as a batch job. Jobs run as the server's user, without a sandbox or limits."""

import asyncio
import hashlib
import os
import shutil
import sys

from wingbeat.execution import TaskExecutionContext
from wingbeat.plugins import PermanentPluginError, Plugin, Transition
from wingbeat.plugins.attempt import Exit
from wingbeat.plugins.loading import CommonServices
from wingbeat.resources import ActionId, PluginPhase

from .jobs import READ_BYTES, BatchJob

POLL_SECONDS = 0.5
SIGNALLED = 128
"""What a shell adds to the number of the signal that ended a command."""


class BatchPlugin:
    id = "batch"
    task_types = ("batch",)
    state_version = 1

    def __init__(self, services: CommonServices) -> None:
        self.services = services
        self.watched: dict[ActionId, tuple[BatchJob, int]] = {}
        """Running jobs, and how much of their output is in the log."""
        self.poller: asyncio.Task[None] | None = None
        services.on_start(self.start)
        services.on_stop(self.stop)

    async def start(self) -> None:
        self.poller = asyncio.create_task(self.poll())

    async def stop(self) -> None:
        """Jobs keep running, and the next server finds them."""
        if self.poller:
            self.poller.cancel()

    async def poll(self) -> None:
        """One loop for all jobs, as a real batch system would be queried."""
        while True:
            await asyncio.sleep(POLL_SECONDS)
            for action, (job, offset) in list(self.watched.items()):
                if not job.running() or job.output(offset):
                    self.services.requeue(action)

    def job(self, context: TaskExecutionContext) -> BatchJob:
        """Its name follows from what the engine has stored, so a restarted server does not submit it again."""
        name = hashlib.sha256(f"{context.id}/{context.generation}".encode()).hexdigest()[:32]
        return BatchJob(self.services.data_dir / "batch" / name)

    async def handle(self, context: TaskExecutionContext) -> Transition:
        attempts, job = self.services.attempts, self.job(context)
        if not job.folder.exists():
            prepared = await attempts.prepare(context, python=sys.executable)
            if prepared.secret_files:
                raise PermanentPluginError("SecretFilesUnsupported", "batch jobs take secrets only as variables")
            job.submit(prepared.argv, {"PATH": os.defpath, "HOME": str(job.folder / "work"), **prepared.env})

        running, offset = job.running(), (context.state or {}).get("offset", 0)
        output = job.output(offset)
        more = len(output) == READ_BYTES
        if running or more:  # Only whole lines, because half a secret cannot be masked.
            output = output[: output.rfind(b"\n") + 1] or (output if more else b"")
        await attempts.log(context, output.decode(errors="replace").splitlines())
        if running or more:
            offset += len(output)
            self.watched[context.id] = job, offset
            state = {"v": self.state_version, "offset": offset}
            return Transition(phase=PluginPhase.RUNNING, state=state, again=more, logs_available=True)

        if (code := job.number("exit")) is None:
            return await attempts.finish(context, Exit(lost="the job ended without an exit code"))
        return await attempts.finish(context, Exit(signal=code - SIGNALLED) if code > SIGNALLED else Exit(code=code))

    async def abort(self, context: TaskExecutionContext) -> None:
        job = self.job(context)
        while job.running():
            job.kill()
            await asyncio.sleep(0.05)

    async def finalize(self, context: TaskExecutionContext) -> None:
        self.watched.pop(context.id, None)
        await asyncio.to_thread(shutil.rmtree, self.job(context).folder, ignore_errors=True)


def make(services: CommonServices) -> Plugin:
    return BatchPlugin(services)
