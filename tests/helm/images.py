"""Images for the node, made without a registry: one for tasks, and the same with this checkout on top."""

import hashlib
import io
import json
import os
import platform
import sys
import tarfile
import tempfile
import tomllib
from importlib.metadata import distribution
from pathlib import Path

from kubernetes_node import PAUSE
from tests.kubernetes.image import PLATFORM, base_image
from tool_cache import alone_in, cached

ROOT = Path(__file__).parents[2]
SERVER, TASK = "wingbeat.test/server:1", "wingbeat.test/task:1"


def dependency_layer():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    packages = [each for each in project["dependencies"] if not each.startswith("envoy")]
    packages += extras["kubernetes"] + extras["postgresql"]
    lock = ROOT / "requirements.lock"
    layer = cached("server-image", sys.version, lock.read_text(), Path(base_image.__file__).read_text()) / "layer.tar"
    with alone_in(layer.parent), tempfile.TemporaryDirectory(dir=layer.parent) as folder:
        if not layer.exists():
            base_image.files(Path(folder), os.environ, f"--constraints={lock}", *packages).rename(layer)
    return layer


def _add(archive, name, text):
    entry = tarfile.TarInfo(name)
    entry.size, entry.mode = len(text.encode()), 0o755
    archive.addfile(entry, io.BytesIO(text.encode()))
    return name


def image_archive(folder):
    venv, own = base_image.VENV, distribution("wingbeat")
    packages = f"{venv}/lib/python{base_image.PYTHON}/site-packages"
    with tarfile.open(folder / "source.tar", "w") as source:
        source.add(ROOT / "src" / "wingbeat", f"{packages}/wingbeat")
        _add(source, f"{packages}/wingbeat-{own.version}.dist-info/METADATA", own.read_text("METADATA"))
        _add(source, f"{venv}/bin/wingbeat", '#!/bin/sh\nexec python -m wingbeat.cli "$@"\n')
    digests, manifest = [], []
    with tarfile.open(folder / "images.tar", "w") as archive:
        for layer in (dependency_layer(), folder / "source.tar"):
            with layer.open("rb") as file:
                digests.append(hashlib.file_digest(file, "sha256").hexdigest())
            archive.add(layer, digests[-1])
        common = {"Env": [f"PATH={base_image.SEARCH_PATH}", "DO_NOT_TRACK=1"], "Cmd": ["sleep", "infinity"]}
        writable = {**common, "Env": [*common["Env"], "HOME=/tmp"], "WorkingDir": "/tmp"}
        for names, layers, config in (([SERVER], digests, common), ([TASK, PAUSE], digests[:1], writable)):
            rootfs = {"type": "layers", "diff_ids": [f"sha256:{each}" for each in layers]}
            image = {"architecture": PLATFORM[platform.machine()], "os": "linux", "config": config, "rootfs": rootfs}
            manifest.append(
                {"Config": _add(archive, f"{len(layers)}.json", json.dumps(image)), "RepoTags": names, "Layers": layers}
            )
        _add(archive, "manifest.json", json.dumps(manifest))
    return folder / "images.tar"
