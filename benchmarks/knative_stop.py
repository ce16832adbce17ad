"""From `wingbeat apps stop` to no pod on Knative, beside deleting a bare Deployment of the same image.

Both run the same HTTP server, which exits at SIGTERM, with one replica and no requests. They are on the real node of
the stage `apps-knative`, so run it as root: `. .ci/functions.sh; isolated python -m benchmarks knative_stop`. Times
begin with the command, `wingbeat` or `kubectl`, and come from polling the API server every 50 ms.
"""

from __future__ import annotations

import json
import subprocess
import time
from typing import Any

from benchmarks.serving import folder
from benchmarks.slurm import find_test_cluster
from benchmarks.table import Row

BASELINE = "kubectl delete deployment"
PODS = "/api/v1/namespaces/flyte/pods"
DEPLOYMENTS = "/apis/apps/v1/namespaces/flyte/deployments"
SETTLE_SECONDS = 5


def pods(server: Any, prefix: str) -> list[Any]:
    listed = json.loads(server.api.request("GET", PODS))["items"]
    return [each for each in listed if each["metadata"]["name"].startswith(prefix)]


def time_removal(server: Any, prefix: str, command: list[str]) -> tuple[float, float, float]:
    """Seconds until there is no pod, until the pod is terminating, and between the two."""
    while not (found := pods(server, prefix)) or found[0]["status"]["phase"] != "Running":
        time.sleep(0.2)
    time.sleep(SETTLE_SECONDS)
    begin, terminating = time.monotonic(), 0.0
    with subprocess.Popen(command, env=server.env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        while found := pods(server, prefix):
            if process.poll():
                raise subprocess.CalledProcessError(process.returncode, command)
            if "deletionTimestamp" not in found[0]["metadata"]:
                terminating = time.monotonic() - begin
            time.sleep(0.05)
        gone = time.monotonic() - begin
    return gone, terminating, gone - terminating


def bare_deployment(image: str, source: str) -> dict[str, Any]:
    container = {"name": "app", "image": image, "command": ["python", "-c", source]}
    template = {"metadata": {"labels": {"app": "bare"}}, "spec": {"containers": [container]}}
    return {"metadata": {"name": "bare"}, "spec": {"selector": {"matchLabels": {"app": "bare"}}, "template": template}}


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    find_test_cluster()
    from kubernetes_server import build
    from tests.app_contract.back_ends import App, Knative
    from tests.app_contract.conftest import PROGRAMS
    from tests.conformance.cluster import base_image, serving, serving_apps
    from tests.support.server import Server

    rows = [
        Row("from the command to no pod", "s", [], [], BASELINE, "<= 1.5"),
        Row("  until the pod is terminating", "s", [], [], BASELINE),
        Row("  from then until it is gone", "s", [], [], BASELINE),
    ]
    kubectl = build(("kubectl",)) / "kubectl"
    bare = bare_deployment(base_image.NAME, (PROGRAMS / "plain_server.py").read_text())
    with folder() as root:
        server = Server(root / "data", root / "home")
        server.programs = PROGRAMS
        (root / "shared").mkdir()
        with serving(server, root / "shared"), serving_apps(server) as gateway:
            app = App(Knative(server, gateway), "stopped")
            app.deploy()
            stop = ["wingbeat", "apps", "stop", app.name, "--endpoint", server.url_for_pods]
            delete = [str(kubectl), f"--kubeconfig={server.api.kubeconfig}", "delete", "-n", "flyte", "deployment/bare"]
            for _ in range(1 if quick else 5):
                app.command("start", app.name)
                ours = time_removal(server, app.name, stop)
                server.api.request("POST", DEPLOYMENTS, bare)
                theirs = time_removal(server, "bare", delete)
                for row, our, their in zip(rows, ours, theirs, strict=True):
                    row.ours.append(our)
                    row.theirs.append(their)
    return rows, []
