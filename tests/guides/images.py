"""Stand-ins for the public images, and what a build without a network needs. `prepare` fills the tool cache."""

import hashlib
import io
import json
import os
import platform
import re
import subprocess
import sys
import tarfile
import tomllib
from pathlib import Path

from kubernetes_node import PAUSE
from tests.compatibility.releases import COMMITS, LAST_RELEASE
from tests.kubernetes.image import PLATFORM, base_image
from tool_cache import conda_program
from uv import find_uv_bin

from . import official_python
from .official_python import made

ROOT = Path(__file__).parents[2]
RELEASED_IMAGE = f"registry.example.com:5000/wingbeat:{LAST_RELEASE}"
APP_IMAGE = "dev.local/apps:1"
"""The SDK's default image with `APP_PACKAGES`. The files in programs/ name it."""
APP_PACKAGES = ("fastapi", "uvicorn", "websockets", "grpcio")
SDK_DEBIAN = "bookworm"
SDK_USER = "useradd --create-home --shell /bin/bash flyte && chown -R flyte:flyte /root"
SDK_VARIABLES = (
    f"PATH=/opt/venv/bin:{official_python.PATH}",
    "LANG=C.UTF-8",
    "PYTHONPATH=/root",
    "VIRTUAL_ENV=/opt/venv",
    "UV_PYTHON=/opt/venv/bin/python",
    "UV_COMPILE_BYTECODE=1",
    "UV_LINK_MODE=copy",
)
SDK_CONFIGURATION = {"Env": [*SDK_VARIABLES, "DO_NOT_TRACK=1"], "User": "flyte", "WorkingDir": "/home/flyte"}


def _entry(archive, name, content=b"", **fields):
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    for key, value in fields.items():
        setattr(entry, key, value)
    archive.addfile(entry, io.BytesIO(content))
    return name


def _environment(more=APP_PACKAGES):
    """A folder with two layers: `sdk.tar` has /opt/venv with flyte, and `apps.tar` what `more` packages add to it."""
    lock, sdk = ROOT / "requirements.lock", f"flyte=={base_image.SDK}"

    def make(folder):
        root, interpreter = folder / "root", conda_program(f"python={base_image.PYTHON}", "python")
        venv, uv = root / base_image.VENV, find_uv_bin()
        subprocess.run([uv, "venv", "-q", "--relocatable", "--python", interpreter, venv], check=True)
        (venv / "bin/python").unlink()
        (venv / "bin/python").symlink_to(f"{official_python.PREFIX}/bin/python")
        config = venv / "pyvenv.cfg"
        config.write_text(re.sub("(?m)^home = .*", f"home = {official_python.PREFIX}/bin", config.read_text()))
        (layers := folder / "layers").mkdir()
        files = set()
        for name, packages in (("sdk", [sdk]), ("apps", [sdk, *more])):
            options = ["-q", "--link-mode=copy", "--python", interpreter, "--prefix", venv, "-c", lock]
            subprocess.run([uv, "pip", "install", *options, *packages], check=True)
            for script in (venv / "bin").iterdir():
                if not script.is_symlink() and script.is_file():
                    script.write_bytes(script.read_bytes().replace(bytes(interpreter), b"/opt/venv/bin/python"))
            official_python.compile_bytecode(interpreter, root, venv / "lib")
            official_python.layer(layers / f"{name}.tar", root, set(root.rglob("*")) - files)
            files = {path for path in root.rglob("*") if not path.is_dir()}
        return layers

    return made("environment", (lock.read_text(), sdk, official_python.PREFIX, *more), make)


def python_layers():
    """The layers of the SDK's default image."""
    root = official_python.debian(SDK_DEBIAN, setup=SDK_USER) / "root.tar"
    return [root, official_python.python(base_image.PYTHON), _environment() / "sdk.tar"]


def layers_with(*packages):
    """Those of the SDK's default image with further packages."""
    return [*python_layers(), _environment(packages) / "apps.tar"]


def write_images(target, images):
    """A Docker archive. `images` has the layers and the configuration of each name."""
    digests, manifest = {}, []
    with tarfile.open(target, "w") as archive:
        for name, (layers, config) in images.items():
            for layer in set(layers) - digests.keys():
                with layer.open("rb") as file:
                    digests[layer] = hashlib.file_digest(file, "sha256").hexdigest()
                archive.add(layer, digests[layer])
            image = {
                "architecture": PLATFORM[platform.machine()],
                "os": "linux",
                "config": config,
                "history": [{"created": "2026-01-01T00:00:00Z"} for _ in layers],
                "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digests[each]}" for each in layers]},
            }
            file = _entry(archive, f"{len(manifest)}.json", json.dumps(image).encode())
            manifest.append({"Config": file, "RepoTags": [name], "Layers": [digests[each] for each in layers]})
        _entry(archive, "manifest.json", json.dumps(manifest).encode())
    return target


