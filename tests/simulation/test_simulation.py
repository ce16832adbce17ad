"""The simulation itself. The stage `smoke` runs its seeds; see README.md."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.simulation.ledger import Block, Ledger
from tests.simulation.mutants import MUTANTS
from tests.simulation.simulator import ACTIONS, simulate

ONCE_FAILED = [7, 53, 119, 125, 185, 213, 963, 1844, 3517, 4036, 4740, 6083]
ONCE_FAILED += [30835, 31555, 85154, 111825, 237423, 265850]


@pytest.mark.slow
@pytest.mark.parametrize("seed", ONCE_FAILED)
def test_a_seed_that_once_failed_passes(seed):
    assert simulate(seed).actions >= ACTIONS


def test_a_launch_that_a_crash_left_unrecorded_is_not_held_behind_those_that_wait_for_its_slot():
    assert simulate(9919).actions >= ACTIONS


def test_a_seed_is_the_same_again_also_after_one_that_failed():
    def told():
        lines = []
        return simulate(3, lines.append), lines

    first = told()
    with MUTANTS["a failed launch is not ended before the next"](), pytest.raises(AssertionError):
        simulate(0)
    assert told() == first


@pytest.mark.usefixtures("starts_processes")
def test_a_seed_is_the_same_in_a_process_that_orders_its_sets_in_another_way():
    seeds = range(45, 48)
    program = f"from tests.simulation.simulator import simulate; print([simulate(seed) for seed in {seeds}])"
    told = subprocess.run(
        [sys.executable, "-c", program],
        cwd=Path(__file__).parents[2],
        env={**os.environ, "PYTHONHASHSEED": "1"},
        stdout=subprocess.PIPE,
        text=True,
        check=True,
    ).stdout
    assert told.strip() == str([simulate(seed) for seed in seeds])


def test_a_ledger_goes_on_after_its_last_whole_line(tmp_path):
    path = tmp_path / "ledger.jsonl"
    block = Block(first=0, last=20)
    block.take(simulate(0))
    Ledger(path).append(block)
    whole = path.read_text()
    path.write_text(whole + '{"first": 20, "la')
    ledger = Ledger(path)
    assert (ledger.has(19), ledger.has(20)) == (True, False)
    assert path.read_text() == whole
