"""The server's connection to one zygote."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

from wingbeat.common.crashpoints import crash_point
from wingbeat.machine.forkserver.stamps import changed
from wingbeat.machine.system import host

PROTOCOL = 1
ANSWER_SECONDS = 30.0
FORGET_SECONDS = 0.1


class ZygoteError(Exception):
    """A zygote did not start, did not answer, or refused."""


class ZygoteRefusal(ZygoteError):
    """The zygote has responded with an error."""


class Zygote:
    """A connection to one zygote."""

    def __init__(
        self, path: Path, on_event: Callable[[Zygote, dict[str, Any]], None], on_lost: Callable[[Zygote], None]
    ) -> None:
        self.path = path
        self.hello: dict[str, Any] = {}
        self.process: subprocess.Popen[bytes] | None = None
        self.lost = False
        self.retired = False
        self.private = False
        """Started by `start_private`, whose caller decides when it retires."""
        self.cleanup: Callable[[], None] = lambda: None
        """Called when it has exited."""
        self._on_event = on_event
        self._on_lost = on_lost
        self._answers: dict[int, asyncio.Future[dict[str, Any]]] = {}
        self._forgotten: list[str] = []
        self._number = 0
        self._writer: asyncio.StreamWriter | None = None
        self._task: asyncio.Task[None] | None = None

    @property
    def mode(self) -> str:
        return str(self.hello.get("mode", ""))

    def usable(self) -> bool:
        """False if its socket was removed, or packages were installed after it imported them."""
        return not self.lost and self.path.exists() and not changed(self.hello.get("stamps", {}))

    async def connect(self) -> None:
        """Raises ZygoteError when nothing answers there, or something of another user's."""
        try:
            reader, writer = await asyncio.open_unix_connection(str(self.path), limit=64 * 1024 * 1024)
        except OSError as error:
            raise ZygoteError(f"cannot connect to {self.path}: {error}") from error
        pid, uid = host.peer(writer.get_extra_info("socket"))
        if uid != os.getuid():
            writer.close()
            raise ZygoteError(f"{self.path} belongs to another user (uid {uid})")
        self._writer = writer
        self._task = asyncio.create_task(self._read(reader), name=f"zygote-{self.path.name}")
        try:
            self.hello = await self.request("hello", timeout=10.0)
            if self.hello.get("protocol") != PROTOCOL:
                raise ZygoteError(f"the zygote on {self.path} uses protocol {self.hello.get('protocol')}")
        except ZygoteError:
            if pid and self.hello == {} and not self.lost:
                # It holds the socket and does not answer: stopped, or stuck. Nothing will come of it.
                with contextlib.suppress(OSError):
                    os.kill(pid, signal.SIGKILL)
            await self.close()
            raise

    async def request(self, op: str, *, timeout: float = ANSWER_SECONDS, **fields: Any) -> dict[str, Any]:
        """Ask, and return the answer. Raises ZygoteError."""
        if self._writer is None or self.lost:
            raise ZygoteError(f"the zygote on {self.path} is gone")
        self._number = number = self._number + 1
        answer: asyncio.Future[dict[str, Any]] = asyncio.get_running_loop().create_future()
        line = json.dumps({"id": number, "op": op, **fields}).encode() + b"\n"
        try:
            self._writer.write(line)
        except (OSError, RuntimeError) as error:
            # Its end has closed the connection, and the loop has not told us yet.
            raise ZygoteError(f"the zygote on {self.path} is gone: {error}") from error
        self._answers[number] = answer
        if op == "launch":
            crash_point("launch.sent")
        try:
            async with asyncio.timeout(timeout):
                message = await answer
        except TimeoutError:
            raise ZygoteError(f"the zygote on {self.path} did not respond to {op} within {timeout:g} s") from None
        finally:
            self._answers.pop(number, None)
        if not message.get("ok"):
            raise ZygoteRefusal(str(message.get("error", "refused")))
        return message

    def forget(self, token: str) -> None:
        """Nobody will ask for this launch any more. Told soon, for many at once."""
        if not self._forgotten:
            asyncio.get_running_loop().call_later(FORGET_SECONDS, self._tell_forgotten)
        self._forgotten.append(token)

    def _tell_forgotten(self) -> None:
        tokens, self._forgotten = self._forgotten, []
        self.notify("forget", tokens=tokens)

    def notify(self, op: str, **fields: Any) -> None:
        """Send a request without waiting for the response."""
        if self._writer is not None and not self.lost:
            with contextlib.suppress(OSError, RuntimeError):
                self._writer.write(json.dumps({"id": 0, "op": op, **fields}).encode() + b"\n")

    async def _read(self, reader: asyncio.StreamReader) -> None:
        try:
            while line := await reader.readline():
                message = json.loads(line)
                if "event" in message:
                    self._on_event(self, message)
                else:
                    answer = self._answers.get(message.get("id"))
                    if answer is not None and not answer.done():
                        answer.set_result(message)
        except (OSError, ValueError):
            pass
        finally:
            self.lost = True
            for answer in self._answers.values():
                if not answer.done():
                    answer.set_exception(ZygoteError(f"the zygote on {self.path} is gone"))
            if self._writer is not None:
                self._writer.close()
        self._on_lost(self)

    async def close(self) -> None:
        """Let go of it; it lives on."""
        self._on_lost = lambda _: None
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        if self._writer is not None:
            self._writer.close()

    def reap(self) -> None:
        """Collect its exit status if it was ours and has ended."""
        if self.process is not None:
            self.process.poll()
