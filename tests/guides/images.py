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
import tempfile
import tomllib
from pathlib import Path

from kubernetes_node import PAUSE
from tests.kubernetes.image import PLATFORM, base_image
from tool_cache import alone_in, cached

ROOT = Path(__file__).parents[2]
RELEASE = "722d37e"
RELEASED_IMAGE = f"registry.example.com:5000/wingbeat:{RELEASE}"
APP_PACKAGES = ("fastapi", "uvicorn", "websockets", "grpcio", "httpx")
SYSTEM_LIBRARIES = ("libm.so.6", "librt.so.1", "libdl.so.2", "libpthread.so.0", "libstdc++.so.6", "libgcc_s.so.1")
SDK_USER = 1000


def _made(name, identity, make):
    target = cached(f"cluster-{name}", sys.version, *identity) / name
    with alone_in(target.parent):
        if not target.exists():
            with tempfile.TemporaryDirectory(dir=target.parent) as folder:
                make(Path(folder)).rename(target)
    return target


def _entry(archive, name, content=b"", **fields):
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    for key, value in fields.items():
        setattr(entry, key, value)
    archive.addfile(entry, io.BytesIO(content))
    return name


def python_layers():
    """This computer's Python with the SDK, and what the SDK's and Python's public images have besides."""
    lock = ROOT / "requirements.lock"

    def python(folder):
        return base_image.files(folder, os.environ, f"--constraints={lock}", *APP_PACKAGES)

    def system(folder):
        with tarfile.open(folder / "system.tar", "w", dereference=True) as archive:
            users = f"root:x:0:0::/root:/bin/sh\nflyte:x:{SDK_USER}:{SDK_USER}::/home/flyte:/bin/sh\n"
            _entry(archive, "etc/passwd", users.encode())
            _entry(archive, "home/flyte", type=tarfile.DIRTYPE, mode=0o755, uid=SDK_USER, gid=SDK_USER)
            _entry(archive, "usr/local/bin/python", type=tarfile.SYMTYPE, linkname=os.path.realpath(sys.executable))
            for name in SYSTEM_LIBRARIES:
                archive.add(f"/lib/{platform.machine()}-linux-gnu/{name}")
        return folder / "system.tar"

    recipe = (lock.read_text(), Path(base_image.__file__).read_text(), *APP_PACKAGES)
    return [_made("python.tar", recipe, python), _made("system.tar", SYSTEM_LIBRARIES, system)]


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
    """The SDK's default image, with its user and working directory, and the pods' sandbox."""
    path = f"PATH={base_image.SEARCH_PATH}"
    sdk = {"Env": [path, "DO_NOT_TRACK=1"], "User": "flyte", "WorkingDir": "/home/flyte"}
    pause = {"Env": [path], "Cmd": ["sleep", "infinity"]}
    return {base_image.NAME: (python_layers(), sdk), PAUSE: (python_layers(), pause)}


def wheels(checkout):
    """What pip downloads while it builds the image of a checkout."""
    project = tomllib.loads((checkout / "pyproject.toml").read_text())
    extras = project["project"]["optional-dependencies"]
    wanted = [*project["build-system"]["requires"], *project["project"]["dependencies"]]
    wanted += [each for extra in ("kubernetes", "postgresql", "tracing") for each in extras[extra]]
    lock = checkout / "requirements.lock"

    def make(folder):
        download = [sys.executable, "-m", "pip", "wheel", "-q", "-w", folder / "wheels", "-c", lock, *wanted]
        subprocess.run(download, check=True)
        return folder / "wheels"

    return _made("wheels", (lock.read_text(), *wanted), make)


def podman(folder, checkout):
    """Variables for a Podman with a store in `folder` that builds the checkout's image without a network."""
    env = base_image.configuration(folder)
    config = Path(env["CONTAINERS_CONF"])
    volume = f'[containers]\nvolumes = ["{wheels(checkout)}:/wheels:ro"]\n'
    config.write_text(config.read_text().replace("[containers]\n", volume))
    with Path(env["CONTAINERS_STORAGE_CONF"]).open("a") as storage:
        storage.write('[storage.options.overlay]\nskip_mount_home = "true"\n')  # That mount would stay.
    (folder / "registries.conf").write_text('[[registry]]\nlocation = "registry.example.com:5000"\ninsecure = true\n')
    env["CONTAINERS_REGISTRIES_CONF"] = str(folder / "registries.conf")
    variables = ["PATH=/usr/local/bin:/usr/bin", "PIP_NO_INDEX=1", "PIP_FIND_LINKS=/wheels"]
    (base,) = re.findall(r"^ARG BASE=(\S+)", (checkout / "deploy" / "Containerfile").read_text(), re.MULTILINE)
    archive = write_images(folder / "base.tar", {base: (python_layers(), {"Env": variables})})
    subprocess.run(["podman", "load", "-q", "-i", archive], env=os.environ | env, check=True)
    archive.unlink()
    return env


def released_checkout():
    def make(folder):
        (checkout := folder / "checkout").mkdir()
        files = subprocess.run(["git", "archive", RELEASE], cwd=ROOT, check=True, capture_output=True).stdout
        subprocess.run(["tar", "-x"], input=files, cwd=checkout, check=True)
        subprocess.run([sys.executable, "console/bundle.py"], cwd=checkout, check=True)
        subprocess.run(["rm", "-rf", "console/node_modules"], cwd=checkout, check=True)
        return checkout

    return _made("checkout", [RELEASE], make)


def released_image():
    """A Docker archive with the image that the release's own Containerfile builds."""

    def make(folder):
        checkout = released_checkout()
        how = {"env": os.environ | podman(folder / "podman", checkout), "cwd": checkout, "check": True}
        build = ["podman", "build", "-q", "--network=none", "-f", "deploy/Containerfile", "-t", RELEASED_IMAGE, "."]
        subprocess.run(build, **how)
        subprocess.run(["podman", "save", "-q", "-o", folder / "image.tar", RELEASED_IMAGE], **how)
        subprocess.run(["podman", "rmi", "--all", "--force"], capture_output=True, **how)
        return folder / "image.tar"

    return _made("release.tar", [RELEASE, *map(str, python_layers())], make)


def prepare():
    return python_layers(), wheels(ROOT), released_image()
