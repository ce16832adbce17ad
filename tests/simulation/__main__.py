"""`python -m tests.simulation 17` tells what happens in seed 17, `... 0:10000` runs many, `... 2000 --mutants` looks
for the seeded bugs. `--ledger FILE` keeps what was run, so that a long search can be stopped and goes on later."""

from __future__ import annotations

import argparse
import gc
import logging
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterable
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import structlog
from tests.simulation.ledger import Block, Ledger
from tests.simulation.mutants import LAST_FOUND_AT, MUTANTS
from tests.simulation.simulator import ACTIONS, CALLS, FAULTS, Outcome, simulate

from wingbeat.engine.transitions import STEPS

TOGETHER = 20
"""Seeds that a process runs before it tells of them."""
BLOCK = 1000
"""Seeds of a line in the ledger."""
ENOUGH = 1000
"""Seeds after which a step that was never taken is a failure."""


def run_one(seed: int) -> Outcome:
    """`simulate`, in a process that collects no garbage by itself: what some seeds leave behind goes at once."""
    if seed % 50 == 0:
        gc.collect()
    return simulate(seed)


def run_some(first: int, last: int) -> Block:
    block = Block(first=first, last=last)
    for seed in range(first, last):
        try:
            block.take(ran := run_one(seed))
            assert ran.actions >= ACTIONS and len(ran.faults) >= FAULTS and ran.steps >= CALLS, "the seed is too small"
        except AssertionError as error:
            block.failures[seed] = str(error)[:300]
    return block


def find(name: str, seeds: int) -> tuple[str, int, str]:
    """A seed that shows a seeded bug; -1 when none does."""
    for seed in sorted(range(seeds), key=lambda seed: seed != LAST_FOUND_AT.get(name)):
        with MUTANTS[name]():
            try:
                run_one(seed)
            except AssertionError as error:
                return name, seed, str(error)
    return name, -1, ""


def search(first: int, last: int, ledger: Ledger | None) -> int:
    """How many seeds failed, and steps were never taken."""
    began = time.monotonic()
    total = Block(first=first, last=last)
    if ledger and ledger.blocks:
        print(f"{sum(block.seeds for block in ledger.blocks):,} seeds were run before", flush=True)
    with _processes() as pool:
        for start in range(first, last, BLOCK):
            if ledger and ledger.has(start):
                continue
            line_began = time.monotonic()
            line = Block(first=start, last=min(start + BLOCK, last), commit=_commit() if ledger else "")
            firsts = range(line.first, line.last, TOGETHER)
            for some in pool.map(run_some, firsts, [min(f + TOGETHER, line.last) for f in firsts]):
                line.add(some)
                for seed, text in some.failures.items():
                    print(f"seed {seed}: {text}\n  replay it: python -m tests.simulation {seed}", flush=True)
            line.seconds = round(time.monotonic() - line_began)
            total.add(line)
            if ledger:
                ledger.append(line)
    _report(total, time.monotonic() - began)
    return len(total.failures) + (len(total.missing) if total.seeds >= ENOUGH else 0)


def _report(total: Block, seconds: float) -> None:
    print(f"{total.seeds:,} seeds, {total.calls:,} calls, {seconds:.0f} s, {len(total.failures)} failures")
    fewest = ", ".join(f"{count} {what}" for what, count in total.fewest.items())
    print(f"the smallest seeds had: {fewest}")
    print("faults: " + ", ".join(f"{count:,} {kind}" for kind, count in Counter(total.faults).most_common()))
    for step in STEPS:
        print(f"{total.steps.get(step.name, 0):>9,}  {step.name}")
    print(f"{sum(step.name in total.steps for step in STEPS)} of {len(STEPS)} steps of the table were taken")
    for name in total.missing:
        print(f"never taken: {name}")


def _processes() -> ProcessPoolExecutor:
    gc.collect()
    gc.freeze()
    return ProcessPoolExecutor(os.cpu_count(), initializer=gc.disable)


def _commit() -> str:
    def git(*words: str) -> str:
        return subprocess.run(["git", *words], capture_output=True, text=True, check=True).stdout.strip()

    changed = git("status", "--porcelain", "--untracked-files=no", "--", "src", "tests/simulation/*.py")
    return git("rev-parse", "--short=12", "HEAD") + ("+" if changed else "")


def seeded_bugs(seeds: int, names: Iterable[str]) -> int:
    """How many were not found."""
    missed = 0
    with _processes() as pool:
        for name, seed, text in pool.map(find, names := list(names), [seeds] * len(names)):
            print(f"{name}: " + (f"seed {seed}: {text[:200]}" if seed >= 0 else "NOT FOUND"), flush=True)
            missed += seed < 0
    return missed


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    parser.add_argument("seeds", help="one seed, a range like 0:1000, or with --mutants how many to try")
    parser.add_argument("--ledger", type=Path)
    parser.add_argument("--mutants", nargs="?", const="", help="those whose names contain this; all")
    options = parser.parse_args()
    logging.disable(logging.CRITICAL)
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    if options.mutants is not None:
        return seeded_bugs(int(options.seeds), [name for name in MUTANTS if options.mutants in name])
    first, colon, last = options.seeds.partition(":")
    if colon:
        return search(int(first), int(last), Ledger(options.ledger) if options.ledger else None)
    print(simulate(int(first), print))
    return 0


if __name__ == "__main__":
    sys.exit(min(main(), 1))
