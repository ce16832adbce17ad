"""A server that is killed, starved and stopped, and what its tasks and its records say of it afterwards."""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
import json
import os
import pathlib
import signal
import threading
from collections import Counter
from typing import Any

from tests.support import server as harness
from tests.support.reader import NoResponse
from tests.support.result import Result
from tests.support.waiting import until

from wingbeat.server.local.folder import process_start

HERE = pathlib.Path(__file__).parent
PROGRAMS = HERE / "programs"


def pause(seconds: float = 0.05) -> None:
    threading.Event().wait(seconds)


def carrying(marker: str) -> dict[int, str]:
    """Living processes whose environment holds `marker`, with their command lines."""
    found = {}
    for entry in pathlib.Path("/proc").iterdir():
        if not entry.name.isdigit() or int(entry.name) == os.getpid():
            continue
        try:
            if marker.encode() in (entry / "environ").read_bytes():
                state = (entry / "stat").read_bytes().rpartition(b")")[2].split()[0]
                if state not in (b"Z", b"X"):
                    found[int(entry.name)] = (entry / "cmdline").read_bytes().replace(b"\0", b" ").decode()
        except OSError:
            continue
    return found


@dataclasses.dataclass(frozen=True)
class Stamp:
    event: str
    attempt: int
    pid: int
    at: int
    """Nanoseconds of the monotonic clock, which all processes share."""


def stamps(folder: pathlib.Path) -> dict[str, list[Stamp]]:
    """What every action wrote, in order, by its name."""
    result = {}
    for path in folder.iterdir():
        lines = [line.split() for line in path.read_text().splitlines()]
        result[path.name] = [Stamp(event, int(a), int(pid), int(at)) for event, a, pid, at in lines]
    return result


def starts(written: list[Stamp]) -> Counter[int]:
    """How often each attempt began (the first is 0)."""
    return Counter(stamp.attempt for stamp in written if stamp.event == "start")


def overlaps(written: list[Stamp]) -> list[tuple[Stamp, Stamp]]:
    """Pairs of executions of one action that were alive at once. One without an end was killed, and what tells that
    it was gone by then is that nothing of it is written after the next start."""
    spans: dict[int, list[Stamp]] = {}
    for stamp in written:
        spans.setdefault(stamp.pid, []).append(stamp)
    ordered = sorted(spans.values(), key=lambda span: span[0].at)
    return [(a[-1], b[0]) for a, b in itertools.pairwise(ordered) if a[-1].at > b[0].at]


class Installed(harness.Server):
    """Takes `flyte` and `wingbeat` from `venv`, if it has one."""

    venv: pathlib.Path | None = None

    def run(self, program: str | pathlib.Path, *arguments: str | pathlib.Path, **options: Any) -> Result:
        if self.venv and program in ("flyte", "wingbeat"):
            program = self.venv / "bin" / program
        return super().run(program, *arguments, **options)


