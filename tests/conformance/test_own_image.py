"""The image of Wingbeat itself, as deploy/Containerfile makes it."""

import os
import pathlib
import subprocess
import sys

import pytest
from tests.support.podman import podman_store

sys.path.insert(0, str(pathlib.Path(__file__).parent))

from base_image import make

pytestmark = [pytest.mark.podman, pytest.mark.timeout(900)]

ROOT = pathlib.Path(__file__).parents[2]


def pip_as_here(folder: pathlib.Path) -> list[str]:
    """Options for a build whose pip finds packages where this computer's does."""
    settings = {name[4:].lower().replace("_", "-"): value for name, value in os.environ.items() if name[:4] == "PIP_"}
    file = folder / "pip.conf"
    file.write_text("[global]\n" + "".join(f"{name} = {value}\n" for name, value in settings.items()))
    paths = [value for value in settings.values() if value.startswith("/") and pathlib.Path(value).exists()]
    return [f"--volume={file}:/etc/pip.conf:ro", *(f"--volume={path}:{path}:ro" for path in paths)]


def test_the_image_has_the_programs_of_a_cluster(tmp_path):
    with podman_store() as variables:
        env = os.environ | variables
        base = make("podman", tmp_path, env)
        build = ["podman", "build", "--network=host", f"--build-arg=BASE={base}", *pip_as_here(tmp_path)]
        build.append("--build-arg=COMMIT=0123abc")
        subprocess.run([*build, "-f", "deploy/Containerfile", "-t", "wingbeat", "."], cwd=ROOT, env=env, check=True)
        run = ["podman", "run", "--rm", "--network=host", "wingbeat"]
        said = subprocess.run(run, env=env, capture_output=True, text=True)
        assert said.stdout.startswith("wingbeat "), said.stderr
        assert said.stdout.split()[-2:] == ["commit", "0123abc"]
        said = subprocess.run([*run, "wingbeat", "controller"], env=env, capture_output=True, text=True)
        assert "--storage" in said.stderr, "it has its options, and the packages for Kubernetes"
