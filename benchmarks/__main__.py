"""`python -m benchmarks [options] [name...]`: run the programs, all of them when none is named."""

from __future__ import annotations

import argparse
import ast
import importlib
import os
import sys
import time
from collections.abc import Collection
from dataclasses import replace
from functools import partial
from importlib.util import find_spec
from pathlib import Path

from tests.compatibility.releases import LAST_RELEASE

from benchmarks import growth
from benchmarks.table import TORCH_JOURNEY, markdown, save
from benchmarks.targets import missed

PROGRAMS = (
    "growth",
    "idle",
    "cost",
    "isolated_map",
    "steps",
    "step_code",
    "value_check",
    "suspended",
    "code_comparison",
    "reuse",
    "sandbox",
    "bucket_proxy",
    "backup",
    "libraries",
    "soak",
    "console",
    "results_table",
    "journey",
    "terminal",
    "edits",
    "second_run",
    "last_step",
    "observation",
    "ingress",
    "protected_app",
    "wake",
    "many_apps",
    "knative_apps",
    "models",
    "ray_serve",
    "executor",
    "live_pods",
    "slurm",
    "slurm_job",
    "peers",
)
OPTIONS = {
    **dict.fromkeys(("peers", "steps", "suspended", "ray_serve", "last_step"), ("install",)),
    "journey": ("against", "modes", "rounds", "torch"),
    "growth": ("operations", "shapes", "sizes", "waiting_runs"),
    "many_apps": ("sizes",),
    "slurm": ("install", "rounds"),
}
"""What a program's `measure` takes besides `quick`."""
MODES = ("host", "sandbox")


def some_of(known: Collection[str], text: str) -> list[str]:
    if unknown := [name for name in text.split(",") if name not in known]:
        raise argparse.ArgumentTypeError(f"{unknown[0]!r} is not one of {', '.join(known)}")
    return text.split(",")


def two_sizes(text: str) -> list[int]:
    sizes = [int(each) for each in text.split(",") if each.isdecimal()]
    if len(sizes) != 2 or not 0 < sizes[0] < sizes[1]:
        raise argparse.ArgumentTypeError(f"{text!r} is not two rising numbers, as in 300,3000")
    return sizes


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks", allow_abbrev=False)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"default: all of {', '.join(PROGRAMS)}")
    parser.add_argument("--list", action="store_true", help="only print their methods")
    parser.add_argument("--quick", action="store_true", help="a smoke test: records nothing, fails on NOT RUN")
    parser.add_argument("--install", action="store_true", help="install the peers first")
    parser.add_argument("--rounds", type=int, default=1, metavar="N", help="of journey and slurm; default: 1")
    journey = parser.add_argument_group("journey")
    journey.add_argument(
        "--against",
        action="append",
        metavar="VERSION",
        help=f"a release, a commit or none; repeatable; default: {LAST_RELEASE}",
    )
    journey.add_argument(
        "--modes", type=lambda text: text.split(","), default=MODES, help=f"default: {','.join(MODES)}"
    )
    journey.add_argument("--torch", action="store_true", help="use PyTorch and a model that is stored in the image")
    group = parser.add_argument_group("growth")
    for name, known in (("operations", growth.OPERATIONS), ("shapes", growth.SHAPES)):
        group.add_argument(f"--{name}", type=partial(some_of, known), default=(), help=f"default: {','.join(known)}")
    group.add_argument(
        "--sizes",
        type=two_sizes,
        default=(),
        metavar="SMALL,LARGE",
        help="default: 1000,10000; also of many_apps: 10,1000",
    )
    group.add_argument("--waiting-runs", type=int, default=0, metavar="N", help="also the memory with N waiting runs")
    options = parser.parse_intermixed_args()
    if unknown := [*(set(options.names) - set(PROGRAMS)), *(set(options.modes) - set(MODES))]:
        parser.error(f"unknown benchmark or mode: {', '.join(unknown)}; see --help")
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    options.against = [name for name in options.against or [LAST_RELEASE] if name != "none"]
    return options


def method(name: str) -> str:
    """The module's docstring, without importing it: some need packages that are not installed."""
    return ast.get_docstring(ast.parse(Path(find_spec(f"benchmarks.{name}").origin).read_text()))


def main() -> int:
    options = parse_options()
    incomplete = []
    for name in options.names or PROGRAMS:
        if options.list:
            print(f"\n## {name}\n\n{method(name)}")
            continue
        begin = time.monotonic()
        print(f"\n## {name} (load {os.getloadavg()[0]:.1f} on {len(os.sched_getaffinity(0))} CPUs)", flush=True)
        rows, notes = importlib.import_module(f"benchmarks.{name}").measure(
            quick=options.quick, **{option: getattr(options, option) for option in OPTIONS.get(name, ())}
        )
        if rows and not options.quick:
            save(TORCH_JOURNEY if name == "journey" and options.torch else name, rows, notes)
        if rows:
            print(markdown([replace(row, target=row.target + ", MISSED" * missed(name, row)) for row in rows]))
        for note in notes:
            print(f"- {note}")
        print(f"- took {time.monotonic() - begin:.0f} s", flush=True)
        if any(note.startswith("NOT RUN") for note in notes):
            incomplete.append(name)
    if options.quick and incomplete:
        print(f"\nNOT RUN, or only in part: {', '.join(incomplete)}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
