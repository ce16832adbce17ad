"""A secret is passed, printed and raised. Only stored inputs and outputs may hold it, and no viewer may read it."""

import base64
import http.server
import json
import sys
import tarfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

import httpx
import pytest
from tests.support.waiting import until

from . import sweep
from .conftest import PROGRAMS, Team, bearer

PASSWORD = "Kv9.can.ary.Zq7"
QUESTION = "Jx4.question"
"""In the prompt and the webhook's address, which are the stored inputs of a condition."""
IN_BASE64 = [base64.b64encode(PASSWORD.encode()[start : start + 9]) for start in range(3)]
PIECES = (b"Kv9.c", b"can.ary", b"y.Zq7", b"Kv9.can".hex().encode(), *IN_BASE64)
"""Any form of the password has one of them, also a shortened one. They do not occur in random names."""
BOTH = (*PIECES, QUESTION.encode())
IN, RUNS = "/wingbeat/v1/default/development", ("first", "cached")
TASKS = ("plain.dsn", "plain.describe")
pytestmark = pytest.mark.timeout(900)


def leaks(data: bytes, pieces: tuple[bytes, ...] = PIECES) -> list[bytes]:
    return [data[max(0, at - 100) : at + 50] for piece in pieces if (at := data.find(piece)) >= 0]


class Receiver(http.server.ThreadingHTTPServer):
    """Stands for Slack, a condition's webhook and a collector of spans."""

    def __init__(self) -> None:
        self.posts: list[tuple[str, bytes]] = []
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"

    def bodies(self, path: str) -> list[bytes]:
        return [body for each, body in list(self.posts) if each.startswith(path)]


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.server.posts.append((self.path, self.rfile.read(int(self.headers["content-length"]))))
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *arguments: object) -> None:
        pass


@dataclass
class Scene:
    """Two runs have failed, the secrets were replaced and the server has restarted. The second run took the password
    from the cache, so none of its tasks declares it."""

    team: Team
    receiver: Receiver
    viewer: str
    watched: dict[sweep.Request, bytes] = field(default_factory=dict)
    """What the viewer's streams carried while the first run went on."""

    def client(self, key: str) -> httpx.Client:
        options = {"headers": bearer(key), "timeout": 600, "limits": httpx.Limits(max_connections=None)}
        return httpx.Client(base_url=self.team.http.base_url, verify=self.team.tls, **options)

    def actions(self, run: str) -> list[dict]:
        response = self.team.http.get(f"{IN}/progress", params={"run": run}, headers=bearer(self.team.owner))
        return response.json()["actions"]

    def subjects(self, *runs: str) -> sweep.Subjects:
        files = [str(path) for path in (self.team.data / "storage").rglob("*") if path.is_file()]
        return sweep.Subjects([(run, each["id"]) for run in runs for each in self.actions(run)], files, TASKS)

    def start(self, run: str, *hook: str) -> None:
        config = self.team.data / "flyte.yaml"
        self.team.run(sys.executable, "canary.py", config, run, self.receiver.url, *hook, cwd=PROGRAMS)

    def play(self) -> None:
        team, receiver = self.team, self.receiver
        for name, value in (("password", PASSWORD), ("question", QUESTION)):
            team.flyte("create", "secret", name, "--value", value)
        self.start("first", f"{receiver.url}/hook")
        until(lambda: receiver.bodies("/hook"), 300, team.log_tail)
        streams = [each for each in sweep.rpcs(self.subjects("first")) if each.is_endless]
        with self.client(self.viewer) as http, ThreadPoolExecutor(len(streams)) as pool:
            try:
                watching = {each: pool.submit(sweep.ask, http, each) for each in streams}
                (condition,) = [each["id"] for each in self.actions("first") if each["name"] == "approve"]
                team.flyte("signal", "condition", "first", condition, "true")
                until(lambda: len(receiver.bodies("/slack")) == 1, 300, team.log_tail)
                self.start("cached")
                until(lambda: len(receiver.bodies("/slack")) == 2, 300, team.log_tail)
                until(lambda: b"gave up" in b"".join(receiver.bodies("/v1/traces")), 300, "the spans")
                team.flyte("delete", "secret", "password")
                team.flyte("delete", "secret", "question")
                team.flyte("create", "secret", "password", "--value", "a-new-password")
            finally:
                team.stop()
        self.watched = {request: future.result() for request, future in watching.items()}
        team.up()
        team.trust(team.data / "auth" / "authority.pem")


@pytest.fixture(scope="module")
def scene(tmp_path_factory, starts_processes) -> Iterator[Scene]:
    with Receiver() as receiver:
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        team = Team(tmp_path_factory.mktemp("canary"), "--traces", receiver.url)
        try:
            team.up()
            team.trust(team.data / "auth" / "authority.pem")
            scene = Scene(team, receiver, team.user({"default": "viewer"})[1])
            scene.play()
            yield scene
        finally:
            team.stop()
            receiver.shutdown()


