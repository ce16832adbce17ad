"""docs/kubernetes/images.md, and the wine tutorial in a built image. Run them with `.ci/run cluster`."""

import gzip
import json
import re
import sys
from pathlib import Path

import httpx
import pytest
from tests.support.waiting import until

from . import builder
from .shell import blocks

pytestmark = [pytest.mark.helm, pytest.mark.timeout(2400)]
IMAGE = f"flyte.Image.from_debian_base().with_pip_packages(*{builder.PACKAGES})"
CLIENT = f"PATH={Path(sys.executable).parent}"
"""Without Podman or Docker."""
BUILD = """
import flyte
flyte.init_from_config()
for _ in range({times}):
    print("started", flyte.build({image}, wait={wait}).build_run.name)
"""


@pytest.fixture(scope="module")
def shell(cluster, user):
    shell = cluster.shell
    cluster.provide_minio_client()
    (shell.folder / "mirrors.json").write_text(json.dumps({"builds": builder.provide(cluster)}))
    user.install("--values mirrors.json")
    shell("PROJECT=default PROJECT_USER=$REGISTRY_USER PROJECT_PASSWORD=$REGISTRY_PASSWORD")
    shell.follow("images.md", "Enable builds")
    for block in blocks("apps.md", None):
        shell(block)
    user.reconnect()
    yield shell
    print(shell("kubectl logs -n wingbeat-builds -l run --prefix --tail=60 || true"))


def build_pods(shell):
    return set(shell("kubectl get pods -n wingbeat-builds -o name").split())


def test_the_wine_tutorial_runs_and_serves_from_one_build(shell, user):
    for file in (shell.folder / "examples/wine").glob("*.py"):
        text = file.read_text().replace("cpu=1", 'cpu=("200m", 1)')  # These nodes have only one whole CPU free.
        file.write_text("import flyte\n" + text.replace('name="wine",', f'name="wine", image={IMAGE},'))
    for run in ("first", "second"):
        shell(f"{CLIENT} flyte delete local-cache")
        shell(f"cd examples/wine; {CLIENT} flyte run --name {run} train.py main --costs '[10.0]'", timeout=1200)
        assert user.result(run)[0] > 0.9
    shell(f"cd examples/wine; {CLIENT} flyte serve serve.py env")
    wine = {"alcohol": 14.2, "flavanoids": 3.1, "color_intensity": 5.6, "proline": 1065}
    url = "https://wine-default-development.apps.example.com/predict"
    assert httpx.post(url, json=wine, verify=user.trust, trust_env=False, timeout=200).json() == {"cultivar": 0}
    assert len(build_pods(shell)) == 1


def test_concurrent_requests_share_a_build_that_reuses_layers_and_keeps_no_secret(cluster, shell):
    before, blobs = build_pods(shell), set(cluster.folder.glob("registry/**/data"))
    shell("flyte create secret license --value opensesame")
    image = f'{IMAGE}.with_commands(["echo licensed with $LICENSE"], secret_mounts="license")'
    runs = re.findall(r"^started (\S+)", shell("python -", input=BUILD.format(times=2, image=image, wait=False)), re.M)
    until(lambda: build_pods(shell) - before, 120, "a build pod", 2)
    shell(f"kubectl wait -n wingbeat-builds pod -l run={runs[0]} --for=condition=Ready --timeout=5m")
    log = shell(f"flyte get logs {runs[0]}")
    assert "licensed with ***" in log and "the image is ready" in log and "+ scikit-learn" not in log
    until(lambda: "@sha256:" in shell(f"flyte get io {runs[1]}"), 200, "the second request has the image", 3)
    assert len(build_pods(shell) - before) == 1
    new = set(cluster.folder.glob("registry/**/data")) - blobs
    assert new
    for data in map(Path.read_bytes, new):
        assert b"opensesame" not in (gzip.decompress(data) if data.startswith(b"\x1f\x8b") else data)
    assert not shell("kubectl get secrets -n wingbeat-builds -o name")


def test_a_project_builds_and_pulls_with_its_own_credentials(cluster, shell, user):
    shell("flyte delete app wine; kubectl delete secret registry-login -n wingbeat-project-default")
    shell.follow("projects.md", "Give a project its own credentials")
    user.upgrade("--set settings.keep_runs=90d")  # The new replicas find them at once.
    user.reconnect()
    script = shell.folder / "programs/nightly.py"
    script.write_text(script.read_text().replace('"nightly",', f'"nightly", image={IMAGE}.with_commands(["true"]),'))
    run = f"{CLIENT} flyte run --name own programs/nightly.py work --seconds 1"
    assert "registry-login -n wingbeat-project-default" in re.sub(r"[\s│]+", " ", shell(f"! {run} 2>&1"))
    login = re.search(r"kubectl create secret.*\n.*", blocks("images.md", "Enable builds")[0])[0]
    shell(login.replace("-n wingbeat", "-n wingbeat-project-default"))
    shell(run)
    assert user.result("own") == [2]


def test_a_failed_build_names_its_step(shell):
    program = BUILD.format(times=1, image=IMAGE.replace(str(builder.PACKAGES), "['no-such-package']"), wait=True)
    assert blocks("images.md", "How a build runs", "text")[0].strip() in shell("! python - 2>&1", input=program)
