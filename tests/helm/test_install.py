"""Install, upgrade and uninstall with Helm on a real node. Clients run outside the cluster."""

import base64
import re
import shutil
import ssl
from pathlib import Path

import httpx
import pytest
from flyteidl2.core.tasks_pb2 import TaskTemplate
from kubernetes_node import HOST
from tests.kubernetes.rival import holder, rival
from tests.storage.s3_server import BUCKET

from wingbeat.apps.local.certificates import Authority
from wingbeat.engine import utc_now
from wingbeat.resources.crd import definition

from .images import TASK
from .tools import helm, program, until

pytestmark = [pytest.mark.helm, pytest.mark.timeout(1200)]
ROOT = Path(__file__).parents[2]


def status(url, authority=None, **headers):
    try:
        return httpx.get(
            url, verify=ssl.create_default_context(cafile=authority), headers=headers, trust_env=False
        ).status_code
    except httpx.TransportError:
        return None


def first_user(site, notes):
    site.shell(re.search(r"kubectl exec.*tar -x", notes, re.S)[0])
    shutil.copy(Path(__file__).parent / "programs" / "first.py", site.folder)
    return lambda command: site.shell(f"source wingbeat-admin/activate; {command}")


def database_secret(site, postgresql_url, port):
    prefix, _, socket = postgresql_url.partition("?host=")
    site.background("socat", f"TCP-LISTEN:{port},bind={HOST},fork,nodelay", f"UNIX:{socket}/.s.PGSQL.5432")
    site.create("Secret", "postgres", stringData={"url": f"{prefix}?host={HOST}&port={port}"})


def test_sqlite_through_port_forwarding_and_its_move_to_postgresql(site, postgresql_url, unused_tcp_port_factory):
    (site.folder / "disk").mkdir()
    shutil.chown(site.folder / "disk", 65532)
    volume = {
        "capacity": {"storage": "10Gi"},
        "accessModes": ["ReadWriteOnce"],
        "hostPath": {"path": f"{site.folder}/disk"},
    }
    site.create("PersistentVolume", "disk", spec=volume)
    api, data = unused_tcp_port_factory(), unused_tcp_port_factory()
    url, authority = f"https://127.0.0.1:{api}", site.folder / "wingbeat-admin" / "ca.pem"
    client = first_user(
        site, site.install(storage=f"s3://{BUCKET}/a", publicUrl=url, dataUrl=f"https://127.0.0.1:{data}")
    )

    def forward():
        process = site.background(
            "kubectl", "port-forward", "-n", site.namespace, "service/wingbeat", f"{api}:8090", f"{data}:8091"
        )
        until(lambda: status(f"{url}/readyz", authority) == 200, "the port is forwarded")
        return process

    forwarding = forward()
    for host in (
        "wingbeat:8090",
        "wingbeat.sqlite.svc:8090",
        "wingbeat.sqlite.svc.cluster.local:8090",
        "localhost:18090",
    ):
        assert status(f"{url}/metrics", authority, host=host) == 401
    assert "outputs: [49]" in client("python first.py before")
    forwarding.kill()
    site.install(settings={"keep_runs": "90d"})
    forwarding = forward()
    assert "90 days" in site.kubectl("logs deployment/wingbeat")
    assert "SUCCEEDED" in client("flyte get run before")
    forwarding.kill()

    database_secret(site, postgresql_url, unused_tcp_port_factory())
    guide = (ROOT / "docs/kubernetes/high-availability.md").read_text()
    steps = re.search(r"## Move from SQLite.*?```sh(.*?)```", guide, re.S)[1]
    notes = site.shell(
        steps.replace("-n wingbeat", f"-n {site.namespace}").replace("deploy/helm", f"{ROOT}/deploy/helm")
    )
    assert "does not copy users and runs" in notes
    until(lambda: len(site.get("pods -l app=wingbeat")["items"]) == 3, "the old replicas are gone")
    assert "persistentVolumeClaim" not in site.kubectl("get pods -l app=wingbeat -o json")
    forward()
    assert "SUCCEEDED" in client("flyte get run before")
    assert "outputs: [49]" in client("python first.py after")
    assert site.uninstall() == ["persistentvolumeclaim/wingbeat"]


