"""The supervisor of one node in a job with several. The job's coordinator is its server."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import os
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

from wingbeat.machine.forkserver.monitor import Child
from wingbeat.machine.system.port_guard import Address
from wingbeat.slurm.node import protocol
from wingbeat.slurm.node.link import Link
from wingbeat.slurm.node.owners import ends_of
from wingbeat.slurm.node.supervisor import JobSupervisor

LONGEST_TEXT = 100_000
"""Characters of an error's message or traceback."""


class Member(JobSupervisor):
    def __init__(self, jobs: Path, name: str, index: int, folder: str, elapsed: float, **coordinator: Any) -> None:
        """`coordinator` has the fields in which it differs from the server that `jobs` names."""
        to_server = Link(jobs, self._greeting, self._handle)
        server = to_server.server._replace(**coordinator)
        Path(folder, protocol.SERVER_FILE).write_text(json.dumps(server._asdict()))
        super().__init__(Path(folder), name, index, folder, elapsed)
        self._to_server = to_server
        self._task.ask_peer = self._ask_peer
        self._questions: dict[int, Callable[[bool], None]] = {}
        self._numbers = itertools.count()

    async def run(self) -> int:
        """Any other code than 0 makes srun kill all nodes' ranks, without a grace period."""
        await super().run()
        return 0 if self._request and not self._link.undelivered() else 1

    def _launch(self, request: dict[str, Any]) -> None:
        listener = socket.socket(socket.AF_UNIX)
        listener.bind(request["rank_socket"])
        listener.listen()
        self._spawn(asyncio.start_unix_server(self._take_failure, sock=listener))
        super()._launch(request)

    def _ask_peer(self, source: Address, destination: Address, decide: Callable[[bool], None]) -> None:
        """Of other machines, only this user's processes on the job's nodes may connect to the ranks."""
        self._questions[question := next(self._numbers)] = decide
        self._link.post(event="who", question=question, source=source, destination=destination)

    def _on_exit(self, child: Child) -> None:
        if child.port_guard is not None:
            self._link.post(event="made", connections=child.port_guard.outgoing.made())
        super()._on_exit(child)

    def _handle(self, message: dict[str, Any]) -> None:
        if message["op"] == "who":
            guard = self._child.port_guard if self._child else None
            own = guard is not None and guard.outgoing.owner(ends_of(message)) == os.geteuid()
            self._link.post(event="owner", question=message["question"], own=own)
        elif message["op"] == "owner":
            self._questions.pop(message["question"])(message["own"])
        else:
            super()._handle(message)

    async def _take_failure(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, ValueError):
            failure = json.loads(await reader.read())
            if self._child is not None and (error := failure.get("error")):
                for name in ("message", "code", "traceback"):
                    masked = self._child.log.masker.mask(error[name].encode(errors="replace"))
                    error[name] = masked.decode(errors="replace")[:LONGEST_TEXT]
            self._link.post(event="failed", failure=failure)

    def _on_sigterm(self) -> None:
        if not self._terminated and not self._done.is_set():
            self._link.post(event="terminating")
        super()._on_sigterm()

    def _give_up(self, why: str) -> None:
        if self._request and self._child is None:
            self._link.post(event="gave_up", why=why)
        super()._give_up(why)

    def _unreachable(self) -> str:
        link = self._link
        return (
            f"{self._hello.host} cannot reach the job's first node at {link.server.address}:{link.server.port}: "
            f"{link.problem}. Use a queue whose nodes accept connections from each other"
        )
