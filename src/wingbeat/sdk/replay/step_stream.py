"""The task's end of a step stream. server/web/steps.py describes its messages."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import socket
from importlib import import_module
from typing import Any
from urllib.parse import SplitResult

from .contract import LENGTH_BYTES, STEPS_PATH

OPEN_SECONDS = 5.0
"""How long the server may take to list the parent's children."""
_LINE_END = b"\r\n"


class Step:
    """A child or trace that was sent on a stream. `action` is the SDK's, and follows the server's updates."""

    def __init__(self, action: Any) -> None:
        self.action = action
        self.has_ended = False
        self.is_lost = False
        """The server has refused it, or the stream has ended. It may have started all the same."""
        self.answered: concurrent.futures.Future[None] | None = None
        """Once nobody waits for its end: completed when the server is no longer working on its submission."""
        self._news: asyncio.Future[None] | None = None

    async def wait(self, *, until_started: bool = False) -> None:
        while not (self.has_ended or self.is_lost or (until_started and self.action.started)):
            self._news = asyncio.get_running_loop().create_future()
            await self._news

    def wake(self) -> None:
        if self._news is not None and not self._news.done():
            self._news.set_result(None)


class StepStream(asyncio.Protocol):
    """One connection, for the calls of one event loop. Only `close` is for other threads.

    It repeats nothing and interprets no error: it marks such a step as lost, and its caller turns to the SDK."""

    def __init__(self, exempt: set[object]) -> None:
        """Its transport is in `exempt`, because reading from it is no work of the task's own."""
        self._loop = asyncio.get_running_loop()
        self._exempt = exempt
        self._service = import_module("flyteidl2.actions.actions_service_pb2")
        self._socket: socket.socket | None = None
        self._transport: Any = None
        self._buffer = bytearray()
        self._has_head = False
        self._steps: dict[str, Step] = {}
        self._settled = asyncio.Event()
        self.known: set[str] = set()
        """The parent's children and traces that the server had or got in any other way."""
        self.has_connected = False
        self.has_ended = False

    async def open(self, endpoint: SplitResult, parent: Any) -> None:
        """Connect, and begin to watch the children of that `ActionIdentifier`. A failure ends the stream."""
        deadline = self._loop.call_later(OPEN_SECONDS, self._end)
        try:
            self._socket = socket.socket(socket.AF_INET6 if ":" in str(endpoint.hostname) else socket.AF_INET)
            self._socket.setblocking(False)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._socket.connect_ex((endpoint.hostname, endpoint.port))  # The transport reports a refusal.
            await self._loop.create_connection(lambda: self, sock=self._socket)
            head = f"POST {endpoint.path.rstrip('/')}{STEPS_PATH} HTTP/1.1\r\nHost: {endpoint.netloc}\r\n"
            self._transport.write(f"{head}Transfer-Encoding: chunked\r\n\r\n".encode())
            self._send(self._service.WatchForUpdatesRequest(parent_action_id=parent))
            await self._settled.wait()
        except OSError:
            pass
        finally:
            deadline.cancel()
            if not self._settled.is_set():
                self._end()

    async def is_open(self) -> bool:
        """Waits until `known` is complete."""
        await self._settled.wait()
        return not self.has_ended

    def submit(self, action: Any) -> Step:
        step = self._steps[action.name] = Step(action)
        self._send(self._request_for(action))
        return step

    def abandon(self, step: Step) -> concurrent.futures.Future[None]:
        """Nobody waits for its end. The result completes when the server has answered its submission."""
        answered: concurrent.futures.Future[None] = concurrent.futures.Future()
        step.answered = answered
        answered.set_running_or_notify_cancel()  # A cancelled waiter must not cancel it.
        if step.action.started or step.is_lost or self.has_ended:
            self._forget(step)
        return answered

    def close(self) -> None:
        """The parent has ended. As with the SDK, a call that is left over then gets no result."""
        try:
            self._loop.call_soon_threadsafe(self._close)
        except RuntimeError:  # The loop is closed.
            if self._socket is not None:
                self._socket.close()

    def _close(self) -> None:
        self._steps = {name: step for name, step in self._steps.items() if step.answered is not None}
        self._end()

    def _request_for(self, action: Any) -> Any:
        """As the SDK's `Controller._bg_launch` builds it."""
        request = self._service.EnqueueRequest()
        message = request.action
        message.action_id.CopyFrom(action.action_id)
        message.parent_action_name, message.run_output_base = action.parent_action_name, action.run_output_base or ""
        message.input_uri, message.group = action.inputs_uri or "", action.group.name if action.group else ""
        if action.type == "trace":
            message.trace.CopyFrom(action.trace)
            return request
        message.task.spec.CopyFrom(action.task)
        for field in ("org", "project", "domain", "name", "version"):
            setattr(message.task.id, field, getattr(action.task.task_template.id, field))
        if action.cache_key:
            message.task.cache_key.value = action.cache_key
        queue_field = "queue" if hasattr(message.task, "queue") else "cluster"  # Its name in SDK 2.5.5.
        setattr(message.task, queue_field, action.queue or "")
        return request

    def _send(self, message: Any) -> None:
        data = message.SerializeToString()
        length = len(data).to_bytes(LENGTH_BYTES, "big")
        if not self._transport.is_closing():  # Otherwise `connection_lost` is about to be called.
            self._transport.write(b"%x\r\n%b%b\r\n" % (LENGTH_BYTES + len(data), length, data))

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport
        self._exempt.add(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._exempt.discard(self._transport)
        self._end()

    def data_received(self, data: bytes) -> None:
        buffer = self._buffer
        buffer += data
        if not self._has_head:
            if (end := buffer.find(_LINE_END * 2)) < 0:
                return
            self.has_connected = self._has_head = True
            if not buffer.startswith(b"HTTP/1.1 200 "):
                self._end()
            del buffer[: end + 2 * len(_LINE_END)]
        while not self.has_ended and (line := buffer.find(_LINE_END)) >= 0:
            start, size = line + len(_LINE_END), int(buffer[:line], 16)
            if not size:
                self._end()
            if not size or len(buffer) < start + size + len(_LINE_END):
                return
            response = self._service.WatchForUpdatesResponse.FromString(bytes(buffer[start : start + size]))
            del buffer[: start + size + len(_LINE_END)]
            if response.HasField("action_update"):
                self._take(response.action_update)
            else:
                self._settled.set()

    def _take(self, update: Any) -> None:
        if (step := self._steps.get(update.action_id.name)) is None:
            if update.phase:
                self.known.add(update.action_id.name)
            return
        if step.answered is not None:  # The SDK is cancelling its action in another thread.
            self._forget(step)
            return
        if update.phase:
            step.action.merge_state(update)
            step.has_ended = step.action.is_terminal()
        elif update.HasField("error"):
            step.is_lost = True
        else:
            step.action.started = True
        if step.has_ended or step.is_lost:
            self._forget(step)
        step.wake()

    def _forget(self, step: Step) -> None:
        self._steps.pop(step.action.name, None)
        self.known.add(step.action.name)
        if step.answered is not None:
            with contextlib.suppress(concurrent.futures.InvalidStateError):
                step.answered.set_result(None)

    def _end(self) -> None:
        self.has_ended = True
        self._settled.set()
        for step in list(self._steps.values()):
            step.is_lost = True
            self._forget(step)
            step.wake()
        if self._transport is not None:
            self._transport.abort()
        elif self._socket is not None:
            self._socket.close()
