"""What was run, a line for each block of seeds: a search that was stopped goes on after the last line."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import msgspec
from tests.simulation.simulator import Outcome

from wingbeat.engine.transitions import STEPS


class Block(msgspec.Struct, kw_only=True, omit_defaults=True):
    """Seeds from `first` to before `last`, and what came of them."""

    first: int
    last: int
    commit: str = ""
    """Ends with `+` where files had changed since."""
    seconds: int = 0
    seeds: int = 0
    actions: int = 0
    calls: int = 0
    """Between the engine and the world."""
    fewest: dict[str, int] = {}
    """What the smallest seeds had: actions, kinds of fault, calls."""
    faults: dict[str, int] = {}
    steps: dict[str, int] = {}
    """Of the transition table; those of a line are not written down, but for the rarest."""
    rarest: dict[str, int] = {}
    failures: dict[int, str] = {}

    @property
    def missing(self) -> list[str]:
        return [step.name for step in STEPS if step.expected and not self.steps.get(step.name)]

    def take(self, outcome: Outcome) -> None:
        size = {"actions": outcome.actions, "kinds of fault": len(outcome.faults), "calls": outcome.steps}
        self.add(
            Block(
                first=outcome.seed,
                last=outcome.seed + 1,
                seeds=1,
                actions=outcome.actions,
                calls=outcome.steps,
                fewest=size,
                faults=outcome.faults,
                steps=outcome.transitions,
            )
        )

    def add(self, other: Block) -> None:
        """Take in what came of others."""
        self.seeds += other.seeds
        self.actions += other.actions
        self.calls += other.calls
        for what, count in other.fewest.items():
            self.fewest = {**self.fewest, what: min(count, self.fewest.get(what, count))}
        self.faults = dict(Counter(self.faults) + Counter(other.faults))
        self.steps = dict(Counter(self.steps) + Counter(other.steps))
        self.failures = {**self.failures, **other.failures}


class Ledger:
    """Lines of JSON. A line that a kill has cut off is written anew."""

    def __init__(self, path: Path) -> None:
        self._path = path
        text = path.read_text() if path.exists() else ""
        whole = text[: text.rfind("\n") + 1]
        if whole != text:
            path.write_text(whole)
        self.blocks = [msgspec.json.decode(line, type=Block) for line in whole.splitlines()]

    def has(self, seed: int) -> bool:
        return any(block.first <= seed < block.last for block in self.blocks)

    def append(self, block: Block) -> None:
        counts = sorted((block.steps.get(step.name, 0), step.name) for step in STEPS)
        line = msgspec.structs.replace(block, steps={}, rarest={name: count for count, name in counts[:3]})
        with self._path.open("ab") as file:
            file.write(msgspec.json.encode(line) + b"\n")
        self.blocks.append(line)
