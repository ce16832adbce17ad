"""One invocation of `run` or `watch`: its streams, its views, Ctrl-C and its exit code."""

from __future__ import annotations

import gc
import io
import json
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, NoReturn

import click

from wingbeat.cli.errors import EXIT_FAILED
from wingbeat.cli.following import ending
from wingbeat.cli.following.connection import Run
from wingbeat.cli.following.debugger import Debugger, has_terminal
from wingbeat.cli.following.history import remember
from wingbeat.cli.terminal import echo, style
from wingbeat.common.text import safe
from wingbeat.sdk.client.following.build_log import ShortBuildView
from wingbeat.sdk.client.following.follower import Follower, View, make_view
from wingbeat.sdk.client.following.reuse import Plan, reuse_lines
from wingbeat.sdk.text.words import plural

if TYPE_CHECKING:
    from wingbeat.server.api.outcome import Outcome

json_option = click.option(
    "--json",
    "as_json",
    is_flag=True,
    help="Print only the result on standard output, as JSON; the rest goes to stderr.",
)


class Session:
    """With `as_json`, standard output is standard error from here on, also for libraries and child processes, and
    only `finish` writes to the real one."""

    def __init__(self, *, as_json: bool) -> None:
        self._result: int | None = None
        self._followed: Run | None = None
        self._is_build = False
        self._view: View | None = None
        self._one_view = threading.Lock()
        self._signal = signal.SIGINT
        self.has_debugged = False
        """Whether the last run has shown a debugger's prompt."""
        if isinstance(sys.stdout, io.TextIOWrapper):
            sys.stdout.reconfigure(errors="replace", line_buffering=True)
        if as_json:
            self._result = os.dup(1)
            os.dup2(2, 1)

    @property
    def _title(self) -> str:
        return "Image build" if self._is_build else "Run"

    @contextmanager
    def detachable(self) -> Iterator[None]:
        """Ctrl-C and SIGTERM leave the run alone."""
        signal.signal(signal.SIGTERM, self._terminated)
        try:
            yield
        except (KeyboardInterrupt, click.Abort):
            if self._view:
                self._view.close()
            if run := self._followed:
                note = " Your task was not started." if self._is_build else ""
                echo(f"\nDetached. {self._title} {run.name} goes on.{note}", err=True)
                echo(f"Follow it:  {run.selection.command('wingbeat', 'watch', run.name)}", err=True)
                echo(f"Abort it:   {run.selection.command('flyte', 'abort', 'run', run.name)}", err=True)
            sys.exit(128 + self._signal)

    def _terminated(self, number: int, frame: object) -> None:
        self._signal = signal.SIGTERM
        raise KeyboardInterrupt

    def follow(
        self,
        run: Run,
        *,
        is_build: bool = False,
        own: Sequence[str] = (),
        link: Callable[[], str | None] | None = None,
        plan: Plan | None = None,
    ) -> Outcome:
        """Shows the run until it ends. `own` are the arguments that started it. `link` waits for its debugger's URL.
        `plan` has just been printed."""
        with self._one_view:
            self._followed, self._is_build, self._view = run, is_build, (view := make_view())
            short = ShortBuildView(view)
            follower = Follower(run, short if is_build else view)
            follower.known_warnings = plan["warnings"] if plan else ()
            try:
                self._on_follow(run, follower)
                view.say(safe(f"{self._title} {run.name}: {run.connection.server.console_link(run.url)}"))
                follower.step()
                if own:
                    remember(run, follower.tree.root.action["created"], own)
                if link:
                    threading.Thread(target=lambda: view.say(safe(f"Debugger: {link()}")), daemon=True).start()
                debugger = Debugger(run, follower, view, self._terminal)
                while not follower.finished:
                    follower.step()
                    if follower.is_stopped and not is_build:
                        debugger.attend()
                self.has_debugged = debugger.has_prompted
                if short.omitted:
                    watch = run.selection.command("wingbeat", "watch", run.name)
                    view.say(safe(f"Left out {plural(short.omitted, 'line')} about packages. See all with: {watch}"))
                outcome: Outcome = follower.get("outcome")
            finally:
                view.close()
            self._followed = None
            return outcome

    def _on_follow(self, run: Run, follower: Follower) -> None:
        """For subclasses: called before anything of a run or image build is shown."""

    @contextmanager
    def _terminal(self) -> Iterator[None]:
        """For subclasses: a debugger reads the keyboard meanwhile."""
        yield

    def end(self, run: Run, outcome: Outcome, own: Sequence[str] = (), plan: dict[str, Any] | None = None) -> NoReturn:
        for paragraph in [reuse_lines(run), [ending.headline(run, outcome)], *ending.details(run, outcome, own)]:
            if paragraph:
                echo("\n".join(["", *paragraph]))
        if has_terminal() and ending.debuggable(outcome):
            debug = run.selection.command("wingbeat", "debug", run.name)
            echo(f"{style('Or open the debugger at the failing line:', bold=True)}\n  {safe(debug)}")
        result = {} if self._result is None else ending.as_json(run, outcome, own)
        if plan is not None:
            result["plan"] = plan
        self.finish(result, success=ending.succeeded(outcome))

    def finish(self, result: dict[str, Any], *, success: bool) -> NoReturn:
        if self._result is not None:
            with open(self._result, "w") as stream:
                stream.write(json.dumps(result, indent=2) + "\n")
        gc.freeze()  # Collecting the SDK's objects on exit would take longer than following a short run.
        sys.exit(0 if success else EXIT_FAILED)