def test_postgresql_replicas_behind_an_ingress(site, postgresql_url, unused_tcp_port_factory):
    port = unused_tcp_port_factory()
    database_secret(site, postgresql_url, unused_tcp_port_factory())
    authority = Authority(site.folder)
    chain, key = authority.certificate(["localhost"], utc_now())
    site.create("Secret", "tls", type="kubernetes.io/tls", stringData={"tls.crt": chain, "tls.key": key})
    site.background(
        program("traefik"),
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
        "--providers.kubernetesingress",
        f"--entrypoints.web.address=127.0.0.1:{port}",
        "--entrypoints.web.http.tls=true",
    )
    site.api.define(*map(untyped_crd, ("PodMonitor", "PrometheusRule")))
    url = f"https://localhost:{port}"
    notes = site.install(
        storage=f"s3://{BUCKET}/b",
        databaseSecret="postgres",
        tlsSecret="tls",
        publicUrl=url,
        ingress={"enabled": True, "host": "localhost"},
        monitoring={"enabled": True},
        projects={"enabled": False},
        taskServiceAccount={"annotations": {"example.com/role": "tasks"}},
    )
    client = first_user(site, notes)
    site.env["SSL_CERT_FILE"] = str(authority.path)
    until(lambda: status(f"{url}/metrics", authority.path) == 401, "the Ingress routes")
    pods = site.get("pods -l app=wingbeat")["items"]
    metrics = [httpx.get(f"http://{pod['status']['podIP']}:8081/metrics", trust_env=False).text for pod in pods]
    assert sorted("wingbeat_leader 1.0" in each.splitlines() for each in metrics) == [False, True]
    assert "outputs: [49]" in client("python first.py before")
    assert {pod["spec"]["serviceAccountName"] for pod in site.get("pods -l run=before")["items"]} == {"wingbeat-tasks"}
    site.install(settings={"keep_runs": "90d"})
    site.kubectl(f"wait --for=delete --timeout=2m pod {' '.join(pod['metadata']['name'] for pod in pods)}")
    site.create("Secret", "empty", stringData={"url": ""})
    before = site.get("configmap wingbeat")["data"]
    bad = site.values | {"databaseSecret": "empty", "settings": {"keep_runs": "91d"}}
    options = ("-n", site.namespace, "--rollback-on-failure", "--timeout=45s")
    with pytest.raises(AssertionError, match="has been rolled back"):
        helm("upgrade", *options, "wingbeat", values=bad, env=site.env)
    assert site.get("configmap wingbeat")["data"] == before
    assert "outputs: [49]" in client("python first.py after")
    assert site.uninstall() == []
    assert "secrets.key" in site.get("secret wingbeat-keys")["data"]


def untyped_crd(kind):
    group, plural = "monitoring.coreos.com", f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": versions}
    return {"metadata": {"name": f"{plural}.{group}"}, "spec": spec}


def container_task_with_sidecar():
    security = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    scripts = {"main": "echo 7 > /out/y", "proxy": "trap exit TERM; sleep 1000 & wait"}
    task = TaskTemplate(type="raw-container")
    task.interface.outputs.variables.add(key="y").value.type.simple = 1
    pod = task.k8s_pod
    pod.primary_container_name = "main"
    pod.data_config.enabled, pod.data_config.input_path, pod.data_config.output_path = True, "/in", "/out"
    pod.pod_spec.update(
        {
            "containers": [
                {"name": name, "image": TASK, "command": ["sh", "-c", script], "securityContext": security}
                for name, script in scripts.items()
            ]
        }
    )
    return {
        "runName": "r",
        "project": "p",
        "domain": "d",
        "actionName": "a0",
        "taskType": task.type,
        "inputUri": f"s3://{BUCKET}/in",
        "runOutputBase": f"s3://{BUCKET}/r",
        "taskTemplate": base64.b64encode(task.SerializeToString()).decode(),
    }


def test_controller_takes_over_and_hands_back(site):
    api, namespace = site.api, site.namespace
    api.define(definition())
    flytes = f"crd/taskactions.flyte.org namespace/{namespace}"
    before = site.get(flytes)
    # No control plane listens there: the controller keeps its events.
    plugins = "plugins: {k8s: {default-labels: {team: ml}, default-env-vars: [{_U_EP_OVERRIDE: 'http://127.0.0.1:1'}]}}"
    site.create(
        "ConfigMap",
        "flyte",
        data={
            "001-plugins.yaml": plugins,
            "003-storage.yaml": f"storage: {{container: {BUCKET}}}",
            "100-inline-config.yaml": "executor: {leaderElect: true}",
        },
    )
    with rival(api, namespace, site.folder) as has_led:
        until(has_led, "Flyte leads")
        site.install(mode="controller", flyte={"configMap": "flyte"})
        site.kubectl("get configmap wingbeat-controller -o yaml > pods.yaml")
        assert "a task pod is admitted" in site.shell(f"wingbeat preflight --namespace {namespace} --pods pods.yaml")
        assert "not a Wingbeat replica" in site.kubectl("logs deployment/wingbeat-controller")
    until(lambda: holder(api, namespace).startswith("wingbeat-controller"), "Wingbeat leads")
    with rival(api, namespace, site.folder) as has_led:
        site.bucket.put("in/inputs.pb", b"")
        site.create("TaskAction", "r-a0", apiVersion="flyte.org/v1", spec=container_task_with_sidecar())
        site.install(settings={"cluster": "upgraded"})
        site.kubectl("wait taskaction/r-a0 --for=condition=Succeeded --timeout=3m")
        assert site.kubectl("get pods -l team=ml -o name").split() == ["pod/r-a0-0"]
        assert site.uninstall() == []
        assert holder(api, namespace).startswith("wingbeat-") and not has_led()
        site.shell(f"wingbeat handback --namespace {namespace}")
        until(has_led, "Flyte leads again")
    assert site.get(flytes) == before
