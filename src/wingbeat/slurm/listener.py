"""The server's end of the supervisors' connections. The protocol is described in node/protocol.py."""

from __future__ import annotations

import asyncio
import contextlib
import hmac
import json
import os
import ssl
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import msgspec
import structlog

from wingbeat.crashpoints import crash_point
from wingbeat.database.samples import Point
from wingbeat.machine import LaunchSpec
from wingbeat.machine.forkserver.output import Log
from wingbeat.machine.launch.spawner import secret_files_unsupported
from wingbeat.plugins.process.results import SHUTDOWN
from wingbeat.sdk.reusable.server import notice_silence
from wingbeat.slurm.jobs import End, Job, refusal
from wingbeat.slurm.node import protocol
from wingbeat.slurm.node.protocol import Hello
from wingbeat.slurm.table import JobTable

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
HELLO_SECONDS = 30.0
SPEC_SECONDS = 60.0
"""After a restart: how long a job that has started waits for its plugin to launch it again."""
log = structlog.get_logger("wingbeat.slurm")


class Listener:
    """`request` builds what a supervisor needs to start a launch. Logs are written only below `logs`."""

    def __init__(
        self, table: JobTable, key: str, logs: Iterable[Path], request: Callable[[LaunchSpec, Hello], dict[str, Any]]
    ) -> None:
        self._table, self._key, self._request = table, key, request
        self._logs = tuple(f"{folder}/" for folder in logs)
        self._server: asyncio.Server | None = None
        self._writers: set[asyncio.StreamWriter] = set()
        self._workers: dict[str, asyncio.Queue[Streams]] = {}

    async def start(self, host: str, port: int, tls: ssl.SSLContext) -> int:
        """Returns the port. Raises OSError."""
        self._server = await asyncio.start_server(
            self._serve, host, port, ssl=tls, limit=protocol.MAX_MESSAGE, backlog=2048
        )
        return int(self._server.sockets[0].getsockname()[1])

    def close(self) -> None:
        if self._server is not None:
            self._server.close()
        for writer in list(self._writers):
            writer.transport.abort()

    async def worker(self, token: str) -> Streams:
        """Waits for the next connection that a supervisor relays from its reusable worker."""
        return await self._workers.setdefault(token, asyncio.Queue()).get()

    def forget(self, token: str) -> None:
        self._workers.pop(token, None)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.add(writer)
        try:
            async with asyncio.timeout(HELLO_SECONDS):
                if not hmac.compare_digest(await reader.readexactly(len(self._key)), self._key.encode()):
                    return
                hello = msgspec.json.decode(await reader.readline(), type=Hello)
            notice_silence(writer)
            job = self._table.submitted.get((hello.name, hello.index))
            if why := self._rejection(job, hello):
                protocol.send(writer, op="exit", why=why)
            elif job is not None and hello.worker:
                self._workers.setdefault(job.record.token, asyncio.Queue()).put_nowait((reader, writer))
                await writer.wait_closed()
            elif job is not None:
                await self._supervise(job, hello, reader, writer)
        except (OSError, EOFError, ValueError, LookupError, TypeError, msgspec.MsgspecError) as error:
            log.debug("the connection of a job ended", error=repr(error))
        finally:
            self._writers.discard(writer)
            writer.close()

    def _rejection(self, job: Job | None, hello: Hello) -> str:
        if hello.protocol != protocol.VERSION:
            return f"this server has version {protocol.VERSION} of the job protocol, not {hello.protocol}"
        if job is None or job.ended.is_set():
            return "the server no longer needs this job"
        if job.record.claim != hello.claim and (job.record.claim or hello.started):
            return f"{job.title} has already started this task"
        return ""

    async def _supervise(
        self, job: Job, hello: Hello, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        if not hello.started and (why := await self._start(job, hello, writer)):
            return protocol.send(writer, op="exit", why=why)
        if job.connection is not None:
            job.connection.transport.abort()
        job.connection = writer
        try:
            protocol.send(writer, op="received", number=job.received)
            if job.killed:
                protocol.send(writer, op="terminate", why=job.killed, grace=1.0)
            while (line := await reader.readline()).endswith(b"\n"):
                message = json.loads(line)
                await self.handle(job, message, live=True)
                if "number" in message:
                    protocol.send(writer, op="received", number=job.received)
        finally:
            if job.connection is writer:
                job.connection = None
        return None

    async def _start(self, job: Job, hello: Hello, writer: asyncio.StreamWriter) -> str:
        """Give the launch to this supervisor and no other, ever. Returns why not."""
        table, record = self._table, job.record
        if job.spec is None and not record.claim:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(job.has_spec.wait(), SPEC_SECONDS)
        if why := self._rejection(table.submitted.get((hello.name, hello.index)), hello):
            return why
        if (spec := job.spec) is None or record.end is not None:
            if record.claim:  # The server died between the claim and its answer.
                await table.finish(job, End(ended_at=time.time(), killed=job.killed or SHUTDOWN))
            table.resubmit([job])
            return "the server has no task for this job now"
        crash_point("slurm.before-claim")
        now = time.time()
        record.claim, record.id, record.host, record.started_at = hello.claim, hello.id, hello.host, now
        record.deadline = record.minutes and now - hello.elapsed + 60 * record.minutes
        job.changed_at = time.monotonic()
        await table.save(job)
        crash_point("slurm.after-claim")
        protocol.send(writer, op="launch", request=self._request(spec, hello))
        crash_point("slurm.after-request")
        table.started(job)
        return ""

    async def handle(self, job: Job, message: dict[str, Any], *, live: bool = False) -> None:
        """A message from the connection or, unless it is `live`, from a result file."""
        if message["event"] == "usage":
            job.usage = Point(round(time.time() * 1000), message["cpus"], message["memory"])
            job.memory = message["memory"]
            return
        if message["event"] == "ports":
            job.ports = message["ports"]
            return
        if message["event"] == "frozen":
            job.frozen = message["frozen"]
            return
        if message["event"] == "listens":
            self._table.notify(job.record.action)
            return
        if message["number"] <= job.received:
            return
        job.spec = None
        if message["event"] == "log":
            self._append(message["path"], message["limit"], message["data"].encode("latin-1"))
        elif message["event"] in ("serving", "terminating"):
            if message["event"] == "serving":
                job.record.address = message["host"], message["port"]
            job.record.terminating = message["event"] == "terminating"
            self._table.notify(job.record.action)
            await self._table.save(job)
        elif job.record.end is None:
            crash_point("slurm.before-result")
            self._table.exiting[job.record.id] = time.monotonic()
            end = self._end(job, message, live)
            await self._table.finish(job, end, final=not end.needs_cause)
            crash_point("slurm.after-result")
        job.received = message["number"]

    def _end(self, job: Job, message: dict[str, Any], live: bool) -> End:
        if message["event"] == "no_namespaces":
            error = secret_files_unsupported(f"the node {job.record.host}", message["problem"])
            return refusal(error.code, error.message, time.time())
        if message["event"] == "not_isolated":
            text = (
                f"It requires authentication, but the node {job.record.host} cannot keep other users from its port: "
                f"{message['problem']}. Use another queue, or have the operator accept that with slurm_open_ports"
            )
            return refusal("PortNotIsolated", text, time.time())
        end = msgspec.convert(message["exit"], End)
        # The node's clock may differ.
        at = time.time() if live else min(max(end.ended_at, job.record.started_at), time.time())
        return msgspec.structs.replace(end, ended_at=at, killed=job.killed)

    def _append(self, path: str, limit: int, data: bytes) -> None:
        if not os.path.normpath(path).startswith(self._logs):
            return
        file = Path(path)
        pieces = (each.suffix[1:] for each in file.parent.glob(f"{file.name}.*"))
        target = Log(path, limit, piece=max((int(piece) for piece in pieces if piece.isdecimal()), default=0))
        target.append(data)
        target.close()
