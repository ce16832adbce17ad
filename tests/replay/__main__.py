"""`python -m tests.replay 0:300` runs generated parents with and without a disturbance; see generator.py."""

import argparse
import shutil
import sys
import tempfile
from collections import Counter
from pathlib import Path

from .generator import generate
from .seeds import run_batch

BATCH = 50


def seeds(text):
    first, _, end = text.partition(":")
    return range(int(first), int(end or int(first) + 1))


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.replay", description=__doc__)
    parser.add_argument("seeds", type=seeds, nargs="+", help="a seed, or FIRST:END")
    parser.add_argument("--show", action="store_true", help="print the programs instead of running them")
    options = parser.parse_args()
    programs = [generate(seed) for each in options.seeds for seed in each]
    if options.show:
        print(*(f"# {program.plan}\n{program.source}" for program in programs), sep="\n")
        return 0
    failed, outcomes = [], Counter()
    for start in range(0, len(programs), BATCH):
        folder = Path(tempfile.mkdtemp(prefix="replay-"))
        trials = run_batch(programs[start : start + BATCH], folder)
        for trial in trials:
            if trial.problems:
                failed.append(trial.program.seed)
                print(f"FAILED {trial}", flush=True)
            else:
                outcomes[f"{trial.program.disturbance} {'reported' if trial.reported else 'agreed'}"] += 1
        if any(trial.problems for trial in trials):
            print(f"The server's data and the ledgers are kept in {folder}")
        else:
            shutil.rmtree(folder, ignore_errors=True)
        print(f"{start + len(trials)} of {len(programs)} seeds done", flush=True)
    print(", ".join(f"{outcome}: {count}" for outcome, count in sorted(outcomes.items())))
    if failed:
        print("Failed seeds:", *failed)
    print(f"{len(programs) - len(failed)} passed, {len(failed)} failed")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
