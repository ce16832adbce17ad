"""`serve` measures the pods of running attempts. This cluster has no metrics-server, and the console must say so."""

import asyncio

import httpx
import pytest
import yaml

from .test_serve import actions as actions
from .test_serve import auth as auth
from .test_serve import connector_port as connector_port
from .test_serve import flyte_command as flyte_command

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(400)]

PROGRAM = """
import asyncio, flyte
env = flyte.TaskEnvironment("idle", resources=flyte.Resources(cpu="250m"))
@env.task
async def main() -> None:
    await asyncio.sleep(120)
"""


@pytest.mark.slow
async def test_a_cluster_without_metrics_says_what_to_install(flyte_command, tmp_path):
    (tmp_path / "idle.py").write_text(PROGRAM)
    await asyncio.to_thread(flyte_command, "run", "--name", "idle", "idle.py", "main", folder=tmp_path)
    endpoint = yaml.safe_load((tmp_path / "flyte.yaml").read_text())["admin"]["endpoint"]
    async with asyncio.timeout(100), httpx.AsyncClient(base_url=f"{endpoint}/wingbeat/v1", timeout=30) as http:
        while not (usage := (await http.get("/default/development/samples?run=idle")).json())["problem"]:
            await asyncio.sleep(0.5)
        assert "Install metrics-server" in usage["problem"] and usage["requests"]["cpu"] == 0.25
        assert (await http.get("/overview")).json()["projects"][0]["running"] == 1
    await asyncio.to_thread(flyte_command, "abort", "run", "idle")