class Server(Installed):
    """Can be killed, and finds the processes that work for it."""

    programs = PROGRAMS
    inherited = (*harness.Server.inherited, "PYTHONPATH")

    def up(self, *options: str, crash_at: str = "") -> None:
        super().up(*options, **({"WINGBEAT_CRASH_AT": crash_at} if crash_at else {}))

    def stop(self, *options: str, check: bool = True) -> None:
        super().stop(*options, check=check)

    # -- who is there ------------------------------------------------------------------------------------------------

    @property
    def endpoint(self) -> str:
        return str(json.loads((self.data / "server.json").read_text())["endpoint"])

    @property
    def marker(self) -> str:
        """What every process that works for this data folder carries, from the zygotes down."""
        return f"WINGBEAT_DATA={(self.data / 'id').read_text().strip()}"

    def is_alive(self) -> bool:
        return bool(self.wingbeat("status", check=False).returncode != 3)

    def processes(self) -> dict[int, str]:
        return carrying(self.marker)

    def zygotes(self) -> list[int]:
        found = [pid for pid, line in self.processes().items() if "zygote.py" in line and _is_zygote(pid)]
        # A task that was forked just now has not given itself another name yet.
        return [pid for pid in found if not any(pid in _children(other) for other in found)]

    def data_processes(self) -> list[int]:
        return [pid for pid in _children(self.pid) if "wingbeat.storage.server" in _command(pid)]

    def data_process(self) -> int:
        (pid,) = self.data_processes()
        return pid

    def kill(self) -> None:
        """As hard as it gets; returns when it is gone."""
        pid = self.pid
        os.kill(pid, signal.SIGKILL)
        self.wait_gone(pid)

    def kill_all(self) -> None:
        """Everything that works for this data folder, supervisors first. All of it is ours: it carries the id of a
        folder that a test made."""

        def all_gone() -> bool:
            # Again and again: one may have been starting another just then.
            for pid in [*self.zygotes(), *self.processes()]:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            return not self.processes()

        until(all_gone, 30, "the end of all processes of the folder")

    @staticmethod
    def wait_gone(pid: int, seconds: float = 30) -> None:
        until(lambda: not process_start(pid), seconds, f"the end of process {pid}")

    # -- reading back ------------------------------------------------------------------------------------------------

    def summary(self, run: str, timeout: float = 400) -> dict[str, Any]:
        """Wait for the end of a run; counts of phases and attempts."""
        try:
            return self.ask("summary", timeout, run=run, wait=True)
        except NoResponse:
            seen = [a for a in self.actions(run) if a["phase"] != "SUCCEEDED"]
            raise AssertionError(f"{run} has not ended within {timeout} s: {seen}\n{self.log_tail()}") from None

    def details(self, run: str, timeout: float = 100, wait: bool = True) -> dict[str, Any]:
        return super().details(run, wait=wait, timeout=timeout)


def _command(pid: int) -> str:
    try:
        return pathlib.Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode()
    except OSError:
        return ""


def _is_zygote(pid: int) -> bool:
    """A forked task shows its zygote's command line; it is told apart by the name that it gives itself."""
    try:
        return pathlib.Path(f"/proc/{pid}/comm").read_text().strip() == "wingbeat-zygote"
    except OSError:
        return False


def _children(pid: int) -> list[int]:
    try:
        threads = list(pathlib.Path(f"/proc/{pid}/task").iterdir())
        return [int(child) for thread in threads for child in (thread / "children").read_text().split()]
    except OSError:
        return []


def check_ended_once(server: Server, folder: pathlib.Path, run: str, n: int, *, value: int) -> dict[str, Any]:
    """The run (of programs/flock.py, with `n` actions) has succeeded with `value`; every attempt of every action began
    exactly once and no two of an action were alive together; nothing of it is left. Returns how it was read back."""
    seen = server.summary(run)
    assert (seen["phase"], seen["outputs"]) == ("SUCCEEDED", [value])
    assert seen["phases"] == {"SUCCEEDED": n}
    written = stamps(folder)
    assert len(written) == n
    assert not [pair for each in written.values() for pair in overlaps(each)]
    begun = Counter(tuple(sorted(starts(each).items())) for each in written.values())
    retried = seen["attempts"].get("2", 0)
    assert seen["attempts"] == {"1": n - retried, "2": retried}
    assert begun == {((0, 1),): n - retried, ((0, 1), (1, 1)): retried}
    assert retried, "none of the actions was a flaky one"
    check_nothing_left(server)
    return seen


def check_nothing_left(server: Server) -> None:
    """No launch is remembered, and a stop leaves no process of this data folder."""
    attempts = server.data / "attempts"
    until(lambda: not _launches(attempts), 20, f"launches forgotten; there are {_launches(attempts)}")
    server.stop()
    assert not server.processes()


def _launches(attempts: pathlib.Path) -> list[str]:
    return [path.name for path in attempts.iterdir() if not path.name.startswith("+")]
