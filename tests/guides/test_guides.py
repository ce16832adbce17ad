"""The install and apps guides as written, and then the second day. The tests build on each other."""

import json
import queue
import re
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from tests.support.waiting import until
from websockets.sync.client import connect

from . import knative
from .cluster import CUSTOM_DOMAIN, DEFAULT
from .shell import blocks
from .traffic import uninterrupted
from .user import PATIENCE

pytestmark = [pytest.mark.helm, pytest.mark.timeout(1200)]
FRONT = "front-default-development.apps.example.com"
OUTAGE_SECONDS = 120


@pytest.fixture(scope="module", autouse=True)
def knative_settings(cluster):
    with cluster.neighbour.called():
        yield knative.settings(cluster.shell)


def test_install(cluster):
    steps = ("1. Build the image", "2. Install", "3. Run a workflow")
    commands = "".join(block for step in steps for block in blocks("install.md", step))
    assert len(commands.replace("\\\n", "").splitlines()) <= 6
    said = cluster.shell.follow("install.md", *steps, "Check the installation")
    assert "squares of the first 3 numbers: [0, 1, 4]" in said
    assert "and its child task succeeded" in said
    tasks = cluster.get("pods -l run", DEFAULT)["items"]
    assert {pod["spec"]["securityContext"]["runAsUser"] for pod in tasks} == {1000}
    cluster.neighbour.assert_unharmed()


def test_apps_guide(cluster, user):
    said = "".join(map(cluster.shell, blocks("apps.md", None)))
    assert re.findall(r'"customer": *"(\w+)"', said) == ["admin", "till", "till"]
    findings = {each["check"]: each for each in json.loads(cluster.shell("wingbeat doctor --output json"))}
    checks = ("bucket", "permissions", "knative", "projects", "task", "app", "gateway")
    assert {name: each["level"] for name, each in findings.items()} == dict.fromkeys(checks, "OK"), findings
    assert "wingbeat-doctor" not in cluster.shell("wingbeat apps")
    cluster.neighbour.assert_unharmed()


def test_protected_apps_call_each_other(cluster, user):
    cluster.shell("flyte serve --root-dir programs programs/web.py front")
    until(lambda: user.app(f"https://{FRONT}/count", **user.bearer).text == "5", 120, "its dependency is up too", 1)
    assert user.app(f"https://{FRONT}/", **user.bearer, **{"x-flyte-user": "forged"}).json() == "admin"
    assert user.app(f"https://{FRONT}/").status_code == 401
    service = f"front-default-development.{DEFAULT}"
    for host in (f"{service}.example.org", f"{service}.svc.cluster.local", service):
        assert user.app(f"http://{knative.KOURIER}/", host=host).status_code == 404


def test_streams_outlive_the_request_timeout(cluster, user):
    assert user.app(f"https://{FRONT}/", **user.bearer).status_code == 200
    with ThreadPoolExecutor() as pool:
        events = pool.submit(user.app, f"https://{FRONT}/events", accept="text/event-stream", **user.bearer)
        with connect(f"wss://{FRONT}/echo", ssl=user.trust, additional_headers=user.bearer, proxy=None) as socket:
            for number in range(15):
                socket.send(f"ping {number}")
                assert socket.recv(30) == f"PING {number}"
                time.sleep(2)
    assert events.result().text.split("\n\n")[-2:] == ["data: 14", ""]


def test_a_grpc_server_may_speak_first(cluster, user):
    cluster.shell("flyte serve programs/chat.py env")
    credentials = grpc.ssl_channel_credentials(cluster.apps_authority.read_bytes())
    with grpc.secure_channel("chat-default-development.apps.example.com:443", credentials) as channel:
        talk, requests = channel.stream_stream("/Chat/Talk"), queue.Queue()
        answers = talk(iter(requests.get, None), metadata=list(user.bearer.items()), timeout=120)
        assert next(answers) == b"welcome"
        requests.put(b"hi")
        requests.put(None)
        assert list(answers) == [b"HI"]
        with pytest.raises(grpc.RpcError) as refused:
            next(talk(iter([b"hi"]), timeout=30))
        assert refused.value.code() == grpc.StatusCode.UNAUTHENTICATED


