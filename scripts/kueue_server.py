"""Kueue as a process beside the API server of tests, with its webhooks.

    python scripts/kueue_server.py    # build it into the tool cache; Go takes some minutes

Its manifests are read like Knative's: see knative_server.py.
"""

from __future__ import annotations

import base64
import contextlib
import json
import subprocess
import sys
import time
import urllib.error
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import kubernetes_server
from knative_server import SETTING, start
from kubernetes_operators import go_program
from kubernetes_server import ApiServer
from published_manifests import Manifest
from tool_cache import NOT_RUN, CannotBuild

from wingbeat.apps.local.ports import free_port

VERSION = "0.17.0"
RELEASE = Manifest(
    SETTING,
    f"kueue-{VERSION}.yaml",
    f"https://github.com/kubernetes-sigs/kueue/releases/download/v{VERSION}/manifests.yaml",
    sha256=None,
)
API = "kueue.x-k8s.io/v1beta2"
FRAMEWORKS = ["pod", "batch/job", "jobset.x-k8s.io/jobset", "kubeflow.org/pytorchjob", "ray.io/rayjob"]
CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
METRICS_CERTIFICATES = "/etc/kueue/metrics/certs"
START_SECONDS = 180.0


def build() -> Path:
    """Raises CannotBuild."""
    return go_program(f"sigs.k8s.io/kueue/cmd/kueue@v{VERSION}")


@contextlib.contextmanager
def running(api: ApiServer, folder: Path) -> Iterator[None]:
    """The webhooks stay registered afterwards, so the API server is of no further use. Raises CannotBuild."""
    folder.mkdir(parents=True, exist_ok=True)
    definitions = RELEASE.objects("CustomResourceDefinition")
    for spec in (each["spec"] for each in definitions):
        spec.pop("conversion", None)
        spec["versions"] = [version for version in spec["versions"] if version["storage"]]
    api.define(*definitions)
    request = "req -x509 -newkey rsa:2048 -nodes -keyout tls.key -out tls.crt -subj /CN=kueue -addext"
    names = "subjectAltName=IP:127.0.0.1"
    subprocess.run(["openssl", *request.split(), names], cwd=folder, check=True, capture_output=True)
    port = free_port()
    (folder / "config.json").write_text(json.dumps(_configuration(folder, port)))
    for each in RELEASE.objects("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"):
        for hook in each["webhooks"]:
            hook["clientConfig"] = {
                "url": f"https://127.0.0.1:{port}{hook['clientConfig']['service']['path']}",
                "caBundle": base64.b64encode((folder / "tls.crt").read_bytes()).decode(),
            }
        api.request("POST", f"/apis/{each['apiVersion']}/{each['kind'].lower()}s", each)
    # It insists on a certificate at a fixed path.
    view = ["--die-with-parent", "--dev-bind", "/", "/", "--tmpfs", "/etc", "--bind", str(folder), METRICS_CERTIFICATES]
    with start(Path("bwrap"), api, folder / "log", *view, str(build()), f"--config={folder}/config.json") as process:
        try:
            _wait(api, process, folder / "log")
            yield
        finally:
            process.kill()


def _configuration(folder: Path, port: int) -> dict[str, Any]:
    return {
        "apiVersion": f"config.{API}",
        "kind": "Configuration",
        "health": {"healthProbeBindAddress": "0"},
        "metrics": {"bindAddress": "0"},
        "webhook": {"host": "127.0.0.1", "port": port, "certDir": str(folder)},
        "leaderElection": {"leaderElect": False},
        "internalCertManagement": {"enable": False},
        "featureGates": {"VisibilityOnDemand": False},
        "integrations": {"frameworks": FRAMEWORKS},
    }


def _wait(api: ApiServer, process: subprocess.Popen[bytes], log: Path) -> None:
    flavor = {"apiVersion": API, "kind": "ResourceFlavor", "metadata": {"name": "probe"}}
    deadline = time.monotonic() + START_SECONDS
    while process.poll() is None and time.monotonic() < deadline:
        time.sleep(0.5)
        with contextlib.suppress(urllib.error.HTTPError):
            api.request("POST", f"/apis/{API}/resourceflavors?dryRun=All", flavor)
            return
    raise RuntimeError(f"Kueue did not start:\n{log.read_text(errors='replace')[-3000:]}")


if __name__ == "__main__":
    try:
        print(build(), kubernetes_server.build(CONTROL_PLANE), RELEASE.locate(), sep="\n")
    except CannotBuild as error:
        print(error)
        sys.exit(NOT_RUN)
