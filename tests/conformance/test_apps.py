"""Apps of the SDK's own kinds: deployed by its command, asked as anybody would."""

from __future__ import annotations

import pathlib
import re
import time
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import urlsplit

import grpc
import httpx
import pytest
import websockets.sync.client

SERVING = pathlib.Path(__file__).parent / "programs" / "serving"


class Apps:
    """The apps of kinds.py, deployed at once."""

    def __init__(self, server: Any) -> None:
        self.server = server

    def endpoint(self, name: str) -> str:
        return str(self.server.reader.ask("app", name=name)["endpoint"])

    def get(self, name: str, path: str = "", **parameters: str | int) -> httpx.Response:
        """The answer of an app to a request, which waits until the app is there."""
        try:
            answer = httpx.get(f"{self.endpoint(name)}{path}", params=parameters, timeout=100, follow_redirects=True)
        except httpx.TimeoutException:
            pytest.fail(f"no response within 100 s\n{self.diagnose(name)}")
        assert answer.status_code == 200, f"{answer.text}\n{self.diagnose(name)}"
        return answer

    def diagnose(self, name: str) -> str:
        logs = sorted((self.server.data / "apps" / "replicas").glob(f"{name}-*/logs/*.log"))
        tails = (log.read_text()[-3000:] for log in logs)
        return "\n".join((str(self.server.reader.ask("app", name=name)), self.server.log_tail(), *tails))

    def seen(self, name: str, condition: Callable[[dict[str, Any]], Any]) -> dict[str, Any]:
        end = time.monotonic() + 100
        while not condition(seen := self.server.reader.ask("app", name=name)):
            assert time.monotonic() < end, seen
        return seen  # type: ignore[no-any-return]


@pytest.fixture(scope="module")
def apps(server: Any, starts_processes) -> Iterator[Apps]:
    server.flyte("deploy", "kinds.py", "everything", cwd=SERVING)
    yield Apps(server)
    for name in ("everything", "hooks", "plain", "fast", "calls", "page", "raw", "given", "broken", "own"):
        server.reader.ask("delete_app", name=name)


def test_a_server_function_runs_between_its_hooks(apps):
    assert apps.get("hooks").text == "the door is open"
    apps.server.flyte("update", "app", "hooks", "--deactivate", "--wait", cwd=SERVING)
    logs = apps.server.data / "apps" / "replicas"
    end = time.monotonic() + 60
    while not [log for log in logs.glob("hooks-*/logs/*.log") if "closes the door" in log.read_text()]:
        assert time.monotonic() < end, "the hook was not called"


def test_a_plain_server_runs_in_several_processes_that_all_declare_one_port(apps):
    apps.seen("plain", lambda app: app["active"])
    seen = set()
    end = time.monotonic() + 60
    while len(seen) < 2:
        seen.add(apps.get("plain").text)
        assert time.monotonic() < end, seen


def test_fastapi_answers_from_functions_and_coroutines_in_several_files(apps):
    assert apps.get("fast", "/sync", who="a").json() == {"hello": "a", "from": "a second file"}
    assert apps.get("fast", "/async").json() == {"hello": "async"}


def test_an_app_calls_another_one_by_its_name(apps):
    assert apps.get("fast", "/neighbour").json()["neighbour"].startswith("process ")


def test_an_app_starts_a_run_and_reads_its_outputs(apps):
    answer = apps.get("fast", "/run", n=4).json()
    assert answer["outputs"] == 8
    assert apps.server.finish(answer["run"])["outputs"] == [8]


def test_people_meet_in_a_room_over_websockets(apps):
    url = apps.endpoint("fast").replace("http:", "ws:") + "/room"
    with websockets.sync.client.connect(url) as one, websockets.sync.client.connect(url) as other:
        assert (one.recv(30), other.recv(30)) == ("1 in the room", "2 in the room")
        one.send("hello")
        assert (one.recv(30), other.recv(30)) == ("hello", "hello")


def test_a_grpc_server_answers_with_trailers(apps):
    port = urlsplit(apps.endpoint("calls")).port
    options = [("grpc.default_authority", f"calls-default-development.localhost:{port}")]
    with grpc.insecure_channel(f"127.0.0.1:{port}", options=options) as channel:
        answer, call = channel.unary_unary("/Echo/Shout").with_call(b"hello", timeout=60)
    assert answer == b"HELLO"
    assert ("mood", "loud") in [(item.key, item.value) for item in call.trailing_metadata()]


def test_a_streamlit_page_is_served_with_its_files(apps):
    page = apps.get("page", "/").text
    script = re.search(r'src="\./(static/[^"]+\.js)"', page)
    assert script, page[:2000]
    assert apps.get("page", f"/{script[1]}").text
    assert apps.get("page", "/_stcore/health").text == "ok"


def test_a_command_runs_without_the_sdk(apps):
    assert "Directory listing" in apps.get("raw", "/").text


def test_a_task_calls_an_app(apps):
    seen = apps.server.finish(apps.server.start("kinds", "visit", cwd=SERVING))
    assert seen["outputs"][0].startswith("process ")


def test_an_app_gets_texts_files_folders_and_addresses_as_parameters(apps):
    run = apps.server.start("given", "train", cwd=SERVING)
    assert apps.server.finish(run)["phase"] == "SUCCEEDED"
    apps.server.flyte("serve", "given.py", "given", cwd=SERVING, MODEL_RUN=run)
    answer = apps.get("given").json()
    assert answer.pop("neighbour").startswith("process ")
    assert answer == {"greeting": ["hi", "hi"], "model": "a small model", "weights": ["0.5"], "newest": "a small model"}


@pytest.mark.slow
def test_an_app_runs_with_the_packages_of_its_image(apps):
    apps.server.flyte("serve", "own.py", "own", cwd=SERVING, timeout=300)
    assert apps.get("own").text == "1.0 GB"


def test_an_app_that_does_not_start_fails_with_what_it_printed_last(apps):
    served = apps.server.flyte("serve", "broken.py", "broken", cwd=SERVING, check=False)
    assert served.code != 0
    message = apps.server.reader.ask("app", name="broken")["message"]
    assert message.startswith("CrashLoop: 3 times in a row its process exited with code 1 before it responded")
    assert "RuntimeError: no model here" in message
