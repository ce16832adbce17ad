"""The containers of a protected app's pod, as processes with the commands of its template, and the real Envoy.
tests/guides/test_protection.py has them on a node."""

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path

import httpx
import msgspec
import pytest
from flyteidl2.app.app_definition_pb2 import IngressConfig, SecurityContext, Spec
from flyteidl2.core.literals_pb2 import KeyValuePair
from flyteidl2.core.security_pb2 import Secret
from flyteidl2.core.tasks_pb2 import ContainerPort
from tests.support.waiting import until

from wingbeat.apps.knative import guard, launch, objects, sidecar
from wingbeat.apps.knative.protection import Protection
from wingbeat.apps.knative.template import Templates, TemplateSettings
from wingbeat.apps.local.ports import free_port
from wingbeat.apps.specs import revision
from wingbeat.execution import Contract
from wingbeat.plugins.common.references import expand
from wingbeat.plugins.pod import PodSettings

from .test_launch import FSERVE
from .test_template import APP, container

GUARD = guard.Guard("wingbeat:1", b"s" * 32)
OTHER_ADDRESS = "127.0.0.2"
"""It stands for the pod's own: a socket at 127.0.0.1 gets nothing that is sent there."""
SERVER = """
import http.server, json, os, socket, sys, time
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        print("request", self.path, flush=True)
        while self.path == "/slow" and not os.path.exists("go"): time.sleep(0.01)
        self.send_response(500 if self.path == "/alive" and os.path.exists("sick") else 200)
        self.end_headers()
        self.wfile.write(json.dumps({name.lower(): value for name, value in self.headers.items()}).encode())
class Server(http.server.ThreadingHTTPServer):
    address_family = socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET
if sys.argv[2:]:
    beside = socket.create_server(("::", int(os.environ["PORT"])), family=socket.AF_INET6)
print("key", os.environ["API_KEY"], file=sys.stderr, flush=True)
print("endpoint", os.environ["_U_EP_OVERRIDE"], file=sys.stderr, flush=True)
Server((sys.argv[1], int(os.environ["PORT"])), Handler).serve_forever()
"""


@pytest.fixture
def convert(make):
    def convert(number=1, credential=0, expands=False, **fields):
        contract = Contract(endpoint="http://wingbeat:8090", apps_namespace="team", signing_key=b"key")
        templates = Templates(TemplateSettings(secrets_webhook=True, pods=PodSettings(expand_references=expands)))
        settings = make.settings(contract=contract, cluster=templates, requires_auth=True)
        spec = Spec(**{"container": container(), **fields})
        return revision(APP, spec, settings, label="web-shop-development", number=number, credential=credential)

    return convert


def written(made, current=None, protection=Protection(GUARD, strict=True)):  # noqa: B008
    marked = protection.marked(made)
    launched = msgspec.structs.replace(marked, template=protection.template(marked, current or {}))
    return objects.service(launched, "team", [])["spec"]["template"]


def names(template):
    return [each["name"] for each in template["spec"]["containers"]]


def test_a_template_shows_no_credential_and_stays_the_same_when_that_is_replaced(convert):
    protection, (first, second) = Protection(GUARD, strict=True), (convert(credential=each) for each in (1, 2))
    assert first.deployment_id == second.deployment_id == convert().deployment_id
    assert written(first) == written(second) and "wbt_" not in json.dumps(written(first))
    before, after = (protection.secret_values(protection.marked(each)) for each in (first, second))
    assert before["_U_EP_OVERRIDE"] == first.env["_U_EP_OVERRIDE"] != after["_U_EP_OVERRIDE"]
    assert json.loads(before[guard.KEY_VARIABLE])["keys"][0]["k"] not in json.dumps(written(first))


