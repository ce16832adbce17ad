"""When `wingbeat dev` starts a round, and which run that round recovers."""

from __future__ import annotations

import contextlib
import os
import select
import signal
import sys
import time
from collections.abc import Sequence
from multiprocessing.connection import Connection as Channel
from pathlib import Path
from typing import NamedTuple

from wingbeat.cli.dev_loop.app_monitor import AppMonitor
from wingbeat.cli.dev_loop.files import POLL_SECONDS, WatchedFiles
from wingbeat.cli.dev_loop.keyboard import ENTER, Keyboard
from wingbeat.cli.dev_loop.process import (
    Began,
    Bundled,
    Deployed,
    Ended,
    Exited,
    Failure,
    Following,
    Loaded,
    Order,
    Prompting,
    RoundProcess,
    Used,
)
from wingbeat.cli.dev_loop.restart import Handover, Surroundings
from wingbeat.cli.dev_loop.round import PostMortem, RoundSession, Workflow
from wingbeat.cli.terminal import STDIN, echo, style
from wingbeat.common.text import safe

SETTLE_SECONDS = 0.3
"""For an editor to fill a file that it has emptied or moved away, and for our own output to reach a log file."""
INSTALL_SECONDS = 1.0
"""An installer has finished when the packages have not changed for this long."""
SLOW_LOAD_SECONDS = 15.0
SHOWN_FILES = 3
_SHOW_CURSOR = b"\x1b[?25h"


class _Trigger(NamedTuple):
    reason: str
    afresh: bool = False


_KEYS = {"r": _Trigger("again"), "f": _Trigger("everything afresh", afresh=True)}


class _Quit(Exception):
    def __init__(self, code: int) -> None:
        self.code = code


