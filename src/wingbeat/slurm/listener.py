"""The server's end of the supervisors' connections. The protocol is described in node/protocol.py."""

from __future__ import annotations

import asyncio
import contextlib
import hmac
import json
import os
import ssl
import time
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any

import msgspec
import structlog

from wingbeat.common.crashpoints import crash_point
from wingbeat.database.samples import Point
from wingbeat.machine import LaunchSpec
from wingbeat.machine.forkserver.output import Log
from wingbeat.machine.launch.spawner import secret_files_unsupported
from wingbeat.plugins.common.mask import NO_MASK, Mask
from wingbeat.sdk.reusable.server import notice_silence
from wingbeat.slurm.events import Greeted, Measured, On, Received, Reported, Serving
from wingbeat.slurm.jobs import End, Phase, refusal
from wingbeat.slurm.lifecycle import dismissal
from wingbeat.slurm.node import protocol
from wingbeat.slurm.node.protocol import Hello
from wingbeat.slurm.node.relay import Streams, splice
from wingbeat.slurm.table import Job, JobTable

FindService = Callable[[str], tuple[str, int]]
"""The address on this node of a `Hello.relay`."""
FindLogMask = Callable[[str], Awaitable[Mask]]
"""The mask of the run that the log at a path belongs to. Raises OSError."""
HELLO_SECONDS = 30.0
SPEC_SECONDS = 60.0
"""After a restart: how long a job that has started waits for its plugin to launch it again."""
OPEN_LOGS = 8
"""For each supervisor. A reusable worker has a log for each of its actions."""
log = structlog.get_logger("wingbeat.slurm")


class OpenLogs:
    """The logs that one supervisor has written to last. They stay open, since opening one lists its folder."""

    def __init__(self, folders: tuple[str, ...]) -> None:
        self._folders = folders
        self._open: dict[str, Log] = {}

    async def get(self, path: str, limit: int) -> Log | None:
        """None for a path outside the folders."""
        if not os.path.normpath(path).startswith(self._folders):
            return None
        found = self._open.pop(path, None)
        found = self._open[path] = found if found and not found.broken else await asyncio.to_thread(_open, path, limit)
        if len(self._open) > OPEN_LOGS:
            self._open.pop(next(iter(self._open))).close()
        return found

    def close(self) -> None:
        while self._open:
            self._open.popitem()[1].close()