def test_an_upgrade_changes_only_a_template_without_its_protection(convert):
    made = convert()
    unprotected = objects.service(msgspec.structs.replace(made, template=launch.template(made, {})), "team", [])
    protected = written(made, unprotected["spec"]["template"])
    assert names(protected) == ["app", guard.CONTAINER] and protected == written(made)
    upgraded = Protection(guard.Guard("wingbeat:2", GUARD.secret), strict=True)
    assert written(made, protected, upgraded) == protected
    assert written(convert(number=2), protected, upgraded)["spec"]["containers"][1]["image"] == "wingbeat:2"


def test_an_open_app_has_no_guard_unless_it_is_private_to_its_project(convert):
    anonymous = {"security_context": SecurityContext(allow_anonymous=True)}
    assert names(written(convert(**anonymous))) == ["app"]
    private = convert(**anonymous, ingress=IngressConfig(private=True))
    assert names(written(private)) == ["app", guard.CONTAINER]
    assert names(written(private, None, Protection(GUARD, strict=False))) == ["app"]


class Pod:
    def __init__(self, folder, stack, convert):
        self.folder, self._stack, self._convert, self.port = folder, stack, convert, free_port()
        (folder / "server.py").write_text(SERVER)
        (folder / "fserve").write_text(FSERVE)
        (folder / "fserve").chmod(0o755)

    def start(self, *, strict=True, security_context=None, expands=False, **fields):
        """As Knative and the kubelet would."""
        protection = Protection(GUARD, strict=strict)
        own = container(ports=[ContainerPort(container_port=self.port)], **fields)
        made = self._convert(container=own, security_context=security_context, expands=expands)
        secret, self.processes = protection.secret_values(protection.marked(made)), {}
        for each in written(made, None, protection)["spec"]["containers"]:
            env = {entry["name"]: entry.get("value") or secret.get(entry["name"], "") for entry in each["env"]}
            env["API_KEY"] = "from-the-webhook"
            env["PATH"] = f"{self.folder}:{Path(sys.executable).parent}:{os.defpath}"
            if "ports" in each:
                self.serving, self.url = each, f"http://127.0.0.1:{each['ports'][0]['containerPort']}"
                env["PORT"] = str(each["ports"][0]["containerPort"])
            words = [expand(word, env) for word in (*each.get("command", ()), *each.get("args", ()))]
            with (self.folder / "log").open("a") as log:
                options = {"env": env, "cwd": self.folder, "stdout": log, "stderr": log, "start_new_session": True}
                self.processes[each["name"]] = process = subprocess.Popen(words, **options)
            self._stack.callback(process.wait)
            self._stack.callback(_kill, process)

    def probe(self, name="readinessProbe"):
        with contextlib.suppress(httpx.TransportError):
            return self.get(self.serving[name]["httpGet"]["path"])

    def await_ready(self):
        until(lambda: (response := self.probe()) and response.status_code == 200, 60, self.log)

    def get(self, path="/", user=None, **headers):
        proof = {} if user is None else {guard.PROOF: GUARD.proof(APP, user, 0)}
        sent = proof | {name.replace("_", "-"): value for name, value in headers.items()}
        return httpx.get(self.url + path, headers=sent, trust_env=False, timeout=60)

    def log(self):
        return (self.folder / "log").read_text()


def _kill(process):
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)


@pytest.fixture
def pod(tmp_path, monkeypatch, convert, starts_processes):
    monkeypatch.setattr(launch, "READINESS_PORT", free_port())
    monkeypatch.setattr(guard, "PORTS", (free_port(), free_port()))
    with contextlib.ExitStack() as stack:
        yield Pod(tmp_path, stack, convert)


FSERVED = ["fserve", "--", "python3 server.py 0.0.0.0"]


