"""An app under real Knative and Kourier, on a node. Runs with `CONFORMANCE_ON=kubernetes` alone; see cluster.py.

python scripts/knative_server.py build all
"""

import contextlib
import json
import pathlib
import time
from concurrent.futures import ThreadPoolExecutor

import base_image
import httpx
import pytest
from cluster import NAMESPACE

from wingbeat.apps.conditions import IDLE

SERVING = pathlib.Path(__file__).parent / "programs" / "serving"
PODS = f"/api/v1/namespaces/{NAMESPACE}/pods?labelSelector=serving.knative.dev%2Fservice%3Dsleeper-default-development"
PATIENCE_SECONDS = 180


@pytest.fixture(scope="module")
def gateway(server):
    from knative_node import serving

    with serving(server.api, server.node, server.home / "knative", server.authorizer) as url:
        yield url


@pytest.fixture
def step(record_property):
    """Names a part of a test in the report, with its time."""

    @contextlib.contextmanager
    def step(name):
        begin = time.monotonic()
        yield
        record_property(name, time.monotonic() - begin)

    return step


def until(condition):
    end = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.2)


def test_an_app_is_served_sleeps_wakes_stops_starts_and_goes_a17_57(server, gateway, step):
    def pods():
        return json.loads(server.api.request("GET", PODS))["items"]

    def get():
        return httpx.get(gateway, headers={"Host": host}, timeout=PATIENCE_SECONDS)

    def flyte(*command):
        return server.flyte(*command, cwd=SERVING, timeout=300)

    with step("deploy"):
        flyte("serve", "sleeper.py", "sleeper")
    with step("URL"):
        url = server.reader.ask("app", name="sleeper")["endpoint"]
        assert url in flyte("get", "app", "sleeper").flat
        host = httpx.URL(url).host
        assert get().text == "awake"
    with step("scale to zero"):
        until(lambda: not pods())
    with step("wake by a request"):
        assert get().text == "awake"
    with step("stop"):
        flyte("update", "app", "sleeper", "--deactivate", "--wait")
        until(lambda: not pods())
        assert get().status_code == 404
    with step("start again"):
        flyte("update", "app", "sleeper", "--activate", "--wait")
        assert get().text == "awake"
    with step("delete"):
        flyte("delete", "app", "sleeper")
        until(lambda: not pods())
        assert get().status_code == 404


ECHO = """
import http.server, json, os, signal, time
class Echo(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        time.sleep(float(self.headers.get("sleep", 0)))
        size = len(self.rfile.read(int(self.headers.get("content-length", 0))))
        seen = {name.lower(): value for name, value in self.headers.items()}
        self.send_response(200)
        self.end_headers()
        seen.update(size=size, pattern=os.environ["INTERNAL_APP_ENDPOINT_PATTERN"])
        self.wfile.write(json.dumps(seen).encode())
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
http.server.ThreadingHTTPServer(("", 8080), Echo).serve_forever()
"""


def call(server, path, **body):
    response = httpx.post(f"{server.url_for_pods}/{path}", json=body, timeout=60)
    assert response.is_success, response.text
    return response.json()


@contextlib.contextmanager
def echo(server, name, project="default", **spec):
    """Yields the host name of an app that returns the headers it receives."""

    def status():
        return call(server, "flyteidl2.app.AppService/Get", appId=id)["app"]["status"]

    id = {"project": project, "domain": "development", "name": name}
    spec["container"] = {"image": base_image.NAME, "command": ["python3", "-c", ECHO]}
    call(server, "flyteidl2.app.AppService/Create", app={"metadata": {"id": id}, "spec": spec})
    try:
        until(lambda: status()["conditions"][-1]["message"] in ("running", IDLE))
        yield httpx.URL(status()["ingress"]["publicUrl"]).host
    finally:
        print(status())
        call(server, "flyteidl2.app.AppService/Delete", appId=id)


def post(gateway, host, content=b"", **headers):
    return httpx.post(gateway, content=content, headers={"host": host, **headers}, timeout=PATIENCE_SECONDS)


def test_kourier_enforces_keys_on_every_public_name_and_finds_a_long_name(server, gateway):
    name, project = "n" * 30, "a_project_whose_name_is_rather_long"
    call(server, "flyteidl2.project.ProjectService/CreateProject", project={"id": project})
    bearer = {"authorization": "Bearer " + call(server, "wingbeat/apps/add-key", key="phone")["key"]}
    with echo(server, name, project, ingress={"cname": "shop.example.org"}) as own:
        for host in (own, "shop.example.org"):
            until(lambda host=host: post(gateway, host, **bearer).status_code not in (404, 503))
            assert post(gateway, host).status_code == 401
            assert post(gateway, host, authorization="Bearer wbk_wrong").status_code == 401
            seen = post(gateway, host, b"\xff" * 3_000_000, **bearer, **{"x-flyte-user": "someone"}).json()
            assert (seen["x-flyte-user"], seen["size"], "authorization" in seen) == ("phone", 3_000_000, False)
        internal = httpx.URL(seen["pattern"].format(app_fqdn=name)).host
        assert server.api.request("GET", f"/api/v1/namespaces/{NAMESPACE}/services/{internal.partition('.')[0]}")
        until(lambda: post(gateway.replace(":8080", ":8081"), internal).status_code == 200)
        assert post(gateway, internal).status_code == 404
        call(server, "wingbeat/apps/remove-key", key="phone")
        assert post(gateway, own, **bearer).status_code == 401
    until(lambda: post(gateway, "shop.example.org").status_code == 404)


def test_a_burst_scales_to_the_maximum_and_back_to_the_minimum_a17_56_a17_58_a17_59(server, gateway):
    path = f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments/busy-default-development-00001-deployment"
    scaling = {"replicas": {"min": 1, "max": 2}, "scalingMetric": {"concurrency": {"targetValue": 1}}}
    scaling["scaledownPeriod"] = "6s"
    seen = set()

    def replicas(clients):
        assert all(pool.map(lambda _: post(gateway, host, sleep="1").is_success, range(clients)))
        seen.add(count := json.loads(server.api.request("GET", path))["spec"]["replicas"])
        return count

    app = echo(server, "busy", autoscaling=scaling, securityContext={"allowAnonymous": True})
    with app as host, ThreadPoolExecutor(8) as pool:
        until(lambda: replicas(8) > 1)
        assert [replicas(8) for _ in range(4)] == [2] * 4
        until(lambda: replicas(0) < 2)
    assert seen == {1, 2}