def test_a_cpu_limit_holds_and_metrics_server_reports_the_usage(cluster, user):
    cluster.shell("flyte run --name busy programs/probes.py spin")

    def measured():
        found = json.loads(user.api("/wingbeat/v1/default/development/samples?run=busy&action=a0&attempt=1")[1])
        return [each for each in found.get("points", ()) if each["cpus"] > 0.05]

    points = until(measured, PATIENCE, "the task's usage is recorded", 3)
    cluster.shell("flyte abort run busy")
    assert all(each["cpus"] < 0.55 and 20 << 20 < each["memory"] <= 400 << 20 for each in points), points


def test_the_network_policy_admits_only_the_namespace_to_the_api(cluster, user):
    service = cluster.get("service wingbeat")["spec"]["clusterIP"]
    gateway = cluster.get("service wingbeat-apps")["spec"]["clusterIP"]
    neighbour = "kubectl exec -i deployment/catalog-00001-deployment -c user-container -- python -"
    for address, admitted in (((service, 8090), False), ((gateway, 80), True)):
        program = f"import socket; s = socket.socket(); s.settimeout(5); print(not s.connect_ex({address}))"
        assert cluster.shell(neighbour, input=program) == f"{admitted}\n"


@pytest.fixture(scope="module")
def hosts(cluster, user):
    """Of an app on each node, in two projects. The second is its custom domain."""
    cluster.shell("flyte delete app chat; flyte create project --id sales --name sales")
    for node, arguments in zip(
        cluster.nodes, ("programs/slow.py model", "-p sales programs/slow.py shop"), strict=True
    ):
        with cluster.scheduling_on(node):
            cluster.shell(f"flyte serve --root-dir programs {arguments}")
    found = ("model-default-development.apps.example.com", CUSTOM_DOMAIN)
    for host in found:
        redirect = user.app(f"http://{host}/slow")
        assert (redirect.status_code, redirect.headers["location"]) == (301, f"https://{host}/slow")
        assert user.app(f"https://{host}/slow?seconds=0").status_code == 401
    return found


def test_no_deployment_cuts_requests(cluster, user, hosts):
    with uninterrupted(user, hosts, replaced=hosts[0]):
        cluster.shell("flyte serve programs/chat.py env")
        cluster.shell("kubectl annotate ksvc/catalog example.org/release=2")
        cluster.shell("flyte delete app chat; flyte delete app stock")
        with cluster.scheduling_on(cluster.nodes[0]):
            cluster.shell("RELEASE=2 flyte serve --root-dir programs programs/slow.py model")
    assert cluster.get("ksvc model-default-development", DEFAULT)["metadata"]["generation"] > 1
    cluster.neighbour.assert_unharmed()


def test_an_upgrade_cuts_no_requests(cluster, user, hosts):
    before = {each["metadata"]["name"] for each in cluster.get("pods -l app=wingbeat")["items"]}
    with uninterrupted(user, hosts):
        # For the test of an outage, which calls the Service from outside.
        user.upgrade("--set networkPolicy.clients[0].ipBlock.cidr=10.250.0.0/24,settings.keep_runs=90d")
    user.reconnect()
    assert not before & {each["metadata"]["name"] for each in cluster.get("pods -l app=wingbeat")["items"]}


def test_rotating_the_buckets_keys(cluster, user, hosts):
    def level():
        findings = json.loads(cluster.shell("wingbeat doctor --output json"))
        return next(each["level"] for each in findings if each["check"] == "bucket")

    cluster.provide_minio_client()
    cluster.shell(
        "mc admin user add minio rotated rotated-secret; mc admin policy attach minio readwrite --user rotated"
    )
    keys = {"FLYTE_AWS_ACCESS_KEY_ID": "rotated", "FLYTE_AWS_SECRET_ACCESS_KEY": "rotated-secret"}
    lines = (f"{name}={value}\n" for name, value in (cluster.s3.variables | keys).items())
    (cluster.shell.folder / "bucket.env").write_text("".join(lines))
    update, restart = blocks("high-availability.md", "Rotate the bucket's keys")
    cluster.shell(update)
    assert level() == "WARN"
    with uninterrupted(user, hosts):  # Kourier still remembers the Ingress of the app that `doctor` has just deleted.
        cluster.shell(restart)
    user.reconnect()
    assert (
        cluster.shell("kubectl exec -n wingbeat deployment/wingbeat -- sh -c 'echo $FLYTE_AWS_ACCESS_KEY_ID'")
        == "rotated\n"
    )
    for host in hosts:
        assert user.app(f"https://{host}/slow?seconds=0", **user.bearer).status_code == 200


