"""Apptainer from conda-forge, and a registry with images that are made here.

`flyte` has Python and the SDK, and `frames` also pandas. `shell` has a shell, and `entry` an entry point as well. All
start in /work.
"""

import contextlib
import hashlib
import io
import json
import os
import platform
import shutil
import subprocess
import sys
import tarfile
import tempfile
from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path

from tests.conformance import base_image
from tool_cache import alone_in, cached, conda_program

PACKAGE, PIN = "apptainer=1.4.5", "fuse-overlayfs=1.15"
"""The pin keeps out libfuse 3.18; see docs/tasks/containers.md."""
REGISTRY = Path(__file__).with_name("registry.py")
UNCOMPRESSED = {"APPTAINER_MKSQUASHFS_ARGS": "-noI -noD -noF -no-duplicates -mem 128M"}
"""Makes a pull several times faster."""
_FILES = {"work/baked.py": "WORD = 'from the image'\n", "root/model": "weights", "etc/passwd": "", "etc/group": ""}
_CONFIG = {"Env": [f"PATH={base_image.SEARCH_PATH}", "OF_IMAGE=kept", "REPLACED=old"], "WorkingDir": "/work"}


def prepare():
    """The folder with the program, and the one that the registry serves."""
    folder = cached(
        "apptainer-images", base_image.NAME, *(Path(x).read_text() for x in (base_image.__file__, __file__))
    )
    with alone_in(folder):
        if not (folder / "images").exists():
            with tempfile.TemporaryDirectory(dir=folder) as scratch:
                _make_images(Path(scratch)).rename(folder / "images")
    return conda_program(PACKAGE, "apptainer", PIN).parent, folder / "images"


def _make_images(scratch):
    images = scratch / "images"
    images.mkdir()

    def blob(kind, data):
        digest = f"sha256:{hashlib.sha256(data).hexdigest()}"
        (images / digest).write_bytes(data)
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": digest, "size": len(data)}

    def image(name, layers, **config):
        rootfs = {"type": "layers", "diff_ids": [layer["digest"] for layer in layers]}
        machine = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
        about = {"architecture": machine, "os": "linux", "config": _CONFIG | config, "rootfs": rootfs}
        manifest = {"schemaVersion": 2, "config": blob("config.v1+json", json.dumps(about).encode()), "layers": layers}
        (images / name).write_text(json.dumps(manifest))

    with tarfile.open(fileobj=(small := io.BytesIO()), mode="w", dereference=True) as archive:
        programs = [Path(shutil.which(name)) for name in ("sh", "cat", "sleep")]
        for path in sorted({*map(str, programs), *base_image.libraries(programs)}):
            archive.add(path)
        archive.add(programs[0], "bin/sh")
    with tarfile.open(fileobj=(files := io.BytesIO()), mode="w") as archive:
        for name, text in _FILES.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(text)
            archive.addfile(entry, io.BytesIO(text.encode()))
    python = base_image.files(scratch, os.environ).read_bytes()
    python, shell, top = (blob("layer.v1.tar", data) for data in (python, small.getvalue(), files.getvalue()))
    image("flyte", [python, top])
    (scratch / "frames").mkdir()
    frames = base_image.files(scratch / "frames", os.environ, *(f"{x}=={version(x)}" for x in ("pandas", "pyarrow")))
    image("frames", [blob("layer.v1.tar", frames.read_bytes()), top])
    image("shell", [shell, top])
    image("entry", [shell, top], Entrypoint=["sh", "-c", 'printf "%s|" entry "$@" > /var/outputs/said', "sh"])
    return images


@dataclass
class Registry:
    address: str
    folder: Path

    def pulls(self, name):
        """How often the image's configuration was downloaded."""
        digest = json.loads((prepare()[1] / name).read_text())["config"]["digest"]
        return (self.folder / "requests").read_text().count(f"GET /v2/{name}/blobs/{digest}")

    @contextlib.contextmanager
    def holding(self):
        (self.folder / "hold").touch()
        try:
            yield
        finally:
            (self.folder / "hold").unlink()


@contextlib.contextmanager
def registry(folder):
    command = [sys.executable, "-I", REGISTRY, prepare()[1], "0"]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield Registry(f"127.0.0.1:{process.stdout.readline().strip()}", folder)
        finally:
            process.kill()


def equip(server):
    server.env |= UNCOMPRESSED | {"PATH": f"{server.env['PATH']}:{prepare()[0]}"}
    return server
