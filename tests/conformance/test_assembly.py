"""`wingbeat up` with a plugin, a settings file and tracing, through a crash of every background loop."""

import httpx
from tests.server.support import CONTROL_LOOPS, LEADER_LOOPS, assert_traced, configured, crash_every_loop

from wingbeat.server.local.folder import DataFolder

from .test_plugins import EXAMPLE

MACHINE_LOOPS = {"memory watchdog", "reusable workers", "environment collector"}
APP_LOOPS = {"app status", "app autoscaler", "app proxy", "app proxy files"}
NOT_LOOPS = {"run_until_told", "Replica", "Zygote", "Zygotes", "WarmPool", "Controller", "Feed", "LocalMachine"}
NOT_LOOPS |= {"_Stream"}
"""Owners of tasks that last for one process, connection or operation."""


def test_runs_and_apps_survive_a_crash_of_every_loop(server_with, tmp_path):
    with configured(tmp_path) as (variables, spans):
        server = server_with(**variables)
        folder = DataFolder(server.data)
        server.flyte("serve", "greeter.py", "env", cwd=EXAMPLE.parent)
        run = server.start("workflow", "main", "--path", str(tmp_path / "letter"), cwd=EXAMPLE)
        server.until(run, lambda actions: [a["phase"] for a in actions] == ["RUNNING"] * 2)

        loops, unsupervised = crash_every_loop(folder.server().pid, folder.log_file)
        assert {name.partition(".")[0] for name in unsupervised} <= NOT_LOOPS
        assert loops >= LEADER_LOOPS | CONTROL_LOOPS | MACHINE_LOOPS | APP_LOOPS

        (tmp_path / "draft").write_text("dear owl")
        (tmp_path / "draft").rename(tmp_path / "letter")
        assert server.finish(run)["outputs"] == ["DEAR OWL"]
        assert_traced(spans, attempts=2)
        app = f"http://127.0.0.1:{folder.kept_port('apps-port')}/_app/default/development/greeter"
        assert httpx.get(f"{app}/greet/owl", timeout=60).json() == {"greeting": "Hello, owl!"}
