"""One round of `wingbeat dev`, inside its own process: the steps of `wingbeat run`, with reports to the loop."""

from __future__ import annotations

import contextlib
import datetime as dt
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from multiprocessing.connection import Connection as Channel
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from wingbeat.cli.debug import post_mortem
from wingbeat.cli.dev_loop.files import matches_of, version_of
from wingbeat.cli.dev_loop.imports import HeadStart, absolute, intercept_modules
from wingbeat.cli.dev_loop.process import (
    EXIT_SECONDS,
    Began,
    Bundled,
    Deployed,
    Ended,
    Failure,
    Following,
    Loaded,
    Order,
    Prompting,
    RoundEvent,
    Used,
)
from wingbeat.cli.errors import EXIT_USAGE, CliError, command
from wingbeat.cli.following import ending
from wingbeat.cli.following.connection import Connection, Run
from wingbeat.cli.following.debugger import has_terminal
from wingbeat.cli.recovery import recovery_labels
from wingbeat.cli.run import (
    RunSession,
    connect,
    launch,
    not_started,
    own_arguments,
    plan_printer,
    require_runner,
    started_run,
)
from wingbeat.cli.server import NotFound
from wingbeat.cli.terminal import echo
from wingbeat.common.text import safe
from wingbeat.sdk.bundle_packages import is_scratch
from wingbeat.sdk.client import bundle_files, launcher, resident
from wingbeat.sdk.client.following.follower import Follower
from wingbeat.sdk.client.following.reuse import Plan, reuse_lines
from wingbeat.sdk.client.following.tree import ROOT, Tree
from wingbeat.sdk.runtime.forking import Preloaded

if TYPE_CHECKING:
    from wingbeat.server.api.outcome import Outcome

_SDK_CONFIG = "config.yaml"
"""The SDK looks for it in every task."""


class Workflow(NamedTuple):
    """What all rounds share: the loaded SDK, and the options and arguments of the command."""

    sdk: Preloaded
    values: Mapping[str, Any]
    arguments: Sequence[str]

    @property
    def file(self) -> Path:
        return absolute(self.arguments[0])


