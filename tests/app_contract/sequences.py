"""Seeded sequences of commands for one app, and what a user expects after each. It knows no back end."""

import random
from dataclasses import dataclass, field

STATES = {"good": "running", "crashing": "failed", "hanging": "starting", "large": "starting"}


@dataclass
class Expected:
    """An app whose commands have each had their full effect before the next."""

    kinds: dict[int, str] = field(default_factory=dict)
    """What each revision's code does."""
    versions: dict[int, int] = field(default_factory=dict)
    """The revision that first had that code."""
    running: bool = True
    served: int = 0
    split: dict[int, int] = field(default_factory=dict)
    tag: int = 0

    @property
    def newest(self):
        return len(self.kinds)

    @property
    def state(self):
        return STATES[self.kinds[self.newest]] if self.running else "stopped"

    @property
    def traffic(self):
        """Percentages by revision."""
        if not self.running:
            return {}
        parts = dict(self.split)
        main = self.served or max(parts, key=parts.get, default=0)
        parts[main] = parts.get(main, 0) + 100 - sum(self.split.values())
        return {number: percent for number, percent in parts.items() if number and percent}

    def _add(self, kind, version=0):
        number = self.newest + 1
        self.kinds[number], self.versions[number] = kind, version or number
        self.served = number if kind == "good" else self.served if self.running else 0
        self.running = True

    def apply(self, command, argument=None):
        if command == "deploy":
            self._add(argument)
        elif command == "rollback":
            was_running = self.running
            self._add("good", self.versions[argument])
            self.running = was_running
            self.split = {}
        elif command == "split":
            self.split = dict([argument])
        elif command == "tag":
            self.tag = argument
        elif command == "start" and self.state == "failed":
            self._add(self.kinds[self.newest], self.versions[self.newest])
        elif command in ("start", "stop"):
            self.running = command == "start"


def sequence(seed, length, kinds=tuple(STATES)):
    """Pairs of a command and its argument. The first deploys a good revision."""
    rng, app, commands = random.Random(seed), Expected(), []
    while len(commands) < length:
        good = [number for number, kind in app.kinds.items() if kind == "good"]
        earlier = [number for number in good if app.versions[number] != app.versions[app.newest]]
        choices = [("deploy", "good")]
        if commands:
            choices += [("deploy", rng.choice(kinds)), ("deploy", rng.choice(kinds)), ("kill", None)]
            choices += [("stop" if app.running else "start", None)] * (3 if app.running else 9)
            choices += [("split", (rng.choice(good), rng.choice((30, 100)))), ("tag", rng.choice(good))]
            choices += [("rollback", rng.choice(earlier))] if earlier else []
            choices += [("restart", None)] if app.state == "running" else []
            choices += [("start", None)] if app.state == "failed" else []
        commands.append(rng.choice(choices))
        app.apply(*commands[-1])
    return commands
