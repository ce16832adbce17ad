"""Gives `breakpoint()` in a task a `pdb` prompt in the user's terminal. The task opens no port: it sends each prompt
to the server, and gets the typed line back. See control/workflow/prompts.py."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import functools
import io
import itertools
import json
import os
import sys
import time
import traceback
from collections.abc import Callable
from importlib import import_module
from types import FrameType
from typing import Any

from ..needs import replace
from ..runtime.dependencies import launch_options
from ..runtime.secret_sources import read_secrets
from ..runtime.secret_values import masked
from ..runtime.termination import RUN_TASK
from ..runtime.unobserved import WINGBEAT_FOLDER
from .contract import DEBUGGED_KEY, PROMPT_KEY, PROMPT_LENGTH
from .differences import put_state
from .journal import say

NO_TERMINAL, QUIT = "NoTerminal", "DebuggerQuit"
"""Error codes."""
OUTAGE_SECONDS = 120.0
"""How long a stopped task waits for a server that does not respond."""
RETRY_SECONDS, REQUEST_SECONDS = 0.5, 20.0
"""With a timeout, idleness.py does not take a stopped task for an idle one."""
_REPLICAS = ". If the server has several replicas, reach it through its Service or ingress, not `kubectl port-forward`"
_RUNTIME = ("flyte", "wingbeat", "_wingbeat", "asyncio", "concurrent", "threading")
"""The packages that call a task's function, and that carry its calls of other tasks."""
_STANDARD_LIBRARY = os.__file__.rpartition("/")[0] + "/"

_current: contextvars.ContextVar[Attempt | None] = contextvars.ContextVar("wingbeat_debuggable", default=None)


class Process:
    """The attempts that run here. They share modules and globals, so once a command has been typed for one, no result
    of this process may be reused. The server learns that before the command runs."""

    def __init__(self) -> None:
        self.attempts: set[Attempt] = set()
        self.is_debugged = False
        self.stopped_at = 0.0
        """When a task was last seen waiting at a prompt, by the monotonic clock."""

    def find_attempt(self) -> Attempt | None:
        """A thread that the task starts has no context."""
        only = list(self.attempts)
        return _current.get() or (only[0] if len(only) == 1 else None)

    def mark_debugged(self) -> None:
        self.is_debugged = True
        for attempt in list(self.attempts):
            attempt.mark_debugged()


PROCESS = Process()


class Attempt:
    """One running task. Once `failure` is set, the task ends with it, even if its code catches the exception."""

    def __init__(self, action: Any, controller: Any, task: Any, *, has_relay: bool) -> None:
        self._action, self._controller = action, controller
        self._package = str(getattr(getattr(task, "func", None), "__module__", "")).partition(".")[0]
        self._has_relay = has_relay
        self._pid = os.getpid()
        self._is_marked = False
        self.failure: Exception | None = None

    def fail(self, message: str, code: str = NO_TERMINAL) -> Exception:
        """Without a retry, which would stop at the same place."""
        self.failure = self.failure or import_module("flyte.errors").NonRecoverableError(message, code=code)
        return self.failure

    def check_reachable(self, place: str) -> None:
        if os.getpid() != self._pid:
            raise self.fail(f"the breakpoint at {place} is in a subprocess; run that code in the task's own process")
        if not (self._has_relay and hasattr(self._controller, "_run_coroutine_in_controller_thread")):
            raise self.fail(
                f"the breakpoint at {place} cannot reach a terminal from this task. Remove it, or debug the task on "
                "your machine with `flyte run --local`"
            )

    def is_users(self, frame: FrameType) -> bool:
        file = frame.f_code.co_filename
        is_installed = file.startswith(("<", _STANDARD_LIBRARY)) or "-packages/" in file
        return _package_of(frame) == self._package or not (is_installed or _is_runtime(frame))

    def runs(self, frame: FrameType) -> bool:
        """Whether the frame, in this thread, is of the user's code in this attempt, or of a library that it calls."""
        callers = itertools.takewhile(lambda each: not _is_runtime(each), dict(traceback.walk_stack(frame)))
        return PROCESS.find_attempt() is self and any(map(self.is_users, callers))

    def mark_debugged(self) -> None:
        if not self._is_marked:
            self.send({DEBUGGED_KEY: True})
            self._is_marked = True

    def send(self, state: dict[str, Any]) -> Any:
        """Blocks, also in an event loop. The requests can be repeated."""
        deadline = time.monotonic() + OUTAGE_SECONDS
        while True:
            pool = concurrent.futures.ThreadPoolExecutor(1)
            try:
                PROCESS.stopped_at = time.monotonic()
                sending = pool.submit(asyncio.run, put_state(self._controller, self._action, state))
                return json.loads(sending.result(REQUEST_SECONDS).status.message)
            except Exception as error:
                if time.monotonic() > deadline:
                    raise self.fail(f"the debugger has lost the server: {error}") from None
                time.sleep(RETRY_SECONDS)
            finally:
                pool.shutdown(wait=False)


