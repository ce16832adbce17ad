"""A few seeds for the gate; the stage `recoveries` runs 300."""

from collections import Counter

import pytest
from tests.support.server import Server

from .trial import Trial

SEEDS = (1, 3, 6, 11, 12)
"""A class hook, a table, a secret, a question after other inputs, and a run of a redeployed task."""


@pytest.mark.timeout(900)
def test_a_recovery_equals_a_fresh_run(tmp_path, starts_processes):
    server, counts = Server(tmp_path / "data", tmp_path / "home"), Counter()
    server.up()
    try:
        for seed in SEEDS:
            counts += Trial(server, tmp_path / f"seed{seed}", seed).play()
    finally:
        server.stop()
    assert counts["reused"] > 0 and counts["warned"] == 0