class RoundSession(RunSession):
    """Submits and follows one run, which recovers the run `source` unless that is empty.

    With `early`, it takes a head start, and waits for `Order.START` before it reads the user's file. Until then it
    starts nothing, and on any doubt it exits silently, so that the loop starts an ordinary round."""

    _connection: Connection

    def __init__(self, workflow: Workflow, channel: Channel, source: str, *, early: bool) -> None:
        super().__init__(as_json=False)
        self._workflow, self._channel, self._source = workflow, channel, source
        self._file = workflow.file
        self._root = self._file.parent
        self._head_start = HeadStart(self._file) if early else None
        self._pid = os.getpid()
        self._sending = threading.Lock()
        self._may_start = threading.Event()
        self._may_prompt = threading.Event()
        self._has_ended = False
        self._tree = Tree()

    def execute(self, *, afresh: bool) -> None:
        self._workflow.sdk.revive()
        bundle_files.bypass_bundle_cache()
        bundle_files.observe_bundles(self._report_bundle)
        if afresh:
            resident.overwrite_task_cache(except_task=launcher.IMAGE_TASK)
        resident.before_loading(self._wait_for_start)
        intercept_modules(self._before_reading)
        with self.detachable():
            threading.Thread(target=self._obey, daemon=True).start()
            try:
                ended = self._run()
            except CliError as error:
                if self._head_start:
                    return
                error.show()
                ended = Ended()
            finally:
                self._has_ended = True
            self._report(ended)

    def _run(self) -> Ended:
        _, values, arguments = self._workflow
        self._connect()
        connection = self._connection
        labels = {}
        if self._source:
            labels = recovery_labels(
                self._source, values["reuse"], values["rerun"], reuse_unchanged=values["reuse_unchanged"]
            )
        printer = plan_printer(connection, values, dry_run=False) if labels else None
        resident.intercept_app(arguments[1], self._deploy)
        try:
            result = launch(self, connection, labels, values, arguments, printer)
        except resident.AppHandled as handled:
            return Ended(succeeded=True, deployed=handled.result())
        if isinstance(result, launcher.Failed):
            raise not_started(connection, result)
        if not isinstance(result, launcher.Submitted):
            raise CliError("no run was started", command("wingbeat", "run", arguments[0], "--help"), EXIT_USAGE)
        if printer and printer.problem:
            self.warn(f"the run has started without a plan: {printer.problem}")
        run, own = started_run(connection, result, values), own_arguments(connection, values, arguments)
        plan = printer.plan if printer else None
        outcome = self.follow(run, own=own, link=result.debug_url if values["debug"] else None, plan=plan)
        unbundled = self._report_used(run) if values["observe"] else []
        _show_ending(run, outcome, plan)
        if unbundled and ending.succeeded(outcome):
            self.warn(
                f"a task looked for {unbundled[0]}, which is in your project but not in the code bundle, and went on "
                "without it. Name it in the environment's `include`, or pass it as an input"
            )
        if ending.succeeded(outcome):
            return Ended(succeeded=True)
        # A recovery searches only the last few runs of a chain, so one that computed nothing must not lengthen it.
        calls = (node for node in self._tree.nodes.values() if node.id != ROOT)
        ended = Ended(keeps_source=bool(self._source) and all(node.state == "reused" for node in calls))
        if (call := ending.debuggable(outcome)) and has_terminal():
            return ended._replace(failure=Failure(run.project, run.domain, run.name, call["action"], call["task"]))
        return ended

    def _deploy(self, deploy: Callable[[], dict[str, str]]) -> Deployed:
        """Raises CliError."""
        server, (_, name, *inputs) = self._connection.server, self._workflow.arguments
        if inputs:
            raise CliError(f"{name} is an app, which takes no inputs; remove {inputs[0]}", "", EXIT_USAGE)
        since = dt.datetime.now(dt.UTC)
        try:
            app = deploy()
        except Exception as error:
            raise CliError(server.adapted(f"the app was not deployed: {error}"), "") from None
        return Deployed(app, since, server.command("wingbeat", "apps", "stop", server.name(app)))

    def _connect(self) -> None:
        values = self._workflow.values
        if self._head_start:
            self._connection = Connection(values)
        else:
            self._report(Began())
            self._connection = connect(values)
            require_runner(self._connection, values)
            if self._is_source_gone() and self._source != values["recover"]:  # A mistyped --recover is an error.
                echo(safe(f"Run {self._source} is not in this server, project and domain, so nothing is recovered."))
                self._source = ""
        self._connection.server.unset_other_login()

    def _is_source_gone(self) -> bool:
        """Raises CliError if the server does not respond."""
        self._connection.check()
        if self._source:
            project, domain = (self._workflow.values.get(name) or "" for name in ("run_project", "run_domain"))
            try:
                Run(self._connection, self._source, project, domain).get("actions", limit=1)
            except CliError as error:
                return isinstance(error, NotFound)
        return False

    def _before_reading(self, path: Path) -> None:
        if not self._head_start:  # Otherwise a library imports it, and the head start notices if it changes.
            self._report(Loaded(path, version_of(path)))

    def _wait_for_start(self) -> None:
        if not (head_start := self._head_start):
            return
        try:
            head_start.import_libraries()
            self._may_start.wait()
            is_valid = not self._is_source_gone() and head_start.is_valid()
        except BaseException:  # An ordinary round shows the error.
            is_valid = False
        if not is_valid:
            raise SystemExit
        self._head_start = None
        self._report(Began())
        head_start.show_output()

    def _report_bundle(self, root: Path, files: list[Path], patterns: set[str]) -> None:
        self._root = root
        self._report(Bundled({absolute(path): version_of(path) for path in files}, matches_of(patterns)))

    def _report_used(self, run: Run) -> list[str]:
        """Returns the files and folders of the project that tasks have missed in the bundle."""
        with contextlib.suppress(CliError):
            used = run.get("used-files")
            changed = {each for path in map(Path, used["changed"]) for each in (path, path.parent)}
            bundled = [*{absolute(self._root / name) for name in used["bundle"]} - changed]
            self._report(Used([*map(Path, used["read"])], bundled, used["complete"]))
            missed = (name for name in used["absent"] if name != _SDK_CONFIG and not is_scratch(name))
            return [name for name in missed if (self._root / name).exists() and not name.endswith(".py")]
        return []

    def _on_follow(self, run: Run, follower: Follower) -> None:
        self._tree = follower.tree
        self._report(Following(run.name, self._is_build))

    @contextlib.contextmanager
    def _terminal(self) -> Iterator[None]:
        self._may_prompt.clear()
        self._report(Prompting(True))
        try:
            self._may_prompt.wait()
            yield
        finally:
            self._report(Prompting(False))

    def _report(self, event: RoundEvent) -> None:
        if os.getpid() == self._pid:  # The user's file may fork.
            with self._sending, contextlib.suppress(OSError):
                self._channel.send(event)

    def _obey(self) -> None:
        """The thread that takes the loop's orders, and ends the process once the loop has let go of it."""
        with contextlib.suppress(EOFError, OSError):
            while True:
                match self._channel.recv():
                    case Order.START:
                        self._may_start.set()
                    case Order.PROMPT:
                        self._may_prompt.set()
                    case Order.ABORT:
                        self._abort()
                    case str(text):
                        self._say(text)
        if not self._has_ended:
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)
        time.sleep(EXIT_SECONDS)
        os._exit(1)

    def _terminated(self, number: int, frame: object) -> None:
        if self._head_start:
            raise SystemExit  # Click would answer an interruption with a blank line.
        super()._terminated(number, frame)

    def _say(self, text: str) -> None:
        if self._view and self._followed:
            self._view.say(safe(text), warning=True)

    def _abort(self) -> None:
        if run := self._followed:
            identifier = {"project": run.project, "domain": run.domain, "name": run.name}
            request = {"runId": identifier, "reason": "requested in wingbeat dev"}
            try:
                run.connection.server.post("/flyteidl2.workflow.RunService/AbortRun", request)
            except CliError as error:
                self._say(f"The run was not aborted: {error.message}")


class PostMortem(RoundSession):
    """The key `d`. It loads none of the user's code: the call is repeated with that of its run."""

    def __init__(self, workflow: Workflow, channel: Channel, failure: Failure) -> None:
        super().__init__(workflow, channel, "", early=False)
        self._failure = failure

    def _run(self) -> Ended:
        project, domain, name, action, _ = self._failure
        post_mortem(self, Run(Connection(self._workflow.values), name, project, domain), action)
        return Ended()


def _show_ending(run: Run, outcome: Outcome, plan: Plan | None) -> None:
    """As `wingbeat run` does, but without what the plan has said, and without a command to continue."""
    notes = reuse_lines(run, but=plan)
    details = [line for paragraph in ending.details(run, {**outcome, "arguments": []}) for line in paragraph]
    echo("\n".join(["", *notes, ending.headline(run, outcome), *details]))
