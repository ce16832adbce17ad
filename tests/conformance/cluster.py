"""The same suite against `wingbeat serve`, with tasks in pods of a real node and data in a real S3 server:
`CONFORMANCE_ON=kubernetes .venv/bin/python -m pytest tests/conformance`."""

from __future__ import annotations

import base64
import contextlib
import json
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import tarfile
import time
import urllib.request
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any

import yaml

sys.path.insert(0, str(pathlib.Path(__file__).parent))
sys.path.insert(0, str(pathlib.Path(__file__).parents[1] / "storage"))
sys.path.append(str(pathlib.Path(__file__).parents[1] / "kubernetes"))  # Last: its flyte.py must not hide the SDK.

import base_image
from image import image_archive
from kubernetes_node import PROGRAMS, Node, host_address
from kubernetes_server import ApiServer, build, end_with_parent
from s3_server import BUCKET, S3, find_server

from wingbeat.apps.local.certificates import Certificates
from wingbeat.apps.local.dataplane import Ingress
from wingbeat.apps.local.envoy.process import find_envoy
from wingbeat.resources.crd import definition

NAMESPACE = "flyte"
START_SECONDS = 60
POD_SETTINGS = {
    "co-pilot": {"image": base_image.NAME, "cpu": "100m"},
    "default-cpus": "100m",
    "default-memory": "400Mi",
    "default-env-from-secrets": ["bucket-access"],
    "default-pod-template-name": "tests",
}
KOURIER_INTERNAL = "10.96.0.200"
GUARD_IMAGE = "dev.local/guard:1"
NOT_ON_CLUSTERS = {
    "test_apps": "no name service knows the addresses of apps here",
    "test_app_clients": "no name service knows the addresses of apps here",
    "test_app_commands": "no name service knows the addresses of apps here",
    "test_app_statistics": "no name service knows the addresses of apps here",
    "test_image_containers": "about podman",
    "test_images": "images are built on one computer only",
    "test_immutable": "about the storage folder",
    "test_masked_errors": "it reads the storage folder",
    "test_team_limits": "about files and quotas of one computer",
    "test_plugins": "about plugins of one computer",
    "test_refused_and_plain": "about one computer",
    "test_suite": "about the suite",
    "test_why": "a command for one computer",
    "test_outputs_open_in_a_new_shell_that_has_only_the_written_configuration": "a bucket asks for access keys as well",
    "test_a_command_cannot_write_to_this_computer": "about the sandbox of one computer",
    "test_an_action_fails_when_its_process_cannot_start": "about processes of one computer",
    "test_a_process_killed_from_outside_is_launched_again": "its processes have other numbers here",
    "test_a_process_that_is_killed_is_launched_again_and_costs_no_retry": "in a container it cannot kill itself",
    "test_aborting_a_run_leaves_none_of_two_hundred_processes": "its processes have other numbers here",
}
"""Modules and tests that are left out, with the reason."""


def only_elsewhere(item: Any) -> str:
    """Why a test cannot run here: it is listed, or starts servers of its own. Empty: it can."""
    listed = [NOT_ON_CLUSTERS[name] for name in (item.path.stem, item.originalname) if name in NOT_ON_CLUSTERS]
    own = {"start_server", "server_with"} & {*item.fixturenames}
    return listed[0] if listed else "starts servers of its own" if own else ""


def cases(stats: dict[str, list[Any]]) -> Iterator[str]:
    """What was tried and what was not, in lines: from the results that pytest has by their outcome."""
    for outcome in ("passed", "failed", "error"):
        for report in stats.get(outcome, []):
            name = report.nodeid.rpartition("::")[2].removeprefix("test_").replace("_", " ")
            yield f"RUN      {outcome}  {report.duration:6.1f} s  {name}"
            for part, seconds in report.user_properties:
                yield f"                 {seconds:6.1f} s    {part}"
    for item in stats.get("deselected", []):
        if reason := only_elsewhere(item):
            yield f"NOT RUN  {item.name.removeprefix('test_').replace('_', ' ')}: {reason}"


@contextlib.contextmanager
def serving(
    server: Any, shared: pathlib.Path, images: pathlib.Path | None = None, more: Iterable[str] = ()
) -> Iterator[Any]:
    """`server` (of tests/support) on a cluster of its own. Tasks see the folder `shared` where it is here.
    `images` is an archive to load instead of the suite's. `more` are further options of the server."""
    with contextlib.ExitStack() as stack:
        programs = build(PROGRAMS)
        address = stack.enter_context(host_address())
        s3 = S3(server.home, host=address)
        s3.start(find_server())
        stack.callback(s3.stop)
        api = stack.enter_context(ApiServer(server.home / "api", programs, address=address, controllers=True))
        node = stack.enter_context(Node(server.home / "node", programs, api))
        node.load(images or image_archive())
        _fill(api, s3, shared)
        port = server.options[server.options.index("--port") + 1]
        endpoint = f"http://{address}:{port}"
        server.env |= s3.variables | {"WINGBEAT_APPS_GUARD_IMAGE": GUARD_IMAGE}  # Earlier releases lack the option.
        server.data.mkdir()
        (server.data / "pods.yaml").write_text(json.dumps(POD_SETTINGS))
        _write_client_config(server.data / "flyte.yaml", endpoint)
        options = {
            "storage": f"s3://{BUCKET}/cluster",
            "endpoint": endpoint,
            "host": address,
            "port": port,
            "data-dir": server.data / "records",
            "data-port": _free_port(address),
            "apps-auth": "on",
            "apps-gateway-port": _free_port(address),
            "apps-url": "https://apps.example.com",
            "apps-tls-secret": "apps-tls",
            "apps-upstream": f"{KOURIER_INTERNAL}:80",
            "kubeconfig": api.kubeconfig,
            "pods": server.data / "pods.yaml",
        }
        command = [sys.executable, "-m", "wingbeat.cli", "serve", "--allow-remote", "--no-lease", *more]
        command += [f"--{name}={value}" for name, value in options.items()]
        processes = []

        def start() -> None:
            with (server.data / "server.log").open("ab") as log:
                process = subprocess.Popen(command, env=server.env, stdout=log, stderr=log, preexec_fn=end_with_parent)
            processes.append(process)
            stack.callback(process.wait)
            stack.callback(process.terminate)
            end = time.monotonic() + START_SECONDS
            while not _ready(endpoint):
                assert process.poll() is None and time.monotonic() < end, server.log_tail()
                time.sleep(0.1)

        @contextlib.contextmanager
        def stopped(by: int = signal.SIGTERM) -> Iterator[None]:
            server.close()
            processes[-1].send_signal(by)
            processes[-1].wait()
            try:
                yield
            finally:
                start()

        start()
        server.stopped, server.s3 = stopped, s3
        server.api, server.node, server.pods = api, node, partial(_pods, api)
        server.endpoint, server.namespace = endpoint, NAMESPACE
        server.app_gateway = address, options["apps-gateway-port"]
        yield server
        server.close()


