"""`wingbeat dev` with an app: the real SDK and server, on a pseudo-terminal."""

import contextlib
import json
import re
from pathlib import Path

import httpx
import psutil
import pytest
from tests.support.terminal import Terminal
from tests.support.waiting import until

from wingbeat.apps.local.ports import free_port

from .test_dev import is_restored, running

pytestmark = pytest.mark.client


def is_listening(url: str) -> bool:
    with contextlib.suppress(httpx.ConnectError):
        return httpx.get(url, trust_env=False, timeout=60).is_success
    return False


def test_each_save_is_deployed_and_a_broken_one_leaves_the_last_good_revision(tmp_path, starts_processes):
    (project := tmp_path / "project").mkdir()
    source = project / "greeting.py"
    program = Path(__file__).with_name("programs") / "greeting.py"
    source.write_text(program.read_text().replace("PORT", str(free_port())))
    command = ["wingbeat", "dev", "greeting.py", "env"]
    with running(tmp_path) as server, Terminal(command, server.env, project, columns=200) as terminal:

        def save(old: str, new: str, shows: str) -> None:
            start = len(terminal.until(bool))
            source.write_text(source.read_text().replace(old, new))
            terminal.until(lambda text: re.search(shows, text[start:]))

        def get(path: str) -> str:
            """The request's line in the log must arrive too."""
            answer = httpx.get(url + path, trust_env=False, timeout=60).text
            terminal.until(lambda text: f"answering {path}" in text)
            return answer

        terminal.until(lambda text: "Revision 1 of greeting is ready: http://" in text)
        url = json.loads(server.run("wingbeat", "apps", "show", "greeting", "-o", "json").out)["url"]
        assert get("/first") == "hello"
        save('"hello"', '"hi"', "Revision 2 of greeting is ready")
        assert get("/second") == "hi"
        save('"hi"', '"ahoy', "SyntaxError")
        assert get("/third") == "hi"
        crash = "    server.serve_forever()", "    server.serve_for_ever()"
        source.write_text(source.read_text().replace(*crash))
        save('"ahoy', '"ahoy"', r"Revision 3 of greeting has failed.*\nRevision 2 keeps serving")
        assert "serve_for_ever" in terminal.text and get("/fourth") == "hi"
        save(*reversed(crash), "Revision 4 of greeting is ready")
        assert get("/fifth") == "ahoy"
        server.stop()
        server.up()
        until(lambda: is_listening(url), 60, "the ingress listens")
        assert get("/sixth") == "ahoy"
        children = psutil.Process(terminal.process.pid).children(recursive=True)
        terminal.type("\x03")
        assert terminal.wait() == 130 and is_restored(terminal) and not any(each.is_running() for each in children)
        print(terminal.text)
        assert re.search("stays deployed. Stop it with: wingbeat apps stop .*greeting", terminal.text)
        assert terminal.text.count("answering /first") == 1 and "WARNING" not in terminal.text