class DevLoop:
    """Runs one round at a time, and aborts a run only for the key `a`.

    It never loads the user's code or connects to the server, so every fork starts from the same state. Signals only
    take effect in `_wait`, so nothing interrupts the cleanup of the terminal and of the rounds' processes."""

    def __init__(self, workflow: Workflow, keyboard: Keyboard, *, manual: bool) -> None:
        self._workflow, self._keyboard, self._manual = workflow, keyboard, manual
        self._source = workflow.values["recover"] or ""
        """The run that the next round recovers, if any."""
        self._afresh = False
        """Stays set until a run has started with it."""
        self._rounds = 0
        self._trigger: _Trigger | None = _Trigger(" ".join(workflow.arguments[:2]))
        if handover := Handover.receive():
            self._rounds, self._source, self._afresh = handover
            self._trigger = _Trigger("restarted")
        self._files = WatchedFiles(workflow.file)
        self._surroundings = Surroundings.find(workflow.values)
        self._process: RoundProcess | None = None
        """The current round, or between rounds the next one."""
        self._monitor: tuple[Deployed, RoundProcess] | None = None
        """The app of the last deployment, and the process that shows its log."""
        self._exiting: list[RoundProcess] = []
        self._signals, self._signal_writer = os.pipe()

    def run(self) -> int:
        """Until the user quits. Returns the exit code."""
        self._handle_signals()
        try:
            while True:
                trigger, self._trigger = self._trigger, None
                assert trigger
                if trigger.afresh:
                    self._source, self._afresh = "", True
                self._restart_if_outdated()
                ended = self._play(trigger.reason)
                if ended.deployed:
                    self._monitor_app(ended.deployed)
                while failure := self._idle(ended):
                    self._debug(failure)
        except _Quit as request:
            self._leave_app()
            return request.code
        finally:
            self._clean_up()

    def _play(self, reason: str) -> Ended:
        self._keyboard.release()
        self._rounds += 1
        if self._rounds > 1:
            echo()
        echo(style(safe(f"Round {self._rounds}: {reason}"), bold=True, fg="cyan"))
        self._files.begin_round()
        source = self._source
        ended = None
        if self._process and not self._afresh:
            self._process.send(Order.START)
            ended = self._attend(self._process, is_replaceable=True)
        while ended is None:
            ended = self._attend(self._fork(early=False), is_replaceable=False)
        if ended.keeps_source:
            self._source = source
        self._let_go()
        self._files.end_round()
        return ended

    def _debug(self, failure: Failure) -> None:
        """Its run is no round, so the next round does not recover it."""
        source, afresh = self._source, self._afresh
        self._let_go()
        self._keyboard.release()
        self._process = RoundProcess(lambda channel: PostMortem(self._workflow, channel, failure).execute(afresh=False))
        self._attend(self._process, is_replaceable=False)
        self._let_go()
        self._source, self._afresh = source, afresh

    def _monitor_app(self, deployed: Deployed) -> None:
        if self._monitor and self._monitor[0].app == deployed.app and not self._monitor[1].has_exited():
            self._monitor[1].send("deployed")
            return
        self._leave_app()
        self._monitor = deployed, RoundProcess(lambda channel: AppMonitor(self._workflow.values, deployed).run(channel))

    def _leave_app(self) -> None:
        if self._monitor:
            (deployed, process), self._monitor = self._monitor, None
            process.close()
            self._exiting.append(process)
            with contextlib.suppress(OSError):  # The terminal is gone.
                echo(safe(f"The app {deployed.app['name']} stays deployed. Stop it with: {deployed.stop}"))

    def _attend(self, process: RoundProcess, *, is_replaceable: bool) -> Ended | None:
        """Until the round ends. None if it gave up its head start."""
        is_following = is_prompting = has_announced = False
        slow_at = time.monotonic() + SLOW_LOAD_SECONDS
        while True:
            match process.receive():
                case Began():
                    is_replaceable = False
                case Loaded(path, version):
                    self._files.loaded(path, version)
                case Bundled(versions, matches):
                    self._files.bundled(versions, matches)
                case Used(read, bundled, complete):
                    self._files.used(read, bundled, complete=complete)
                case Following(run, is_build):
                    is_following = True
                    if not is_build:
                        self._source, self._afresh = run, False
                case Prompting(is_prompting):
                    if is_prompting:
                        self._keyboard.release()
                        process.send(Order.PROMPT)
                case Ended() as ended:
                    return ended
                case Exited(code):
                    if is_replaceable:
                        return None
                    _show_cursor()
                    how = f"was killed by signal {-code}" if code < 0 else f"exited with code {code}"
                    echo(f"The process of this round {how}.", err=True)
                    return Ended()
                case None:
                    for key in self._wait(process, takes_keys=is_following and not is_prompting):
                        if key == "a":
                            process.send(Order.ABORT)
                    if is_following and not (has_announced or is_prompting):
                        has_announced = self._announce_next_round(process)
                    if not is_following and time.monotonic() > slow_at:
                        slow_at = float("inf")
                        echo("Still loading and submitting the code. Saves and keys wait for that; Ctrl-C quits.")

    def _announce_next_round(self, process: RoundProcess) -> bool:
        if self._trigger or (not self._manual and self._files.modules_among(self._files.changed())):
            advice = " Press a to abort it." if self._keyboard.is_present else ""
            process.send(f"The next round starts when this run has ended.{advice}")
            return True
        return False

    def _idle(self, ended: Ended) -> Failure | None:
        """Until there is a trigger, or the user wants to debug the failure that is returned."""
        outputs = []
        if not self._manual:
            outputs = [] if self._monitor else self._files.possible_outputs()
            self._files.accept(outputs)
            self._trigger = self._trigger or self._find_change(ended)
        if self._trigger:
            return None
        self._keyboard.listen()
        if outputs and not self._files.knows_inputs:
            advice = " To use it, press r." if self._keyboard.is_present else ""
            echo(safe(f"Not rerunning for {_names(outputs)}: changed during the run, perhaps by a task.{advice}"))
        waiting = "Waiting for a key." if self._manual else "Waiting for a save."
        keys = "r: deploy again, q: quit" if self._monitor else "r: run again, f: run all afresh, a: abort, q: quit"
        if ended.failure:
            keys = safe(f"d: debug {ended.failure.task}, {keys}")
        echo(style(f"{waiting} {keys}" if self._keyboard.is_present else waiting, dim=True))
        self._fork(early=True)
        if outputs:
            time.sleep(SETTLE_SECONDS)
            self._files.accept(outputs)
        has_noticed = False
        while not self._trigger:
            if "d" in self._wait(None, takes_keys=True) and ended.failure and not self._trigger:
                return ended.failure
            if not self._manual:
                self._trigger = self._trigger or self._find_change(ended)
            elif not (has_noticed or self._trigger) and (changed := self._files.changed()):
                has_noticed = True
                echo(style(safe(f"{_names(changed)} changed. Press r to run."), dim=True))
        return None

    def _find_change(self, ended: Ended) -> _Trigger | None:
        if self._surroundings.now() != self._surroundings:
            return _Trigger("the configuration or packages were rewritten")
        changed = self._files.changed()
        if any(map(_is_blank, changed)):
            time.sleep(SETTLE_SECONDS)
            changed = self._files.changed()
        if changed:
            return _Trigger(f"{_names(changed)} changed")
        if not ended.succeeded and (added := self._files.new_modules()):
            return _Trigger(f"{_names(added)} added")
        return None

    def _wait(self, process: RoundProcess | None, *, takes_keys: bool) -> str:
        """For a message of `process`, or without one for a save. Returns the keys that were pressed. Raises _Quit."""
        descriptors = [self._signals]
        if takes_keys and self._keyboard.listen():
            descriptors.append(STDIN)
        if process:
            select.select([*descriptors, process.fileno()], [], [], POLL_SECONDS)
        else:
            self._files.wait(descriptors)
        self._exiting = [each for each in self._exiting if not each.has_exited()]
        readable = select.select(descriptors, [], [], 0)[0]
        if self._signals in readable and (number := os.read(self._signals, 1)[0]) != signal.SIGTSTP:
            raise _Quit(128 + number)
        keys = self._keyboard.read() if STDIN in readable else ""
        if keys == ENTER and not process:  # During a run, people press it only to space out the output.
            keys = "r"
        for key in keys:
            if key == "q":
                raise _Quit(0)
            if key in _KEYS and self._trigger != _KEYS["f"]:
                self._trigger = _KEYS[key]
        return keys

    def _restart_if_outdated(self) -> None:
        before = self._surroundings
        if (now := before.now()) == before:
            return
        what = "configuration has" if now.packages == before.packages else "installed packages have"
        echo(f"\nThe {what} changed. Restarting.")
        time.sleep(SETTLE_SECONDS)
        settled = before
        while now.packages != settled.packages:
            time.sleep(INSTALL_SECONDS)
            settled, now = now, before.now()
        if self._source and before.packages.keys() - now.packages.keys():
            echo("A package was replaced or removed, so the last run is not recovered.")
            self._source = ""
        self._clean_up()
        if select.select([self._signals], [], [], 0)[0]:
            self._wait(None, takes_keys=False)
        Handover(self._rounds, self._source, self._afresh).restart()

    def _fork(self, *, early: bool) -> RoundProcess:
        def main(channel: Channel) -> None:
            RoundSession(self._workflow, channel, self._source, early=early).execute(afresh=self._afresh)

        self._let_go()
        self._process = RoundProcess(main)
        return self._process

    def _let_go(self) -> None:
        if self._process:
            self._process.close()
            self._exiting.append(self._process)
            self._process = None

    def _handle_signals(self) -> None:
        os.set_blocking(self._signal_writer, False)
        signal.set_wakeup_fd(self._signal_writer)
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT):
            if signal.getsignal(number) != signal.SIG_IGN:  # As under nohup
                signal.signal(number, lambda number, frame: None)
        signal.signal(signal.SIGTSTP, self._suspend)

    def _suspend(self, number: int, frame: object) -> None:
        """Ctrl-Z. After `fg`, the next wait takes the keyboard again."""
        self._keyboard.release()
        _show_cursor()
        signal.signal(signal.SIGTSTP, signal.SIG_DFL)
        signal.raise_signal(signal.SIGTSTP)
        signal.signal(signal.SIGTSTP, self._suspend)

    def _clean_up(self) -> None:
        self._keyboard.release()
        self._let_go()
        if self._monitor:
            self._monitor[1].close()
            self._exiting.append(self._monitor[1])
        while self._exiting:
            self._exiting.pop().join()
        _show_cursor()


def _show_cursor() -> None:
    """A round that is killed or stopped leaves it hidden."""
    if sys.stdout.isatty() and os.environ.get("TERM", "dumb") != "dumb":
        with contextlib.suppress(OSError):
            os.write(sys.stdout.fileno(), _SHOW_CURSOR)


def _is_blank(path: Path) -> bool:
    try:
        return path.stat().st_size == 0
    except OSError:
        return True


def _names(paths: Sequence[Path]) -> str:
    shown = ", ".join(os.path.relpath(path) for path in paths[:SHOWN_FILES])
    return shown if len(paths) <= SHOWN_FILES else f"{shown} and {len(paths) - SHOWN_FILES} more"
