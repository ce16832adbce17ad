"""An app under real Knative and Kourier, on a node. Runs with `CONFORMANCE_ON=kubernetes` alone; see cluster.py.

python scripts/knative_server.py build all
"""

import contextlib
import json
import pathlib
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from socket import create_connection

import base_image
import httpx
import pytest
from cluster import KOURIER_INTERNAL, NAMESPACE, serving_apps
from websockets.sync.client import connect

from wingbeat.apps.conditions import IDLE

ROOT = pathlib.Path(__file__).parents[2]
SERVING = pathlib.Path(__file__).parent / "programs" / "serving"
PODS = f"/api/v1/namespaces/{NAMESPACE}/pods?labelSelector=serving.knative.dev%2Fservice%3Dsleeper-default-development"
PATIENCE_SECONDS = 180


@pytest.fixture(scope="module")
def gateway(server):
    """The address of Kourier, which has its default settings."""
    with serving_apps(server) as found:
        yield found


def request(method, gateway, host, **options):
    with httpx.Client(verify=False, timeout=PATIENCE_SECONDS) as client:
        headers = {"host": host, **options.pop("headers", {})}
        url = f"https://{gateway}:8443"
        return client.request(method, url, headers=headers, extensions={"sni_hostname": host}, **options)


def is_unrouted(gateway, host):
    """On the plain port, which redirects the host names that it knows."""
    return httpx.get(f"http://{gateway}:8080", headers={"host": host}).status_code == 404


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


def test_an_app_is_served_sleeps_wakes_stops_starts_and_goes(server, gateway, step):
    def pods():
        return json.loads(server.api.request("GET", PODS))["items"]

    def get():
        return request("GET", gateway, host)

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
        assert is_unrouted(gateway, host)
    with step("start again"):
        flyte("update", "app", "sleeper", "--activate", "--wait")
        assert get().text == "awake"
    with step("delete"):
        flyte("delete", "app", "sleeper")
        until(lambda: not pods())
        until(lambda: is_unrouted(gateway, host))


ECHO = """
import base64, hashlib, http.server, json, os, signal, time
class Echo(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        "A WebSocket that answers the client's first frame, of one byte."
        key = self.headers["sec-websocket-key"] + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
        self.wfile.write(b"HTTP/1.1 101 OK\\r\\nUpgrade: websocket\\r\\nConnection: Upgrade\\r\\n")
        self.wfile.write(b"Sec-WebSocket-Accept: ")
        self.wfile.write(base64.b64encode(hashlib.sha1(key.encode()).digest()) + b"\\r\\n\\r\\n")
        self.rfile.read(7)
        self.wfile.write(b"\\x81\\x04here")
        self.rfile.read(1)
    def do_POST(self):
        time.sleep(float(self.headers.get("sleep", 0)))
        if "early" in self.headers:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"reading\\n")
            self.wfile.write(self.rfile.read(int(self.headers["content-length"])))
            return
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
    response = httpx.post(f"{server.endpoint}/{path}", json=body, timeout=60)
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
    return request("POST", gateway, host, content=content, headers=headers)


def test_the_gateway_enforces_keys_on_every_public_name_and_finds_a_long_name(server, gateway):
    name, project = "n" * 30, "a_project_whose_name_is_rather_long"
    call(server, "flyteidl2.project.ProjectService/CreateProject", project={"id": project})
    bearer = {"authorization": "Bearer " + call(server, "wingbeat/apps/add-key", key="phone")["key"]}
    with echo(server, name, project, ingress={"cname": "shop.example.org"}) as own:
        for host in (own, "shop.example.org"):
            assert httpx.get(f"http://{gateway}:8080", headers={"host": host}).is_redirect
            assert post(gateway, host).status_code == 401
            assert post(gateway, host, authorization="Bearer wbk_wrong").status_code == 401
            seen = post(gateway, host, b"\xff" * 3_000_000, **bearer, **{"x-flyte-user": "someone"}).json()
            assert (seen["x-flyte-user"], seen["size"], "authorization" in seen) == ("phone", 3_000_000, False)
            assert (seen["host"], seen["x-forwarded-proto"]) == (host, "https")
        internal = httpx.URL(seen["pattern"].format(app_fqdn=name)).host
        assert server.api.request("GET", f"/api/v1/namespaces/{NAMESPACE}/services/{internal.partition('.')[0]}")
        until(lambda: httpx.post(f"http://{gateway}:8081", headers={"host": internal}).status_code == 200)
        assert is_unrouted(gateway, internal)
        call(server, "wingbeat/apps/remove-key", key="phone")
        assert post(gateway, own, **bearer).status_code == 401
    until(lambda: is_unrouted(gateway, "shop.example.org"))


def test_an_app_that_responds_before_the_upload_ends_gets_the_whole_body(server, gateway):
    lines = [b"line %d\n" % number for number in range(10)]

    def slowly():
        for line in lines:
            yield line
            time.sleep(0.1)

    with echo(server, "filter", securityContext={"allowAnonymous": True}) as host:
        headers = {"early": "1", "content-length": str(sum(map(len, lines)))}
        for _ in range(3):
            assert post(gateway, host, slowly(), **headers).content == b"".join([b"reading\n", *lines])


def test_a_websocket_outlives_the_request_timeout(server, gateway):
    spec = {"timeouts": {"requestTimeout": "2s"}, "securityContext": {"allowAnonymous": True}}
    with echo(server, "chat", **spec) as host:
        unverified = ssl.create_default_context()
        unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
        with connect(f"wss://{host}", sock=create_connection((gateway, 8443)), ssl=unverified) as socket:
            assert [post(gateway, host, sleep="30").status_code for _ in range(2)] == [504, 504]
            socket.send("?")
            assert socket.recv(PATIENCE_SECONDS) == "here"


def test_the_guides_example_calls_its_private_app(server, gateway):
    name = f"prices-default-development.{NAMESPACE}.svc.cluster.local"
    (server.node.folder / "hosts" / "prices").write_text(f"{KOURIER_INTERNAL} {name}\n")  # an ExternalName
    server.flyte("serve", "--root-dir", "examples", "examples/shop.py", "shop", cwd=ROOT, timeout=300)
    key = {"authorization": "Bearer " + call(server, "wingbeat/apps/add-key", key="till")["key"]}
    host = "shop-default-development.apps.example.com"
    until(lambda: request("GET", gateway, host, headers=key).status_code != 503)  # as the guide's `curl --retry`
    response = request("GET", gateway, host, headers=key)
    assert response.text == '{"customer": "till", "prices": {"tea": 3, "cake": 5}}\n'
    assert is_unrouted(gateway, "prices-default-development.apps.example.com")
    for app in ("shop", "prices"):
        server.flyte("delete", "app", app)


def test_a_burst_scales_to_the_maximum_and_back_to_the_minimum(server, gateway):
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