def _open(path: str, limit: int) -> Log:
    file = Path(path)
    pieces = (each.suffix[1:] for each in file.parent.glob(f"{file.name}.*"))
    return Log(path, limit, piece=max((int(piece) for piece in pieces if piece.isdecimal()), default=0))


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
        self.find_mask: FindLogMask | None = None
        """A supervisor masks only its task's own secrets, so that a node gets no others."""
        self.find_service: FindService | None = None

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
        hello = None
        try:
            async with asyncio.timeout(HELLO_SECONDS):
                if not hmac.compare_digest(await reader.readexactly(len(self._key)), self._key.encode()):
                    return None
                hello = msgspec.json.decode(await reader.readline(), type=Hello)
            notice_silence(writer)
            if hello.relay and self.find_service:
                service = await asyncio.open_connection(*self.find_service(hello.relay))
                return await splice((reader, writer), service)
            job = self._table.submitted.get((hello.name, hello.index))
            if hello.protocol != protocol.VERSION:
                why = f"this server has version {protocol.VERSION} of the job protocol, not {hello.protocol}"
            elif job is None or hello.worker:
                why = dismissal(job.state if job else None, hello)
            else:
                why = await self._greet(job, hello, writer)
            if why or job is None:
                protocol.send(writer, op="exit", why=why)
            elif hello.worker:
                self._workers.setdefault(job.record.token, asyncio.Queue()).put_nowait((reader, writer))
                await writer.wait_closed()
            else:
                await self._supervise(job, reader, writer)
        except (OSError, EOFError) as error:
            log.debug("the connection of a job ended", error=repr(error))
        except (ValueError, LookupError, TypeError, msgspec.MsgspecError) as error:
            log.warning("cannot handle a message of a job", job=hello and hello.id, error=repr(error))
        finally:
            self._writers.discard(writer)
            writer.close()

    async def _greet(self, job: Job, hello: Hello, writer: asyncio.StreamWriter) -> str:
        """Send the launch to a supervisor that lacks it, once its claim is stored. Returns why it must exit."""
        if job.state.pending and job.state.spec is None and not hello.started:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(SPEC_SECONDS):
                    await job.has_spec.wait()
        crash_point("slurm.before-claim")
        self._table.apply(job, Greeted(hello, time.time()))
        if (why := dismissal(job.state, hello)) or hello.started:
            return why
        problem = await self._table.stored(job)
        state = job.state
        if state.phase is not Phase.RUNNING or state.spec is None or dismissal(state, hello):
            return f"the server cannot store its claim: {problem}" if problem else "the server has no task for this job"
        crash_point("slurm.after-claim")
        try:
            request = self._request(state.spec, hello)
        except (OSError, ValueError, LookupError, TypeError) as error:
            log.warning("cannot prepare the launch of a job", job=hello.id, error=repr(error))
            return f"the server cannot prepare its launch: {error!r}"
        protocol.send(writer, op="launch", request=request)
        crash_point("slurm.after-request")
        return ""

    async def _supervise(self, job: Job, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        protocol.send(writer, op="received", number=job.state.received)
        self._table.connect(job, writer)
        try:
            with contextlib.closing(OpenLogs(self._logs)) as logs:
                while (line := await reader.readline()).endswith(b"\n") and job.connection is writer:
                    message = json.loads(line)
                    await self._handle(job, message, logs, live=True)
                    if "number" in message:
                        protocol.send(writer, op="received", number=job.state.received)
        finally:
            self._table.disconnect(job, writer)

    async def replay(self, job: Job, messages: list[dict[str, Any]]) -> None:
        """The messages of a result file."""
        with contextlib.closing(OpenLogs(self._logs)) as logs:
            for message in messages:
                await self._handle(job, message, logs, live=False)

    async def _handle(self, job: Job, message: dict[str, Any], logs: OpenLogs, *, live: bool) -> None:
        table, kind = self._table, message["event"]
        if kind == "usage":
            table.apply(job, Measured(usage=Point(round(time.time() * 1000), message["cpus"], message["memory"])))
        elif kind == "ports":
            table.apply(job, Measured(ports=tuple(message["ports"])))
        elif kind == "frozen":
            table.apply(job, Measured(frozen=message["frozen"]))
        elif kind == "heartbeat":
            table.apply(job, Measured())
        elif kind == "listens":
            table.notify(job.record.action)
        elif kind == "log":
            target = await logs.get(message["path"], message["limit"])
            mask = await self.find_mask(target.path) if target and self.find_mask else NO_MASK
            if target and message["number"] > job.state.received:
                target.masker = mask.masker
                (target.append_masked if mask else target.append)(message["data"].encode("latin-1"))
            table.apply(job, Received(message["number"]))
        elif message["number"] > job.state.received:
            if kind in ("serving", "terminating"):
                table.apply(job, Serving(message["host"], message["port"]) if kind == "serving" else On.TERMINATING)
                await table.stored(job)
            else:
                crash_point("slurm.before-result")
                table.apply(job, Reported(self._end(job, message, live)))
                await table.stored(job)  # The supervisor exits when it is acknowledged.
                crash_point("slurm.after-result")
            table.apply(job, Received(message["number"]))

    def _end(self, job: Job, message: dict[str, Any], live: bool) -> End:
        if message["event"] == "no_namespaces":
            error = secret_files_unsupported(f"the node {job.record.host}", message["problem"])
            return refusal(error.code, error.message, time.time())
        if message["event"] == "not_isolated":
            text = (
                f"It requires authentication, but the node {job.record.host} cannot keep other users from its port: "
                f"{message['problem']}. Use another queue, or have the operator accept that with apps_open_ports"
            )
            return refusal("PortNotIsolated", text, time.time())
        end = msgspec.convert(message["exit"], End)
        # The node's clock may differ.
        at = time.time() if live else min(max(end.ended_at, job.record.started_at), time.time())
        return msgspec.structs.replace(end, ended_at=at)
