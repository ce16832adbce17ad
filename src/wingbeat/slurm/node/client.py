"""What every process that speaks for a job or a node does: it greets, takes one launch, and delivers its result."""

from __future__ import annotations

import asyncio
import os
import socket
import time
from abc import ABC, abstractmethod
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

from wingbeat.slurm.node import protocol
from wingbeat.slurm.node.link import Link

DELIVERY_SECONDS = 10.0
"""How long a finished job keeps its allocation for the server. Then it leaves its result in a file."""


class JobClient(ABC):
    """`jobs` has the file that names the server. `folder` is private."""

    def __init__(self, jobs: Path, name: str, index: int, folder: str, elapsed: float) -> None:
        array = os.environ.get("SLURM_ARRAY_JOB_ID")
        self._hello = protocol.Hello(
            name=name,
            index=index,
            claim=os.urandom(16).hex(),
            id=f"{array}_{index}" if array else os.environ.get("SLURM_JOB_ID", ""),
            host=os.environ.get("SLURMD_NODENAME") or socket.gethostname(),
            folder=folder,
        )
        self._result = jobs / f"{name}.{index}{protocol.RESULT}"
        self._began = time.monotonic() - elapsed
        self._link = Link(jobs, self._greeting, self._handle)
        self._request: dict[str, Any] = {}
        self._done = asyncio.Event()
        self._background: set[asyncio.Task[None]] = set()
        self._terminated = self._dismissed = self._asked_to_end = False

    @abstractmethod
    async def run(self) -> int:
        """Returns the exit code."""

    @abstractmethod
    def _launch(self, request: dict[str, Any]) -> None: ...

    @abstractmethod
    def _terminate(self, note: str, grace: float) -> None: ...

    @abstractmethod
    def _give_up(self, why: str) -> None: ...

    def _greeting(self) -> protocol.Hello:
        hello, started = self._hello, bool(self._request)
        text = {name: value for name, value in os.environ.items() if _is_utf8(name + value)}
        hello.started, hello.elapsed, hello.environ = started, time.monotonic() - self._began, {} if started else text
        return hello

    def _handle(self, message: dict[str, Any]) -> None:
        if message["op"] == "launch" and not self._request and not self._done.is_set():
            self._request = message["request"]
            try:
                self._launch(self._request)
            except Exception as error:
                self._give_up(f"the task cannot be started: {error!r}")
        elif message["op"] == "terminate":
            self._asked_to_end = True
            self._terminate(f"terminating: {message['why']}", message["grace"])
        elif message["op"] == "exit":
            self._dismissed = True
            self._link.delivered.set()
            self._give_up(message["why"])

    def _check_contact(self) -> None:
        if self._link.seconds_alone > self._link.server.connect_timeout and not self._request:
            self._give_up(self._unreachable())

    def _unreachable(self) -> str:
        link = self._link
        return (
            f"{self._hello.host} cannot reach the server at {link.server.address}:{link.server.port}: "
            f"{link.problem}. Set slurm_address and slurm_port to what the nodes can reach"
        )

    async def _deliver(self) -> None:
        if self._dismissed or not self._link.undelivered():
            return None
        if self._terminated and self._link.seconds_alone:  # SIGKILL follows soon.
            return self._link.save(self._result)
        try:
            await asyncio.wait_for(self._link.delivered.wait(), DELIVERY_SECONDS)
        except TimeoutError:
            self._link.save(self._result)
        return None

    def _spawn(self, work: Coroutine[Any, Any, Any]) -> None:
        task = asyncio.create_task(work)
        self._background.add(task)
        task.add_done_callback(self._background.discard)


def _is_utf8(text: str) -> bool:
    return not any("\ud800" <= character <= "\udfff" for character in text)
