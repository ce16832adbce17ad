"""Release 0.5.0 noted a lazy client as a change. Its parents go on after an upgrade, unless they would lose work."""

import os
from pathlib import Path

import pytest
from tests.faults.faults_support import Installed
from tests.faults.test_upgrade import ROOT, build, install
from tests.guides.images import released_checkout
from tests.support.waiting import until

pytestmark = [pytest.mark.faults, pytest.mark.slow, pytest.mark.timeout(900)]
SUSPEND = ("--env", "WINGBEAT_SUSPEND_AFTER=2s")
RUNS = {
    "running": ("lazy", ()),
    "suspended": ("lazy", SUSPEND),
    "method": ("lazy_in_self", ()),
    "counting": ("counting", SUSPEND),
}


@pytest.fixture
def server(tmp_path, starts_processes):
    server = Installed(tmp_path / "data", tmp_path / "home")
    server.programs = Path(__file__).with_name("programs")
    server.venv = install(build(released_checkout("0.5.0"), tmp_path / "old"), tmp_path / "venv")
    server.env["PATH"] = f"{server.venv}/bin{os.pathsep}{os.defpath}"
    server.up()
    yield server
    server.stop()


def test_a_parent_whose_trace_had_only_filled_a_client_finishes(server, tmp_path):
    for run, (task, options) in RUNS.items():
        (tmp_path / run).mkdir()
        server.start("upgraded_fills", task, "--folder", str(tmp_path / run), options=("--name", run, *options))

    def are_waiting():
        has_started = all((tmp_path / run / "waiting").exists() for run in RUNS)
        return has_started and "suspended: waiting for 1 child" in server.wingbeat("why", "suspended").flat

    until(are_waiting, 200, server.log_tail, interval=1)
    server.stop(check=True)
    install(build(ROOT, tmp_path / "new"), server.venv)
    server.up()
    for run in RUNS:
        (tmp_path / run / "gate").touch()
    for run, name in (("running", "ask"), ("suspended", "ask"), ("method", "service")):
        done = server.finish(run, 200)
        assert done["outputs"] == [4], done["root"]
        assert (tmp_path / run / "executions").read_text().splitlines() == [f"{name} {x}" for x in (1, 2, 3)]
    refused = str(server.finish("counting", 200)["root"])
    assert "had changed the variable `_client`" in refused and "`--reuse`" in refused
