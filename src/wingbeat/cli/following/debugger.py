"""The terminal's side of `breakpoint()` in a task. See control/workflow/prompts.py."""

from __future__ import annotations

import contextlib
import os
import signal
import termios
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from wingbeat.cli.errors import CliError
from wingbeat.cli.following.connection import Run
from wingbeat.cli.server import Unreachable
from wingbeat.cli.terminal import STDIN, echo, in_background, style
from wingbeat.common.text import safe
from wingbeat.sdk.client.following.follower import Follower, Screen
from wingbeat.sdk.text.words import plural

if TYPE_CHECKING:
    from wingbeat.control.workflow.prompts import OpenPrompt

STEP_SECONDS = 3.0
"""While a command takes longer, other stopped calls get their turn. It may be waiting for one of them."""
HEARTBEAT_SECONDS, REQUEST_SECONDS = 1.0, 2.5
MISSED_HEARTBEATS = 4
"""After which a prompt counts as gone. A restarted server, or another replica, lacks it for a moment."""
TRIES = 3
"""To find a prompt. Only the replica that the task talks to has it."""
_CONTINUE, _QUIT = ("c", "cont", "continue"), ("q", "quit", "exit")


def has_terminal() -> bool:
    return os.isatty(STDIN) and os.isatty(1) and not in_background()


class _Gone(Exception):
    """The task no longer waits at the prompt that is shown."""


class Debugger:
    """Shows the prompts of one run, one at a time, in the main thread. `terminal` takes the keyboard for that.

    It never leaves a task stopped: after `quit`, Ctrl-C or a hangup, the calls that are stopped fail."""

    def __init__(
        self,
        run: Run,
        follower: Follower,
        view: Screen,
        terminal: Callable[[], contextlib.AbstractContextManager[None]],
    ) -> None:
        self._run, self._follower, self._view, self._terminal = run, follower, view, terminal
        self._shown, self._action = "", ""
        self._line: str | None = None
        """The answer to the prompt `_shown`."""
        self._stepping_since: float | None = None
        """Set while that debugger is expected to prompt again."""
        self._has_quit = self._is_refused = False
        self.has_prompted = False

    def attend(self) -> None:
        """Until no task is stopped or being stepped through."""
        if not has_terminal() or not any(self._exchange() for _ in range(TRIES)):
            return
        on_hangup = signal.signal(signal.SIGHUP, signal.getsignal(signal.SIGTERM))
        try:
            with self._terminal(), self._view.without_tree():
                with contextlib.suppress(termios.error):  # What was typed earlier is not meant for the debugger.
                    termios.tcflush(STDIN, termios.TCIFLUSH)
                self._converse()
        except BaseException:
            self._has_quit = True
            self._exchange()
            raise
        finally:
            signal.signal(signal.SIGHUP, on_hangup)

    def _converse(self) -> None:
        while not self._follower.finished:
            prompt = self._exchange()
            self._follower.step(at_once=True)  # For what the task has printed.
            since, node = self._stepping_since, self._follower.tree.nodes.get(self._action)
            if since is None or (node and node.ended) or self._is_refused:
                if prompt is None:
                    return
                self._ask(prompt)
            elif prompt and (prompt["previous"] == self._shown or time.monotonic() - since > STEP_SECONDS):
                self._ask(prompt)

    def _ask(self, prompt: OpenPrompt) -> None:
        if not self._shown or prompt["previous"] != self._shown:
            node = self._follower.tree.nodes.get(prompt["action"])
            others = f" ({plural(prompt['others'], 'more call')} stopped)" if prompt["others"] else ""
            echo(style(safe(f"Debugging {node.label if node else prompt['action']}{others}"), bold=True))
        output, newline, last = prompt["text"].rpartition("\n")
        echo(output + newline, nl=False)
        self._shown, self._action, self._line, self._stepping_since = prompt["id"], prompt["action"], None, None
        self.has_prompted = True
        try:
            self._line = self._read(safe(last))
        except _Gone:
            echo("\nThe task is no longer stopped here.")
            return
        command = (self._line or "quit").strip() if last.endswith("(Pdb) ") else ""
        self._has_quit = command in _QUIT
        if command not in (*_CONTINUE, *_QUIT):
            self._stepping_since = time.monotonic()

    def _read(self, prompt: str) -> str:
        """Empty at the end of input. Raises _Gone."""
        with contextlib.suppress(ImportError):
            import readline  # noqa: F401  It gives `input` editing and a history.
        try:
            with self._heartbeats():
                return input(prompt) + "\n"
        except UnicodeError:
            return "pass\n"
        except EOFError:
            echo()
            return ""

    @contextlib.contextmanager
    def _heartbeats(self) -> Iterator[None]:
        """In a signal handler, because only that can interrupt `input`."""
        missed = 0

        def beat(number: int, frame: object) -> None:
            nonlocal missed
            with contextlib.suppress(CliError):
                prompt = self._request()
                missed = 0 if prompt and prompt["id"] == self._shown else missed + 1
            if missed >= MISSED_HEARTBEATS:
                raise _Gone
            signal.setitimer(signal.ITIMER_REAL, HEARTBEAT_SECONDS)

        previous = signal.signal(signal.SIGALRM, beat)
        signal.setitimer(signal.ITIMER_REAL, HEARTBEAT_SECONDS)
        try:
            yield
        finally:
            signal.signal(signal.SIGALRM, signal.SIG_IGN)
            signal.setitimer(signal.ITIMER_REAL, 0)
            signal.signal(signal.SIGALRM, previous)

    def _exchange(self) -> OpenPrompt | None:
        if self._is_refused:
            return None
        try:
            return self._request()
        except Unreachable:  # The follower reports it.
            return None
        except CliError as error:
            self._is_refused = True
            self._view.say(safe(f"A task has stopped in the debugger, but {error.message}."), warning=True)
            return None

    def _request(self) -> OpenPrompt | None:
        run = self._run
        request = {"project": run.project, "domain": run.domain, "run": run.name}
        answer = {"prompt": self._shown, "line": self._line, "leave": self._has_quit}
        prompt: OpenPrompt | None = run.connection.server.post("/wingbeat/debugger", request | answer, REQUEST_SECONDS)
        return prompt
