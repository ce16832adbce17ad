"""Apps while the server, and everything else, is killed."""

from __future__ import annotations

import json
import os
import pathlib
import signal
import socket
import urllib.error
import urllib.request

import pytest
from faults_support import Server, until

pytestmark = [pytest.mark.faults, pytest.mark.slow, pytest.mark.timeout(600)]


def serve(server: Server) -> str:
    """Deploy the app; returns its URL."""
    server.flyte("serve", "clock.py", "clock")
    return str(server.ask("app", name="clock")["endpoint"])


def answer(url: str) -> str:
    with urllib.request.urlopen(url, timeout=60) as response:
        return str(response.read().decode())


def answers(url: str) -> str:
    """What it answers as soon as it does."""

    def look() -> str:
        try:
            return answer(url)
        except (urllib.error.URLError, ConnectionError):
            return ""

    return str(until(look, 60, f"an answer at {url}"))


def test_an_app_goes_on_while_its_server_is_dead_and_belongs_to_the_next(server: Server) -> None:
    server.up()
    url = serve(server)
    before = answer(url)
    server.close()
    server.kill()
    assert answer(url) == before
    server.up()
    assert answer(url) == before
    until(lambda: server.ask("app", name="clock")["message"] == "running", 60, "the app is known to run")
    server.flyte("update", "app", "clock", "--deactivate", "--wait")
    until(lambda: not pathlib.Path(f"/proc/{before}").exists(), 60, "the end of its process")
    with pytest.raises(urllib.error.HTTPError) as refused:
        answer(url)
    assert refused.value.code == 404


def test_an_app_comes_back_by_itself_after_everything_was_killed(server: Server) -> None:
    server.up()
    url = serve(server)
    before = answer(url)
    server.close()
    server.kill_all()
    server.up()
    assert answers(url) not in ("", before)
    server.stop()
    assert not server.processes()
    server.up()
    assert answers(url)


def test_unruly_apps_are_contained_told_of_and_ended(server: Server) -> None:
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        port = other.getsockname()[1]
        server.up("--apps-port", str(port), "--log-limit", "2000000")
        refused = server.flyte("deploy", "unruly.py", "unruly", check=False)
        said = " ".join((refused.stdout + refused.stderr).replace("│", " ").split())
        assert f"port {port}: it is in use by another program" in said
    server.flyte("deploy", "unruly.py", "unruly")
    url = str(server.ask("app", name="stubborn")["endpoint"])
    found = answers(url)
    # Whoever is killed is followed by another one.
    os.kill(int(found.split()[0]), signal.SIGKILL)
    until(lambda: answers(url) != found, 60, "another process answers")
    data_plane = server.data / "apps" / "data-plane" / "process.json"
    os.kill(json.loads(data_plane.read_text())["pid"], signal.SIGKILL)
    found = answers(url)
    until(lambda: "not listening" in server.ask("app", name="mute")["message"], 60, "what the mute one waits for")
    folder = server.data / "apps" / "replicas"
    assert sum(path.stat().st_size for path in folder.rglob("*") if path.is_file()) < 20_000_000
    # Deleting them ends all that they have started.
    for name in ("stubborn", "mute", "unruly"):
        server.flyte("delete", "app", name)
    for pid in found.split():
        until(lambda pid=pid: not pathlib.Path(f"/proc/{pid}").exists(), 60, f"the end of {pid}")
