"""The Dask operator and KubeRay for the test node. Each runs as a pod, with the node's kubeconfig.

python scripts/kubernetes_operators.py    # install both into the tool cache; Go takes some minutes for KubeRay
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path
from typing import Any

from kubernetes_server import ApiServer
from operator_definitions import DASK, DASK_FILE
from published_manifests import read
from tool_cache import NOT_RUN, CannotBuild, alone_in, cached, last_line, virtual_environment

KUBERAY = "github.com/ray-project/kuberay/ray-operator@v1.5.1"
PACKAGES = [DASK.split()[0], *(f"flyteplugins-{name}=={version('flyte')}" for name in ("dask", "ray"))]
"""Of the client and of the image, which the Dask operator shares with the tasks."""
PODS = "/api/v1/namespaces/default/pods"


def environment() -> Path:
    """The locked SDK with `PACKAGES`. Raises CannotBuild."""
    return virtual_environment("operators", [f"flyte=={version('flyte')}", *PACKAGES])


def kuberay() -> Path:
    """A folder with the program `ray-operator` and its CRDs in `crds`. Raises CannotBuild."""
    folder = cached("kuberay", KUBERAY)
    with alone_in(folder):
        if not (folder / "complete").exists():
            go(folder, "install", "-trimpath", "-ldflags=-s -w", KUBERAY)
            source = Path(json.loads(go(folder, "mod", "download", "-json", KUBERAY))["Dir"])
            (folder / "crds").mkdir(exist_ok=True)
            for path in (source / "config/crd/bases").glob("*.yaml"):
                shutil.copyfile(path, folder / "crds" / path.name)
            (folder / "complete").touch()
    return folder


def go(folder: Path, *arguments: str) -> str:
    if shutil.which("go") is None:
        raise CannotBuild(f"building {arguments[-1]} needs Go")
    env = {"GOGC": "400", **os.environ, "CGO_ENABLED": "0", "GOBIN": str(folder)}
    result = subprocess.run(["go", *arguments], cwd=folder, env=env, capture_output=True, text=True)
    if result.returncode:
        raise CannotBuild(f"cannot build {arguments[-1]}: {last_line(result.stderr)}")
    return result.stdout


def go_program(package: str) -> Path:
    """The program `PATH@VERSION`, built into the tool cache on first use. Raises CannotBuild."""
    name, _, release = package.rpartition("/")[2].partition("@")
    program = cached(name, release.removeprefix("v")) / name
    with alone_in(program.parent):
        if not program.exists():
            flags = ("-trimpath", "-ldflags=-s -w", "-gcflags=all=-N -l -dwarf=false")  # Unoptimized builds sooner.
            go(program.parent, "install", *flags, package)
    return program


def start_dask(api: ApiServer, image: str) -> None:
    """`image` has `PACKAGES`."""
    (packages,) = environment().glob("lib/*/site-packages")
    api.define(*map(read, (packages / DASK_FILE).parent.glob("*.yaml")))
    command = ["kopf", "run", "-m", "dask_kubernetes.operator.controller", "--all-namespaces", "--standalone"]
    api.request("POST", PODS, _pod("dask-operator", image, command, api.kubeconfig))


def start_kuberay(api: ApiServer, image: str, namespace: str = "default") -> None:
    """The program is static and mounted from the cache, so any image will do."""
    folder = kuberay()
    api.define(*map(read, folder.glob("crds/*.yaml")))
    command = [str(folder / "ray-operator"), "--enable-leader-election=false"]
    pod = _pod("kuberay", image, command, api.kubeconfig, folder)
    api.request("POST", f"/api/v1/namespaces/{namespace}/pods", pod)


def _pod(name: str, image: str, command: list[str], kubeconfig: Path, *more: Path) -> dict[str, Any]:
    paths = {f"path-{number}": str(path) for number, path in enumerate((kubeconfig, *more))}
    container = {
        "name": "operator",
        "image": image,
        "command": command,
        "env": [{"name": "KUBECONFIG", "value": str(kubeconfig)}],
        "resources": {"requests": {"cpu": "100m"}},
        "volumeMounts": [{"name": name, "mountPath": path, "readOnly": True} for name, path in paths.items()],
    }
    volumes = [{"name": name, "hostPath": {"path": path}} for name, path in paths.items()]
    # With a token they would use the Service `kubernetes`, which has no endpoints here.
    spec = {"containers": [container], "volumes": volumes, "automountServiceAccountToken": False}
    return {"metadata": {"name": name}, "spec": spec}


if __name__ == "__main__":
    try:
        print(environment(), kuberay(), sep="\n")
    except CannotBuild as error:
        print(error)
        sys.exit(NOT_RUN)