def test_only_a_request_with_this_apps_proof_reaches_it(pod, monkeypatch):
    pod.start(args=FSERVED)
    pod.await_ready()
    seen = pod.get(user="Zoë", x_flyte_user="admin").json()
    assert seen["x-flyte-user"].encode("latin-1").decode() == "Zoë" and guard.PROOF not in seen
    assert "x-flyte-user" not in pod.get(user="", x_flyte_user="admin").json()
    of_another = GUARD.proof(msgspec.structs.replace(APP, name="other"), "admin", 0)
    expired = guard._proof(GUARD, APP, "admin", 1_000_000)
    for headers in ({}, *({"x_wingbeat_proof": each} for each in ("wrong", of_another, expired))):
        refused = pod.get("/refused", x_flyte_user="admin", **headers)
        assert (refused.status_code, refused.text) == (401, guard.REFUSAL)
    assert pod.get(f"{guard.PROBES}%2E%2E/%2E%2E/refused").status_code == 503
    assert "refused" not in pod.log() and "endpoint http://wingbeat:8090/***" in pod.log()
    assert pod.log().partition("endpoint ")[2].partition("\n")[0].endswith("/***")


def test_its_declared_secret_is_masked_in_the_log(pod):
    pod.start(args=FSERVED, security_context=SecurityContext(secrets=[Secret(key="api", env_var="API_KEY")]))
    until(lambda: "key ***" in pod.log(), 60, pod.log)


def test_in_one_namespace_a_call_without_a_proof_names_no_user(pod):
    pod.start(args=FSERVED, strict=False)
    pod.await_ready()
    seen = httpx.get(pod.url, headers={"X-Flyte-User": "admin", "X_Flyte_User": "admin"}, trust_env=False).json()
    assert not [name for name in seen if "flyte" in name]
    assert pod.get(user="ada").json()["x-flyte-user"] == "ada"
    assert pod.get(x_wingbeat_proof="wrong").status_code == 401


@pytest.mark.parametrize(
    "fields",
    [
        {"args": FSERVED},
        {"args": ["fserve", "--", "python3 server.py ::"]},
        {"args": ["fserve", "--", "python3 server.py 0.0.0.0 and-ipv6-only"]},
        {"command": ["python3", "server.py"], "args": ["0.0.0.0"]},
        {"command": ["python3", "-m", "http.server", "$(PORT)"], "args": [], "expands": True},
    ],
    ids=["any", "dual stack", "two sockets", "own command", "reference"],
)
def test_the_apps_own_port_is_on_loopback_whatever_it_asks_for(pod, fields):
    pod.start(**fields)
    pod.await_ready()
    assert pod.get(user="ada").status_code == 200
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((OTHER_ADDRESS, pod.port))
    assert bytes(16) not in sidecar.listeners(pod.port)


def test_an_images_own_entry_point_is_served_only_if_it_listens_on_loopback(pod):
    pod.start(args=["python3", "server.py", "0.0.0.0"])
    assert pod.processes[guard.CONTAINER].wait(60) == 1
    assert f"other pods can reach its port {pod.port}" in pod.log()
    for process in pod.processes.values():
        _kill(process)
    until(lambda: not sidecar.listeners(pod.port) and pod.probe() is None, 60, pod.log)
    pod.start(args=["python3", "server.py", "127.0.0.1"])
    pod.await_ready()
    assert pod.get(user="ada").json()["x-flyte-user"] == "ada"


def test_a_probe_needs_no_proof_and_reveals_only_its_outcome(pod):
    pod.start(args=FSERVED, env=[KeyValuePair(key="WINGBEAT_LIVENESS_PATH", value="/alive")])
    pod.await_ready()
    assert ((healthy := pod.probe("livenessProbe")).status_code, healthy.text) == (200, "")
    (pod.folder / "sick").touch()
    assert pod.probe("livenessProbe").status_code == 503
    assert pod.get("/alive").status_code == 401


def test_the_proxy_outlasts_its_sigterm_while_a_request_is_open(pod):
    pod.start(args=FSERVED)
    pod.await_ready()
    responses = []
    (caller := threading.Thread(target=lambda: responses.append(pod.get("/slow", user="ada")))).start()
    until(lambda: "request /slow" in pod.log(), 60, pod.log)
    pod.processes[guard.CONTAINER].terminate()
    assert pod.get(user="ada").status_code == 200
    (pod.folder / "go").touch()
    caller.join()
    assert responses[0].status_code == 200 and pod.processes[guard.CONTAINER].wait(60) == 0
