"""Reports where a relaunch differs from the earlier launches: in the log, as an event, or by failing the task."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import json
from collections.abc import Callable
from importlib import import_module
from typing import Any

from ..runtime.secret_sources import read_secrets
from ..runtime.secret_values import masked
from .contract import DIFFERENCE_KEY, MODE_VARIABLE
from .journal import in_background, say

ADVICE = "Move clocks, random numbers and other outside state into a @flyte.trace function or a child, and sort sets"
MISMATCH_CODE = "ReplayMismatch"
MAX_WARNINGS = 3
SEND_DELAYS = (0, 1, 2, 4, 8, 15, 30, 60, 120)
"""Seconds before each try to send an event."""
LAST_WAIT = 20.0
"""How long a task that has finished waits for the server to take its events."""


def action_id(action: Any, name: str = "") -> Any:
    """The identifier of the SDK's `ActionID`, or of another action of its run."""
    ids = import_module("flyteidl2.common.identifier_pb2")
    run = ids.RunIdentifier(org=action.org, project=action.project, domain=action.domain, name=action.run_name)
    return ids.ActionIdentifier(run=run, name=name or action.name)


async def put_state(controller: Any, action: Any, state: dict[str, Any]) -> Any:
    """Send a state of the action to the server, once."""
    request = import_module("flyteidl2.workflow.state_service_pb2").PutRequest
    message = request(action_id=action_id(action), state=json.dumps(state))

    async def put() -> Any:
        return await controller._state_service.put(message)

    return await controller._run_coroutine_in_controller_thread(put())


def ways_on(action: Any) -> str:
    """How to continue after a refused relaunch of the SDK's `ActionID`."""
    return (
        f"To continue, add `--recover {action.run_name}` to `wingbeat run`; the calls that differ then run again. "
        f"With {MODE_VARIABLE}=warn in its env_vars, a task goes on despite a difference."
    )


class Differences:
    """Decides whether a difference fails one launch, and reports it. No text has a secret.

    Only the first mismatch is reported, because later ones follow from it. Once `error` is set, the task ends with it.
    """

    def __init__(self, task: str, action: Any, controller: Any, *, attempt: int, events: bool, strict: bool) -> None:
        self._task, self._action, self._controller = task, action, controller
        self._attempt, self._events = attempt, events
        self.strict = strict
        """False if the user has chosen `warn`."""
        self.may_differ = False
        """The task may make other calls than before: it is a user retry, or has resumed from its checkpoint."""
        self.advice = ADVICE
        self.found = False
        self.error = ""
        self.error_code = MISMATCH_CODE
        """The message and code with which the task fails."""
        self.on_error: Callable[[], None] = lambda: None
        self._secrets = read_secrets()
        self._context = contextvars.copy_context()  # A reusable worker finds the action's log by it.
        self._warnings: set[str] = set()
        self._notices: dict[str, object] = {}
        self._sending: list[concurrent.futures.Future[None]] = []

    @property
    def refuses_other_calls(self) -> bool:
        return self.strict and not self.may_differ

    @property
    def sending(self) -> bool:
        return not all(each.done() for each in self._sending)

    def mask(self, text: str) -> str:
        return masked(text, self._secrets)

    def has_secret(self, data: bytes) -> bool:
        return bool(self._secrets) and self.mask(text := data.decode(errors="replace")) != text

    def mismatch(self, what: str, advice: str = "") -> None:
        """The task makes other calls than before, or a call that had ended would run again."""
        if self.found:
            return
        self.found = True
        if self.refuses_other_calls:
            self._refuse(what, advice or self.advice)
        else:
            self._report(what, f" The task goes on, and may repeat work. {advice or self.advice}")

    def wrong_result(self, what: str, advice: str) -> None:
        """Skipping a call gives the task something else than running it would. That also fails a user retry."""
        if self.strict:
            self._refuse(what, advice)
        else:
            self.warn(f"{what}. {advice}")

    def fail(self, message: str, code: str) -> None:
        """For any thread. The first failure counts."""
        if self.error:
            return
        self.found = True
        self.error_code = code
        self.error = self.mask(message)
        self._send_later(self.error)
        self.on_error()

    def warn(self, what: str) -> None:
        """For a difference after which the result is still one that an uninterrupted task could have."""
        if not (self.found or what in self._warnings) and len(self._warnings) < MAX_WARNINGS:
            self._warnings.add(what)
            self._report(what, "")

    def notify(self, what: str) -> None:
        """For what a relaunch would not repeat exactly. For any thread."""
        token = object()
        if len(self._notices) < MAX_WARNINGS and self._notices.setdefault(what, token) is token:
            self._context.copy().run(say, message := self.mask(f"in {self._task}, {what}"))
            self._send_later(message)

    async def put(self, state: dict[str, Any]) -> Any:
        return await put_state(self._controller, self._action, state)

    async def flush(self) -> None:
        if self.sending:
            await asyncio.wait([asyncio.wrap_future(each) for each in self._sending], timeout=LAST_WAIT)

    def _refuse(self, what: str, advice: str) -> None:
        self.fail(self._message(what, f" Nothing was started twice. {advice}. {ways_on(self._action)}"), MISMATCH_CODE)

    def _message(self, what: str, advice: str) -> str:
        return self.mask(f"{self._task} differs from its earlier launch: {what}.{advice}")

    def _report(self, what: str, advice: str) -> None:
        self._context.copy().run(say, message := self._message(what, advice))
        self._send_later(message)

    def _send_later(self, message: str) -> None:
        if self._events:
            state = {DIFFERENCE_KEY: {"attempt": self._attempt, "message": message}}
            self._sending.append(in_background(self._send(state)))

    async def _send(self, state: dict[str, Any]) -> None:
        for delay in SEND_DELAYS:
            await asyncio.sleep(delay)
            with contextlib.suppress(Exception):  # The server may be restarting.
                await self.put(state)
                return
