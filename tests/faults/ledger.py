"""The faults of a soak, and the rules by which they do or do not explain what was observed.

The rules are those of docs/reference/guarantees.md. Times are nanoseconds of the monotonic clock.
"""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
import math
import threading
import time
from collections import Counter
from collections.abc import Collection, Iterator

from tests.faults.faults_support import Stamp, overlaps
from tests.faults.plans import STARTS_AGAIN

UPGRADE = "kill server and replace the proxy"
SERVER_DOWN = {"kill server", "kill server and zygote", "kill everything", "stop server", "freeze server", UPGRADE}
APPS_DOWN = {*STARTS_AGAIN, UPGRADE}
MINUTE = 60 * 10**9


@dataclasses.dataclass
class Window:
    """From just before a fault until the server and the apps respond again."""

    kind: str
    begin: int
    end: float = math.inf


@dataclasses.dataclass
class Versions:
    """The versions of a deployment that may answer: from the last one that was confirmed to the last one sent."""

    confirmed: int = 1
    sent: int = 1


class Ledger:
    """Every fault is entered before it happens, so whatever no entry explains is a violation."""

    def __init__(self) -> None:
        self.windows: list[Window] = []
        self.counts: Counter[str] = Counter()
        self.violations: list[str] = []
        self._lock = threading.Lock()

    @contextlib.contextmanager
    def fault(self, kind: str) -> Iterator[None]:
        window = Window(kind, time.monotonic_ns())
        self.windows.append(window)
        self.count(f"fault: {kind}")
        try:
            yield
        finally:
            window.end = time.monotonic_ns()

    def between(self, begin: float, end: float = math.inf, kinds: Collection[str] | None = None) -> list[Window]:
        return [w for w in self.windows if w.begin <= end and w.end >= begin and (kinds is None or w.kind in kinds)]

    def count(self, what: str, n: int = 1) -> None:
        with self._lock:
            self.counts[what] += n

    def say(self, text: str) -> None:
        with self._lock:
            print(f"{time.strftime('%H:%M:%S')}  {text}", flush=True)

    def violation(self, text: str) -> None:
        self.violations.append(text)
        self.say(f"VIOLATION  {text}")

    def expect(self, what: str, found: object, wanted: object) -> None:
        if found != wanted:
            self.violation(f"{what}: {found!r} instead of {wanted!r}")

    def check_executions(self, call: str, written: list[Stamp], attempts: int, suspensions: int = 0) -> None:
        """A call has these attempts, which is 0 if its result is reused. An attempt runs again only once for each
        suspension, and for each fault that ended its process. It never does beside itself, or after its caller had the
        result."""
        begun = [stamp for stamp in written if stamp.event == "start"]
        self.count("executions", len(begun))
        self.expect(f"the attempts of {call}", sorted({stamp.attempt for stamp in begun}), list(range(attempts)))
        if overlaps([stamp for stamp in written if stamp.event != "received"]):
            self.violation(f"{call} ran twice at once: {written}")
        if begun and any(stamp.event == "received" and stamp.at < begun[-1].at for stamp in written):
            self.violation(f"{call} ran again after its caller had the result: {written}")
        used: list[Window] = []
        again = [pair for pair in itertools.pairwise(begun) if pair[1].attempt != pair[0].attempt + 1]
        for earlier, later in again:
            used += [w for w in self.between(earlier.at, later.at, STARTS_AGAIN) if w not in used][:1]
        if len(again) > len(used) + suspensions:
            self.violation(f"{call} ran again, and no fault explains it: {written}")
        self.count("executions: retries", max(len(begun) - 1, 0) - len(again))
        self.count("executions: again after a suspension", min(suspensions, len(again)))
        self.count("executions: again after a fault", max(len(again) - suspensions, 0))

    def check_schedule(self, runs: Counter[int], due: dict[int, int]) -> None:
        """`runs` counts the runs by scheduled time, and `due` has the monotonic time of each that must have one.
        Only an outage that lasts until the next time excuses a missed one."""
        for moment, count in runs.items():
            if count > 1 or moment % 60:
                self.violation(f"{count} runs for the scheduled time {moment}")
        for moment, at in due.items():
            if not runs[moment] and not any(w.end > at + MINUTE for w in self.between(at, at, SERVER_DOWN)):
                self.violation(f"no run for the scheduled time {moment}")

    def check_failed_request(self, app: str, begin: int, end: int, error: str, needs_server: bool) -> None:
        """Replicas outlive a killed server, but only the server can check a user's key."""
        if self.between(begin, end, APPS_DOWN | SERVER_DOWN if needs_server else APPS_DOWN):
            self.count("app requests: failed in an outage")
        else:
            self.violation(f"a request to {app} failed outside an outage: {error}")
