"""The image for tasks on the node: the SDK's default one, made here and kept, as there is no registry."""

from __future__ import annotations

import hashlib
import io
import json
import os
import platform
import shutil
import sys
import tarfile
import tempfile
from importlib.metadata import version
from pathlib import Path
from typing import Any

from kubernetes_node import PAUSE
from kubernetes_server import alone_in, cache_folder

sys.path.insert(0, str(Path(__file__).parents[1] / "conformance"))

import base_image

PACKAGES = [f"{name}=={version(name)}" for name in ("pandas", "pyarrow")]
"""Those that the programs of the conformance suite use."""
TINY = "localhost/wingbeat-tiny:latest"
"""Named by the suite's raw containers."""
PLATFORM = {"x86_64": "amd64", "aarch64": "arm64"}


def image_archive() -> Path:
    """A Docker archive with that image and the one for `PAUSE`; takes a minute or two the first time."""
    recipe = Path(base_image.__file__).read_bytes() + Path(__file__).read_bytes() + base_image.NAME.encode()
    kept = cache_folder().parent / f"image-{hashlib.sha256(recipe).hexdigest()[:12]}.tar"
    if not kept.exists():
        with alone_in(kept.parent):
            if not kept.exists():
                _make(kept)
    return kept


def _make(kept: Path) -> None:
    with tempfile.TemporaryDirectory(dir=kept.parent) as folder:
        layer = base_image.files(Path(folder), os.environ, *PACKAGES)
        made = Path(folder) / "image.tar"
        write_archive(made, layer, {base_image.NAME: {}, TINY: {}, PAUSE: {"Cmd": ["/usr/bin/sleep", "infinity"]}})
        for old in kept.parent.glob("image-*.tar"):
            old.unlink()
        shutil.move(made, kept)


def write_archive(target: Path, layer: Path, images: dict[str, dict[str, Any]]) -> None:
    """An archive of images that have one layer in common; by name, with what is special in their configuration."""
    with layer.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    about = []
    with tarfile.open(target, "w") as archive:
        archive.add(layer, arcname=f"{digest}/layer.tar")
        for name, special in images.items():
            variables = [f"PATH={base_image.SEARCH_PATH}"]
            configuration = json.dumps(
                {
                    "architecture": PLATFORM[platform.machine()],
                    "os": "linux",
                    "config": {"Env": variables, "WorkingDir": base_image.WORKING_DIRECTORY, **special},
                    "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
                }
            ).encode()
            file_name = f"{hashlib.sha256(configuration).hexdigest()}.json"
            _add(archive, file_name, configuration)
            about.append({"Config": file_name, "RepoTags": [name], "Layers": [f"{digest}/layer.tar"]})
        _add(archive, "manifest.json", json.dumps(about).encode())


def _add(archive: tarfile.TarFile, name: str, content: bytes) -> None:
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    archive.addfile(entry, io.BytesIO(content))


if __name__ == "__main__":
    print(image_archive())