class Terminal(io.TextIOBase):
    """The input and output of one debugger. What is written stays out of the log, and goes with the next `readline`."""

    def __init__(self, attempt: Attempt, place: str) -> None:
        self._attempt, self._place = attempt, place
        self._output: list[str] = []
        self._previous = ""

    def write(self, text: str) -> int:
        self._output.append(text)
        return len(text)

    def readline(self, size: int | None = -1) -> str:  # type: ignore[override]
        if self._attempt.failure:
            raise self._attempt.failure
        text, self._output = masked("".join(self._output), read_secrets()), []
        if len(text) > PROMPT_LENGTH:
            text = f"{text[: PROMPT_LENGTH // 2]}\n…\n{text[-PROMPT_LENGTH // 3 :]}"
        prompt = {"id": os.urandom(16).hex(), "previous": self._previous, "text": text}
        self._previous = prompt["id"]
        line = self._wait_for_line(prompt)
        PROCESS.mark_debugged()
        return line

    def closed_error(self) -> Exception:
        return self._attempt.fail(f"the debugger was closed while the task was stopped at {self._place}", QUIT)

    def _wait_for_line(self, prompt: dict[str, str]) -> str:
        has_said = False
        while (reply := self._attempt.send({PROMPT_KEY: prompt}))["line"] is None:
            if reply["state"] == "left":
                raise self.closed_error()
            if reply["state"] == "unattended":
                raise self._attempt.fail(
                    f"the task stopped at {self._place}, but no terminal is attached. Remove the `breakpoint()`, or "
                    "start the run with `wingbeat run` or `wingbeat dev` in a terminal"
                    + (_REPLICAS if "KUBERNETES_SERVICE_HOST" in os.environ else "")
                )
            if reply["state"] == "waiting" and not has_said:
                has_said = True
                say(f"stopped at {self._place}, and waiting for a terminal")
        return str(reply["line"])


def _package_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]


def _is_runtime(frame: FrameType) -> bool:
    return _package_of(frame) in _RUNTIME or frame.f_code.co_filename.startswith(WINGBEAT_FOLDER)


def _relative(text: str) -> str:
    with contextlib.suppress(OSError):
        return text.replace(f"{os.getcwd().rstrip('/')}/", "", 1) if text.startswith(os.getcwd()) else text  # noqa: PTH109
    return text


