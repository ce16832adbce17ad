"""A few seeds for the gate; the stage `recoveries` runs 300."""

from collections import Counter

import pytest
from tests.support.server import Server

from .trial import Trial

SEEDS = (23, 59, 16, 72, 0)
"""A class hook, a table, a question after other inputs, a run of a redeployed task, and an update in place."""


@pytest.mark.timeout(900)
def test_a_recovery_equals_a_fresh_run(tmp_path, starts_processes):
    server, counts = Server(tmp_path / "data", tmp_path / "home"), Counter()
    server.up()
    try:
        for seed in SEEDS:
            counts += Trial(server, tmp_path / f"seed{seed}", seed).play()
    finally:
        server.stop()
    assert counts["reused"] > 0 and counts["warned"] == 1
