"""`python -m tests.recoveries 0:300` compares recoveries and cache hits of generated programs with fresh runs."""

import argparse
import shutil
import sys
import tempfile
from collections import Counter
from pathlib import Path

from tests.replay.__main__ import seeds

from .servers import two_servers
from .trial import Trial


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.recoveries", description=__doc__)
    parser.add_argument("seeds", type=seeds, nargs="+", help="a seed, or FIRST:END")
    parser.add_argument("--observe", action="store_true", help="observe the runs, and also edit outside files")
    arguments = parser.parse_args()
    chosen = [seed for each in arguments.seeds for seed in each]
    folder, failed, counts = Path(tempfile.mkdtemp(prefix="recoveries-")), [], Counter()
    with two_servers(folder, observed=arguments.observe) as servers:
        for done, seed in enumerate(chosen, 1):
            try:
                counts += Trial(servers, folder / f"seed{seed}", seed).play()
            except AssertionError as error:
                failed.append(seed)
                print(f"FAILED seed {seed}: {error}", flush=True)
            if done % 25 == 0:
                print(f"{done} of {len(chosen)} seeds done", flush=True)
    print(", ".join(f"{what}: {count}" for what, count in sorted(counts.items())))
    if failed:
        print("Failed seeds:", *failed, f"\nThe programs and the servers' data are kept in {folder}")
    else:
        shutil.rmtree(folder, ignore_errors=True)
    print(f"{len(chosen) - len(failed)} passed, {len(failed)} failed")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