def task_images():
    """The SDK's default image, the image for apps, and the pods' sandbox."""
    layers = python_layers()
    return {
        base_image.NAME: (layers, SDK_CONFIGURATION),
        APP_IMAGE: (layers_with(*APP_PACKAGES), SDK_CONFIGURATION),
        PAUSE: (layers, {"Env": [f"PATH={official_python.PATH}"], "Cmd": ["sleep", "infinity"]}),
    }


def _base(checkout):
    """The base image that the checkout's Containerfile names, and its Python version."""
    return re.search(r"^ARG BASE=(\S+/python:([\d.]+)-slim\S*)", (checkout / "deploy/Containerfile").read_text(), re.M)


def _debian():
    """The Debian release of deploy/Containerfile, with what builder.Containerfile installs."""
    (install,) = re.findall(r"apt-get install ([^\\&\n]*)", (ROOT / "deploy/builder.Containerfile").read_text())
    return official_python.debian(_base(ROOT)[1].rpartition("-")[2], install=install)


def base_layers(checkout):
    return [_debian() / "root.tar", official_python.python(_base(checkout)[2])]


def wheels(checkout):
    """What pip downloads while it builds the image of a checkout."""
    project = tomllib.loads((checkout / "pyproject.toml").read_text())
    extras = project["project"]["optional-dependencies"]
    wanted = [*project["build-system"]["requires"], *project["project"]["dependencies"]]
    wanted += [each for extra in ("kubernetes", "postgresql", "tracing") for each in extras[extra]]
    lock, version = checkout / "requirements.lock", _base(checkout)[2]

    def make(folder):
        pip = [conda_program(f"python={version}", "python"), "-m", "pip"]
        subprocess.run([*pip, "wheel", "-q", "-w", folder / "wheels", "-c", lock, *wanted], check=True)
        return folder / "wheels"

    return made("wheels", (lock.read_text(), version, *wanted), make)


def podman(folder, checkout):
    """Variables for a Podman with a store in `folder` that builds the checkout's images without a network."""
    env = base_image.configuration(folder)
    config = Path(env["CONTAINERS_CONF"])
    volumes = [f"{wheels(checkout)}:/wheels:ro", f"{_debian() / 'packages'}:{official_python.REPOSITORY}:ro"]
    config.write_text(config.read_text().replace("[containers]\n", f"[containers]\nvolumes = {json.dumps(volumes)}\n"))
    with Path(env["CONTAINERS_STORAGE_CONF"]).open("a") as storage:
        storage.write('[storage.options.overlay]\nskip_mount_home = "true"\n')  # That mount would stay.
    (folder / "registries.conf").write_text('[[registry]]\nlocation = "registry.example.com:5000"\ninsecure = true\n')
    env["CONTAINERS_REGISTRIES_CONF"] = str(folder / "registries.conf")
    variables = [f"PATH={official_python.PATH}", "LANG=C.UTF-8", "PIP_NO_INDEX=1", "PIP_FIND_LINKS=/wheels"]
    archive = write_images(folder / "base.tar", {_base(checkout)[1]: (base_layers(checkout), {"Env": variables})})
    subprocess.run(["podman", "load", "-q", "-i", archive], env=os.environ | env, check=True)
    archive.unlink()
    return env


def released_checkout(release):
    def make(folder):
        (checkout := folder / "checkout").mkdir()
        files = subprocess.run(["git", "archive", COMMITS[release]], cwd=ROOT, check=True, capture_output=True).stdout
        subprocess.run(["tar", "-x"], input=files, cwd=checkout, check=True)
        subprocess.run([sys.executable, "console/bundle.py"], cwd=checkout, check=True)
        subprocess.run(["rm", "-rf", "console/node_modules"], cwd=checkout, check=True)
        return checkout

    return made("checkout", [COMMITS[release]], make)


def released_image():
    """A Docker archive with the image that the last release's own Containerfile builds."""
    checkout = released_checkout(LAST_RELEASE)

    def make(folder):
        how = {"env": os.environ | podman(folder / "podman", checkout), "cwd": checkout, "check": True}
        build = ["podman", "build", "-q", "--network=none", "-f", "deploy/Containerfile", "-t", RELEASED_IMAGE, "."]
        subprocess.run(build, **how)
        subprocess.run(["podman", "save", "-q", "-o", folder / "image.tar", RELEASED_IMAGE], **how)
        subprocess.run(["podman", "rmi", "--all", "--force"], capture_output=True, **how)
        return folder / "image.tar"

    return made("release.tar", [RELEASED_IMAGE, COMMITS[LAST_RELEASE], *map(str, base_layers(checkout))], make)


def prepare():
    return task_images(), base_layers(ROOT), wheels(ROOT)
