"""`python -m tests.edits FIRST:END` checks those seeds. With `--mutants`, it seeds bugs and finds each among them."""

import argparse
import sys
import tempfile
from pathlib import Path

from tests.edits.mutants import MUTANTS, first_failure
from tests.edits.running import check


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seeds", type=lambda text: range(*map(int, text.split(":"))))
    parser.add_argument("--mutants", action="store_true")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        if arguments.mutants:
            missed = 0
            for mutant in MUTANTS:
                seed = first_failure(mutant, arguments.seeds, Path(name))
                print(f"{mutant}: {'NOT FOUND' if seed is None else f'seed {seed}'}", flush=True)
                missed += seed is None
            return int(missed > 0)
        edits, reused = map(sum, zip(*(check(seed, Path(name)) for seed in arguments.seeds), strict=True))
        print(f"{edits} edits changed a result; their recoveries reused {reused} results, and equal fresh runs")
    return 0


sys.exit(main())