def _debugger(attempt: Attempt, frame: FrameType, line: int) -> Any:
    import pdb

    place = f"{_relative(os.path.normpath(frame.f_code.co_filename))}:{line}"
    attempt.check_reachable(place)
    terminal: Any = Terminal(attempt, place)

    class TaskPdb(pdb.Pdb):
        """Stops only in its own attempt, and only in the user's code and what that calls directly."""

        owner = attempt

        def stop_here(self, frame: FrameType) -> bool:
            return super().stop_here(frame) and attempt.runs(frame)

        def user_exception(self, frame: FrameType, *args: Any) -> None:
            if attempt.runs(frame):  # The end of a coroutine is reported to its callers without `stop_here`.
                super().user_exception(frame, *args)

        def break_here(self, frame: FrameType) -> bool:
            return PROCESS.find_attempt() is attempt and super().break_here(frame)

        def get_stack(self, f: FrameType | None, t: Any) -> tuple[list[tuple[FrameType, int]], int]:
            """From the user's first frame on, without the runtime's. After a failure, the user's last is current."""
            stack, index = super().get_stack(f, t)
            inner = itertools.dropwhile(lambda entry: not _is_runtime(entry[0]), stack)
            inner = itertools.dropwhile(lambda entry: not attempt.is_users(entry[0]), inner)
            shown = [entry for entry in inner if not _is_runtime(entry[0])]
            current = [number for number, (each, _) in enumerate(shown) if (each is f if f else attempt.is_users(each))]
            return (shown, current[-1]) if current else (stack, index)

        def format_stack_entry(self, *args: Any, **kwargs: Any) -> str:
            return _relative(super().format_stack_entry(*args, **kwargs))

        def set_quit(self) -> None:
            super().set_quit()
            raise terminal.closed_error()

        def do_interact(self, arg: str) -> Any:
            stdin, sys.stdin = sys.stdin, terminal
            try:
                with contextlib.redirect_stdout(terminal), contextlib.redirect_stderr(terminal):
                    return super().do_interact(arg)
            finally:
                sys.stdin = stdin

    return TaskPdb(stdin=terminal, stdout=terminal, nosigint=True, readrc=False)


def _breakpoint(*args: Any, **kwargs: Any) -> Any:
    if os.environ.get("PYTHONBREAKPOINT") or (attempt := PROCESS.find_attempt()) is None:
        return sys.__breakpointhook__(*args, **kwargs)
    frame = sys._getframe(1)
    _debugger(attempt, frame, frame.f_lineno).set_trace(frame)
    return None


def _post_mortem(attempt: Attempt, error: BaseException) -> None:
    """The task then fails with its own error, however the session ends."""
    if error.__traceback__ is None:  # The SDK has wrapped it.
        error = error.__cause__ or error
    if frames := [entry for entry in traceback.walk_tb(error.__traceback__) if attempt.is_users(entry[0])]:
        with contextlib.suppress(import_module("flyte.errors").NonRecoverableError):
            debugger = _debugger(attempt, *frames[-1])
            debugger.message(f"{type(error).__name__}: {error}")
            debugger.reset()
            debugger.interaction(None, error.__traceback__)


def _debuggable(original: Callable[..., Any]) -> Callable[..., Any]:
    async def run_task(tctx: Any, controller: Any, task: Any, *args: Any, **kwargs: Any) -> Any:
        options = launch_options.get(None)
        if options is None or tctx.mode != "remote" or _current.get():
            return await original(tctx, controller, task, *args, **kwargs)
        attempt = Attempt(tctx.action, controller, task, has_relay=bool(options.get("events")))
        token = _current.set(attempt)
        PROCESS.attempts.add(attempt)
        try:
            if PROCESS.is_debugged:
                await asyncio.to_thread(attempt.mark_debugged)
            outputs, error = await original(tctx, controller, task, *args, **kwargs)
            if attempt.failure:
                return {}, attempt.failure
            if error is not None and options.get("post_mortem"):
                _post_mortem(attempt, error)
            return outputs, error
        finally:
            PROCESS.attempts.discard(attempt)
            if getattr(getattr(sys.gettrace(), "__self__", None), "owner", None) is attempt:
                sys.settrace(None)
            with contextlib.suppress(ValueError):  # An abandoned coroutine is closed in another context.
                _current.reset(token)

    return functools.update_wrapper(run_task, original)


def install() -> None:
    replace(RUN_TASK, _debuggable)
    if sys.breakpointhook is sys.__breakpointhook__:
        sys.breakpointhook = _breakpoint