def create(server: Any, path: str, name: str, **body: Any) -> None:
    server.api.request("POST", path, {**body, "metadata": {"name": name, **body.get("metadata", {})}})


@contextlib.contextmanager
def serving_apps(server: Any) -> Iterator[str]:
    """Adds Knative and Kourier to the cluster of `serving`, and yields Kourier's address."""
    import knative_node

    core, (address, port) = f"/api/v1/namespaces/{NAMESPACE}", server.app_gateway
    (server.home / "tls").mkdir()
    names = Ingress(port=443, internal_port=0, base_domain="apps.example.com", authority=True)
    chain, key = Certificates(server.home / "tls").current(names, ())
    create(server, f"{core}/secrets", "apps-tls", stringData={"tls.crt": chain, "tls.key": key})
    create(
        server, f"{core}/services", "wingbeat-apps", spec={"ports": [{"name": "h2c", "port": 80, "targetPort": port}]}
    )
    create(
        server,
        f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices",
        "wingbeat-apps",
        metadata={"labels": {"kubernetes.io/service-name": "wingbeat-apps"}},
        addressType="IPv4",
        endpoints=[{"addresses": [address], "conditions": {"ready": True}}],
        ports=[{"name": "h2c", "port": port}],
    )
    server.node.load(_guard_image(server.home / "guard.tar"))
    folder = server.home / "knative"
    with knative_node.serving(server.api, server.node, folder, KOURIER_INTERNAL) as found:
        yield found


def _guard_image(target: pathlib.Path) -> pathlib.Path:
    """It has what the guard needs of Wingbeat's image: Python, and Envoy."""
    from tests.guides.images import write_images

    python, envoy = target.with_name("python-layer.tar"), target.with_name("envoy-layer.tar")
    with tarfile.open(image_archive()) as base, python.open("wb") as file:
        shutil.copyfileobj(base.extractfile(max(base, key=lambda member: member.size)), file)
    with tarfile.open(envoy, "w") as layer:
        layer.add(find_envoy(), "opt/envoy/envoy")
    config = {"Env": [f"PATH=/opt/envoy:{base_image.SEARCH_PATH}"], "User": "65532"}
    write_images(target, {GUARD_IMAGE: ([python, envoy], config)})
    python.unlink()
    return target


def _pods(api: ApiServer, run: str) -> list[str]:
    """The names of a run's pods that have not finished."""
    path = f"/api/v1/namespaces/{NAMESPACE}/pods?labelSelector=run%3D{run}"
    pods = json.loads(api.request("GET", path))["items"]
    return [pod["metadata"]["name"] for pod in pods if pod["status"]["phase"] not in ("Succeeded", "Failed")]


def _fill(api: ApiServer, s3: S3, shared: pathlib.Path) -> None:
    api.define(definition())
    api.request("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
    access = {name: base64.b64encode(value.encode()).decode() for name, value in s3.variables.items()}
    path = f"/api/v1/namespaces/{NAMESPACE}"
    api.request("POST", f"{path}/secrets", {"metadata": {"name": "bucket-access"}, "data": access})
    mounts = [{"name": "tests", "mountPath": str(shared)}]
    # Without the policy the API server would write "Always" here, for the name of the image, which is not used.
    base = {"name": "default", "image": "unused", "imagePullPolicy": "IfNotPresent", "volumeMounts": mounts}
    volumes = [{"name": "tests", "hostPath": {"path": str(shared)}}]
    template = {"metadata": {"name": "tests"}, "template": {"spec": {"containers": [base], "volumes": volumes}}}
    api.request("POST", f"{path}/podtemplates", template)


def _write_client_config(path: pathlib.Path, endpoint: str) -> None:
    content = {
        "admin": {"endpoint": endpoint, "insecure": True},
        "task": {"org": "local", "project": "default", "domain": "development"},
        "image": {"builder": "remote"},
    }
    path.write_text(yaml.safe_dump(content))


def _free_port(address: str) -> int:
    with socket.socket() as probe:
        probe.bind((address, 0))
        return int(probe.getsockname()[1])


def _ready(endpoint: str) -> bool:
    try:
        with urllib.request.urlopen(f"{endpoint}/readyz", timeout=10) as response:
            return bool(response.status == 200)
    except OSError:
        return False
