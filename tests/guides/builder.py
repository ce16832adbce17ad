"""What image builds need from the network: a package index, a base image, and a private registry."""

import json
import subprocess
import sys

from kubernetes_node import HOST
from tests.kubernetes.image import base_image

from . import images
from .cluster import REGISTRY
from .official_python import made

PRIVATE = "registry.example.com:5001"
PACKAGES = ("scikit-learn", "fastapi", "uvicorn")
HTPASSWD = "tests:$2b$04$OanxNnRDzSdyvo2gi2gYbuddZIKzAwSrWZZCJQLlHxZ.Tp3RoH92C\n"  # The password is `tests`.


def package_index():
    def make(folder):
        subprocess.run([sys.executable, "-m", "pip", "wheel", "-q", "-w", folder, *PACKAGES], check=True)
        for wheel in folder.glob("*.whl"):
            (target := folder / "index" / wheel.name.split("-")[0].replace("_", "-").lower()).mkdir(parents=True)
            wheel.rename(target / wheel.name)
        return folder / "index"

    return made("index", PACKAGES, make)


def provide(cluster):
    """Returns the values that point builds at the mirrors."""
    folder, shell = cluster.folder, cluster.shell
    (folder / "htpasswd").write_text(HTPASSWD)
    config = {
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": str(folder / "registry")}},
        "http": {"addr": f"{HOST}:5001"},
        "auth": {"htpasswd": {"realm": "tests", "path": str(folder / "htpasswd")}},
    }
    (folder / "private.yaml").write_text(json.dumps(config))
    cluster._daemon("docker-registry", "serve", folder / "private.yaml")
    cluster._daemon("env", sys.executable, "-m", "http.server", "-b", HOST, "-d", package_index(), "5002")
    for node in cluster.nodes:
        node.trust(PRIVATE)
    mirrored = base_image.NAME.replace("ghcr.io", REGISTRY)
    archive = images.write_images(folder / "base.tar", {mirrored: images.task_images()[base_image.NAME]})
    shell(f"podman load -q -i {archive}; podman push -q {mirrored}; rm {archive}")
    (folder / "mirror.conf").write_text(f'[[registry]]\nprefix = "ghcr.io"\nlocation = "{REGISTRY}"\ninsecure = true\n')
    shell.env |= {
        "BUILDER": f"{REGISTRY}/wingbeat-builder:new",
        "REGISTRY": f"http://{PRIVATE}/built",
        "REGISTRY_HOST": PRIVATE,
        "REGISTRY_USER": "tests",
        "REGISTRY_PASSWORD": "tests",
    }
    return {
        "env": [{"name": "UV_DEFAULT_INDEX", "value": f"http://{HOST}:5002"}],
        "volumes": [{"name": "mirror", "hostPath": {"path": str(folder / "mirror.conf")}}],
        "volumeMounts": [{"name": "mirror", "mountPath": "/etc/containers/registries.conf.d/mirror.conf"}],
    }
