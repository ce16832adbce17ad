"""How many replicas an app should have: Knative's rules, on a clock that is passed in.

Load is averaged over two windows. The long one (stable) steers while all is calm. When the short one (panic) asks for
twice the replicas that there are, the larger of the two steers, and nothing is taken away until calm has lasted for a
whole stable window. What is ours: an app goes to zero after the idle time that its author wrote, not after a window
that has run empty.
"""

from __future__ import annotations

import math
from collections import deque

import msgspec

from wingbeat.apps.backend import Scale, ScaleMetric
from wingbeat.apps.local.dataplane import Load

UTILIZATION = 0.7
"""Part of a replica's target that is filled before another one is started."""


class Rules(msgspec.Struct, frozen=True, kw_only=True):
    """What the decisions follow. The defaults are Knative's; times are in seconds."""

    total: float = 100.0
    """Of the metric, that one replica takes."""
    target: float = 70.0
    """Of the metric, that one replica is meant to have."""
    stable_window: int = 60
    panic_window: int = 6
    panic_threshold: float = 2.0
    """Wanted by present replicas at which panic begins."""
    max_scale_up_rate: float = 1000.0
    max_scale_down_rate: float = 2.0
    scale_down_delay: int = 0
    activation_scale: int = 0
    """The least that a start from zero makes, when above 1."""
    target_burst_capacity: float = 211.0

    @classmethod
    def of(cls, scale: Scale) -> Rules:
        total = scale.target
        if scale.limit and scale.metric is ScaleMetric.CONCURRENCY:
            total = min(total, scale.limit)
        return cls(total=total, target=max(0.01, total * UTILIZATION))


class Mood(msgspec.Struct, frozen=True):
    """What one decision leaves for the next."""

    panic_since: float | None = None
    """Last time that the panic window was over the threshold; None while calm."""
    highest: int = 0
    """The most that was wanted in this panic."""
    wanted: tuple[tuple[float, int], ...] = ()
    """Decisions of the last `scale_down_delay` seconds."""

    @classmethod
    def at_start(cls, now: float, ready: int) -> Mood:
        """With several replicas at work already, their number is kept until a whole window of load is known."""
        return cls(panic_since=now, highest=ready) if ready > 1 else cls()


class Decision(msgspec.Struct, frozen=True, kw_only=True):
    desired: int
    """Replicas, before any minimum and maximum."""
    in_panic: bool
    excess_burst_capacity: float
    """What the replicas could take beyond present load and the burst to be ready for. Below 0 Knative keeps its
    activator in the way; here requests never take that way while there is a replica."""


def decide(
    rules: Rules, mood: Mood, *, now: float, ready: int, stable: float, panic: float, reachable: bool = True
) -> tuple[Decision, Mood]:
    """One tick. `stable` and `panic` are the averages of the metric over both windows, all replicas together.
    `reachable` is whether any route leads to the revision; one that is not may go to zero at once."""
    present = max(1, ready)
    most = math.ceil(rules.max_scale_up_rate * present)
    least = math.floor(present / rules.max_scale_down_rate) if reachable else 0
    calm_wish = math.ceil(stable / rules.target)
    panic_wish = math.ceil(panic / rules.target)

    def limited(wish: int) -> int:
        found = min(max(wish, least), most)
        return max(found, rules.activation_scale) if rules.activation_scale > 1 and wish > 0 else found

    since, highest = mood.panic_since, mood.highest
    if panic_wish / present >= rules.panic_threshold:
        since = now
    elif since is not None and since + rules.stable_window < now:
        since, highest = None, 0
    desired = limited(calm_wish)
    if since is not None:
        highest = desired = max(desired, limited(panic_wish), highest)

    wanted = mood.wanted
    if rules.scale_down_delay and reachable:
        wanted = (*((at, count) for at, count in wanted if at > now - rules.scale_down_delay), (now, desired))
        desired = max(count for _, count in wanted)

    burst = rules.target_burst_capacity
    excess = burst if burst <= 0 else math.floor(ready * rules.total - burst - panic)
    decision = Decision(desired=desired, in_panic=since is not None, excess_burst_capacity=excess)
    return decision, Mood(since, highest, wanted)


class Window:
    """The average of one sample a second over the last `seconds`."""

    def __init__(self, seconds: int) -> None:
        self._seconds = seconds
        self._samples: deque[tuple[int, float]] = deque()
        self._first = 0

    def record(self, now: float, value: float) -> None:
        """Several samples of one second add up. After a whole window without any, the average starts afresh."""
        second = math.floor(now)
        if not self._samples or second - self._samples[-1][0] >= self._seconds:
            self._samples.clear()
            self._first = second
        if self._samples and self._samples[-1][0] == second:
            value += self._samples.pop()[1]
        self._samples.append((second, value))
        while self._samples[0][0] <= second - self._seconds:
            self._samples.popleft()

    def average(self, now: float) -> float | None:
        """None without any sample in the window. It does not fall because samples stop coming."""
        second = math.floor(now)
        if not self._samples or second - self._samples[-1][0] >= self._seconds:
            return None
        last = self._samples[-1][0]
        fresh = sum(value for at, value in self._samples if at > second - self._seconds)
        return round(fresh / min(last - self._first + 1, self._seconds - max(0, second - last)), 5)


class Autoscaler:
    """Of one revision. Give it the load about once a second, and ask it every other."""

    def __init__(self, scale: Scale, *, now: float, ready: int, rules: Rules | None = None) -> None:
        """`ready` is the number of replicas that serve already, when an earlier server left them."""
        self._scale = scale
        self._rules = rules or Rules.of(scale)
        self._mood = Mood.at_start(now, ready)
        self._stable = Window(self._rules.stable_window)
        self._panic = Window(self._rules.panic_window)
        self._last: tuple[float, Load] | None = None
        self._busy_at = now

    def record(self, now: float, load: Load) -> None:
        """What the data plane tells of the app."""
        if self._last is not None and now > self._last[0]:
            then, before = self._last
            requests = load.requests - before.requests
            grown = requests if self._scale.metric is ScaleMetric.RATE else load.busy_seconds - before.busy_seconds
            value = max(0.0, grown / (now - then))
            self._stable.record(now, value)
            self._panic.record(now, value)
            if requests:
                self._busy_at = now
        if load.in_flight or load.held:
            self._busy_at = now
        self._last = (now, load)

    def touch(self, now: float) -> None:
        """Restart the idle time."""
        self._busy_at = now

    def idle(self, now: float) -> float:
        """Seconds without any request."""
        in_use = self._last is not None and (self._last[1].in_flight or self._last[1].held)
        return 0.0 if in_use else now - self._busy_at

    def desired(self, now: float, ready: int) -> int:
        """Replicas that the app should have now."""
        scale = self._scale
        if (idle := self.idle(now)) and idle >= scale.idle_seconds:
            return scale.minimum
        stable, panic = self._stable.average(now), self._panic.average(now)
        wanted = ready
        if stable is not None:
            decision, self._mood = decide(
                self._rules, self._mood, now=now, ready=ready, stable=stable, panic=panic or 0.0
            )
            wanted = decision.desired
        return min(max(wanted, scale.minimum, 1), scale.maximum)