@pytest.fixture(scope="module")
def viewed(scene: Scene) -> dict[sweep.Request, bytes]:
    subjects = scene.subjects(*RUNS)
    with scene.client(scene.viewer) as http:
        requests = sweep.rpcs(subjects) | sweep.routes(http.get("/wingbeat/v1/openapi.json").json(), subjects)
        return scene.watched | {each: sweep.ask(http, each) for each in requests if not each.is_endless}


def test_no_rpc_or_route_shows_it_to_a_viewer(viewed):
    assert {request.name: found for request, body in viewed.items() if (found := leaks(body, BOTH))} == {}


def test_the_viewer_has_read_the_places_where_it_was(viewed):
    masked = {request.name.rpartition("/")[2] for request, body in viewed.items() if b"app:***@db" in body}
    rpcs = {"GetActionData", "GetActionDetails", "WatchActionDetails", "TailLogs", "LiteralsToLaunchFormJson"}
    routes = {"runs", "overview", "failures", "log", "logs.txt", "inputs", "values", "file", "report", "outcome"}
    assert rpcs | routes | {"results"} <= masked
    assert any(b"Use ***?" in body for body in viewed.values())


def test_a_viewer_cannot_search_for_it_or_download_it_under_another_name(scene):
    with scene.client(scene.viewer) as http:

        def search(text: str) -> list[str]:
            return http.get(f"{IN}/input-search", params={"run": "first", "search": text}).json()["actions"]

        assert search("postgresql://app:") and not search("postgresql://app:Kv")
        file = next(uri for uri in scene.subjects().files if leaks(Path(uri).read_bytes()) and "inputs.pb" in uri)
        for uri in (f"{file}/", f"{file}/.", f"file://{file}", f"wingbeat://{file}", str(Path(file).parent)):
            for route in ("file", "files"):
                request = sweep.Request(route, "GET", str(httpx.URL(f"{IN}/{route}", params={"uri": uri})))
                assert not leaks(sweep.ask(http, request))
        refused = http.post("/wingbeat.StorageService/Stat", json=file)
        assert refused.status_code == 403 and "needs the runner role" in refused.text


def test_a_runner_gets_whole_inputs_and_outputs(scene):
    (action,) = [each["id"] for each in scene.actions("first") if each["name"] == "dsn"]
    key = scene.team.user({"default": "runner"})[1]
    run = {**sweep.SCOPE, "name": "first"}
    data = scene.team.rpc(key, "dataproxy.DataProxyService/GetActionData", actionId={"run": run, "name": action})
    assert f"app:{PASSWORD}@db" in str(data["outputs"])


def test_notifications_and_spans_do_not_carry_it(scene):
    assert [each["cached"] for each in scene.actions("cached") if each["name"] == "dsn"] == [True]
    assert all(b"gave up on postgresql://app:***@db" in body for body in scene.receiver.bodies("/slack"))
    announced = json.loads(scene.receiver.bodies("/hook")[0])
    page = scene.team.http.get(httpx.URL(announced["callback_uri"]).path)
    assert announced["prompt"] == "Use ***?" and "Use ***?" in page.text
    assert [found for _, body in scene.receiver.posts for found in leaks(body, BOTH)] == []


def may_hold_it(name: str) -> bool:
    """A report is an output too, and a replay's journal has the outcomes of traces."""
    return name.endswith(("/inputs.pb", "/outputs.pb", "/report.html")) or "/journal-" in name


def test_no_file_but_inputs_and_outputs_holds_it(scene, viewed):
    """`viewed` makes the server store the summaries of inputs."""
    files = {str(path): path.read_bytes() for path in scene.team.data.rglob("*") if path.is_file()}
    logs = b"".join(data for name, data in files.items() if name.endswith(".log"))
    for line in (b"the parent got", b"the worker got", b"coloured"):
        assert logs.count(line + b" postgresql://app:***@db") >= len(RUNS)
    assert any(b"app:***@db" in data for name, data in files.items() if name.endswith("error.pb"))
    found = {name: leaks(data) for name, data in files.items() if not may_hold_it(name)}
    assert {name: each for name, each in found.items() if each} == {}


def test_nor_does_a_backup(scene, viewed, tmp_path):
    scene.team.wingbeat("backup", tmp_path / "backup.tar.gz")
    with tarfile.open(tmp_path / "backup.tar.gz") as archive:
        files = {each.name: archive.extractfile(each).read() for each in archive if each.isfile()}
    holding = {name for name, data in files.items() if leaks(data)}
    assert holding and all(map(may_hold_it, holding)), holding
    assert any(b"gave up on postgresql://app:***" in data for name, data in files.items() if "storage" not in name)
