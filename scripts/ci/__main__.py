"""Runs the test stages of .ci/stages.toml, then prints a table of their results.

  .ci/run                 the gate that every change must pass
  .ci/run NAME...         the named stages
  .ci/run affected BASE   the stages that guard a path changed since the commit BASE
  .ci/run full            the gate and the slow stages, which a release must pass
  .ci/run slow            `full` without the gate
  .ci/run scheduled       long random runs, and the stages whose results change with dependencies

A stage that lacks something is reported as NOT RUN, which fails the run.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from .host import Host
from .runner import FAILED, OK, Result, Runner
from .table import Stage, Table, load, parse


def _git(*arguments: str) -> str:
    """Raises ValueError."""
    try:
        done = subprocess.run(["git", *arguments], capture_output=True, text=True)
    except OSError as error:
        raise ValueError(f"cannot run git: {error}") from error
    if done.returncode:
        raise ValueError(f"git {arguments[0]} failed: {done.stderr.strip()}")
    return done.stdout


def _changed_since(base: str) -> list[str]:
    """Committed or not, and both names of a renamed file."""
    tracked = _git("diff", "-z", "--name-only", "--no-renames", "--merge-base", base, "--")
    return (tracked + _git("ls-files", "-z", "--others", "--exclude-standard")).split("\0")[:-1]


def _commands_at(base: str) -> dict[str, str]:
    commit = _git("merge-base", base, "HEAD").strip()

    def read(name: str) -> str:
        return _git("show", f"{commit}:.ci/{name}") if _git("ls-tree", commit, f".ci/{name}") else ""

    try:
        return {name: stage.run for name, stage in parse(read).stages.items()}
    except (KeyError, TypeError, ValueError):  # It had no usable table, so every stage is new.
        return {}


def _commit() -> str:
    try:
        return _git("rev-parse", "--short", "HEAD").strip() + (" with changes" if _git("status", "-s") else "")
    except ValueError:
        return "an unknown commit"


def _select(table: Table, words: Sequence[str]) -> list[Stage]:
    """Raises ValueError."""
    match words:
        case []:
            return table.gate()
        case ["full"]:
            return table.full()
        case ["slow"]:
            return table.slow()
        case ["scheduled"]:
            return table.scheduled()
        case ["affected", base]:
            return table.affected(_changed_since(base), _commands_at(base))
        case ["affected", *_]:
            raise ValueError("`affected` takes one commit, such as: .ci/run affected origin/main")
    for word in words:
        if word not in table.stages:
            names = " ".join(table.stages)
            raise ValueError(f"unknown stage '{word}'; use 'full', 'slow' or 'scheduled' alone, or any of: {names}")
    return [table.stages[word] for word in dict.fromkeys(words)]


def _print_table(rows: Sequence[tuple[str, Result]]) -> None:
    print(f"{'stage':<17} {'state':<8} {'seconds':>7} {'CPU s':>6} {'tests':>6} {'skipped':>7}  note")
    for name, row in rows:
        times = f"{row.seconds:>7.0f} {row.cpu_seconds:>6.0f}"
        print(f"{name:<17} {row.state:<8} {times} {row.tests:>6} {row.skipped:>7}  {row.note}".rstrip())


def main() -> int:
    parser = argparse.ArgumentParser(".ci/run", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("stages", nargs="*", help=argparse.SUPPRESS)
    parser.add_argument("-j", "--jobs", type=int, default=2, help="stages to run at a time (default: 2)")
    parser.add_argument("--list", action="store_true", help="only print the names of the stages")
    parser.add_argument("--prepare", action="store_true", help="only install what the stages need")
    options = parser.parse_intermixed_args()
    root, begin = Path.cwd(), time.monotonic()
    folder = root / ".ci" / "results"
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    try:
        table = load(root / ".ci" / "stages.toml")
        stages = _select(table, options.stages)
    except ValueError as error:
        parser.error(str(error))
    if options.list:
        sys.stdout.writelines(f"{stage.name}\n" for stage in stages)
        return 0
    if not stages:
        print("no stage is affected")
        return 0
    commit = _commit()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # Every process would compile what it imports.
    if subprocess.run(["make", "-s", "setup"]).returncode:
        print("`make setup` failed, so no stage ran", file=sys.stderr)
        return 1
    runner = Runner(Host(root), table.skips, folder)
    if options.prepare:
        results = {stage: runner.prepare(stage) for stage in stages}
    else:
        results = runner.run_all(stages, options.jobs)
    rows = list(results.values())
    state = OK if all(row.state == OK for row in rows) else FAILED
    tests, skipped = sum(row.tests for row in rows), sum(row.skipped for row in rows)
    note = "prepared" if options.prepare else f"at {commit}"
    total = Result(state, time.monotonic() - begin, sum(row.cpu_seconds for row in rows), tests, skipped, note)
    for stage, result in results.items():
        sys.stdout.writelines(f"failed in {stage.name}: {failure}\n" for failure in result.failures[:10])
    _print_table([*((stage.name, result) for stage, result in results.items()), ("total", total)])
    return int(state != OK)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