def test_drain(cluster, user, hosts):
    def launches_of_long():
        return user.api("/wingbeat/v1/default/development/log?run=long&action=a0&attempt=1")[1].count("working in")

    with cluster.scheduling_on(cluster.nodes[1]):
        user.start("long", "work --seconds 3000")
        until(lambda: launches_of_long() == 1, PATIENCE, "the long task runs", 1)
        user.start("drained", "main --seconds 45")
        action, _ = user.child_running("drained")
    with uninterrupted(user, hosts, evicted=CUSTOM_DOMAIN):
        cluster.shell(blocks("pods.md", "Node maintenance")[0].replace("NODE", "node2"), timeout=300)
    user.reconnect()
    assert user.result("drained") == [92]
    cluster.shell("kubectl uncordon node2")
    assert cluster.shell(f"flyte get logs drained {action}").count("working in") == 2  # SIGTERM voids its result.
    until(lambda: launches_of_long() == 2, PATIENCE, "the long task is relaunched", 1)
    cluster.shell("flyte abort run long")
    cluster.neighbour.assert_unharmed()


def test_two_minutes_without_the_api_server(cluster, user):
    user.start("outage", "main --seconds 30")
    user.child_running("outage")
    assert user.app(f"https://{FRONT}/", **user.bearer).status_code == 200
    cluster.neighbour.assert_unharmed()
    service = cluster.get("service wingbeat")["spec"]["clusterIP"]

    def servers():
        pods = cluster.get("pods -l app=wingbeat")["items"]
        return {pod["metadata"]["name"]: pod["status"]["containerStatuses"][0]["restartCount"] for pod in pods}

    before = servers()
    with cluster.api.outage():
        end = time.monotonic() + OUTAGE_SECONDS
        while time.monotonic() < end:
            for path in ("/readyz", "/v2", "/wingbeat/v1/runs"):
                assert user.api(path, service)[0] == 200, path
            assert user.app(f"https://{FRONT}/").status_code == 401
            assert user.app(f"https://{FRONT}/", **user.bearer).status_code == 200
            time.sleep(2)
    user.reconnect()
    assert user.result("outage") == [62]
    assert servers() == before
    cluster.shell("kubectl wait -n knative-serving deployment --all --for=condition=Available --timeout=5m")
    until(lambda: user.app(f"https://{FRONT}/", **user.bearer).status_code == 200, PATIENCE, "the app answers", 1)
    cluster.neighbour.forget_failures()


def test_a_node_that_never_returns(cluster, user):
    # The chart only prefers different nodes, so both must accept pods when the replicas are scheduled.
    until(lambda: not any(each["spec"].get("taints") for each in cluster.get("nodes")["items"]), 120, "no taints", 1)
    user.upgrade("--set pods.lost-node-timeout=10s")
    user.reconnect()
    nodes = {each["spec"]["nodeName"] for each in cluster.get("pods -l app=wingbeat")["items"]}
    assert nodes == {"node1", "node2"}, cluster.shell("kubectl describe nodes")
    with cluster.scheduling_on(cluster.nodes[1]):
        cluster.shell("RELEASE=3 flyte serve --root-dir programs programs/slow.py model")
        user.start("finished", "work --seconds 1")
        user.start("lost", "main --seconds 30")
        assert user.result("finished") == [2]
        action, pod = user.child_running("lost")
    cluster.nodes[1].stop()
    cluster.shell("kubectl wait node/node2 --for=condition=Ready=Unknown --timeout=3m")
    user.reconnect()
    until(lambda: "node2" in cluster.shell(f"wingbeat why lost/{action}"), 120, "the lost node is named", 2)
    until(lambda: "node node2 of pod model-" in cluster.shell("wingbeat apps"), 120, "the app names it too", 2)
    assert user.result("lost") == [62]
    assert {each["spec"]["nodeName"] for each in user.pods("lost")} == {"node1"}
    assert "working in" in cluster.shell("flyte get logs finished a0")
    log = cluster.shell(f"flyte get logs lost {action}")
    assert "working in" in log and pod["metadata"]["name"] in log
    cluster.neighbour.assert_unharmed()


def test_uninstall(cluster, user, knative_settings):
    cluster.shell.follow("install.md", "Uninstall")
    until(lambda: user.app(f"https://{FRONT}/").status_code in (404, 503, 599), 60, "the app is closed", 1)
    assert knative.settings(cluster.shell) == knative_settings
    cluster.neighbour.assert_unharmed()
