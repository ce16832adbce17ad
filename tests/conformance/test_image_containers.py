"""Images as real ones: `wingbeat up --images podman`, and tasks in containers of them."""

import json
import os
import pathlib
import re
import sys

import pytest
from tests.support import moving_tag
from tests.support.podman import podman_store

sys.path.insert(0, str(pathlib.Path(__file__).parent))

from base_image import NAME, make

pytestmark = [pytest.mark.podman, pytest.mark.timeout(600)]


@pytest.fixture
def boxes(server_with, tmp_path):
    """A server whose podman has a store of its own, with the SDK's default image in it."""
    with podman_store() as variables:
        make("podman", tmp_path, {**os.environ, **variables})
        yield server_with(**variables, WINGBEAT_IMAGES="podman")


def containers(server):
    done = server.run("podman", "ps", "--all", "--format", "{{.Names}}")
    return done.out.split()


def test_a_removed_image_is_rebuilt_with_its_recorded_versions_or_not_at_all(boxes):
    """The record is edited, because no test can publish a release to the index."""

    def prune_and_record(old, new):
        boxes.wingbeat("images", "prune", "--older-than", "0s", "--yes")
        (record,) = (boxes.data / "images/recipes").glob("*/lock.json")
        record.write_text(
            re.sub(rf'"tabulate","version":"{old}"[^}}]*', f'"tabulate","version":"{new}"', record.read_text())
        )

    (newest,) = boxes.go("unpinned", "version", timeout=200)["outputs"]
    prune_and_record(newest, "0.8.7")
    assert boxes.go("unpinned", "version", timeout=200)["outputs"] == ["0.8.7"]
    prune_and_record("0.8.7", "0.8.99")
    assert "tabulate 0.8.99 became tabulate" in boxes.flyte("run", "unpinned.py", "version", check=False).flat


def test_tasks_run_in_containers_of_the_image_that_was_built_and_outlive_the_server(boxes, tmp_path):
    server = boxes
    seen = server.go("boxed", "main", "--outside", str(tmp_path), timeout=200)
    assert seen["outputs"] == [["0.8.9", "oak", "made", "a nest", "False"]], seen["root"]
    (image,) = json.loads(
        server.run("wingbeat", "images", "list", "--output", "json", "--data-dir", str(server.data)).out
    )
    assert image["names"][0].startswith("podman/flyte:")

    gate = server.data / "storage" / "gate"
    run = server.start("boxed", "patient", "--gate", str(gate))
    server.until(run, lambda actions: pathlib.Path(f"{gate}.waiting").exists())
    server.run("wingbeat", "stop", "--keep-tasks", "--data-dir", str(server.data))
    (kept,) = containers(server)
    server.up()
    assert containers(server) == [kept]
    gate.touch()
    assert server.finish(run)["outputs"] == ["done"]

    gate.unlink()
    pathlib.Path(f"{gate}.waiting").unlink()
    run = server.start("boxed", "patient", "--gate", str(gate))
    server.until(run, lambda actions: pathlib.Path(f"{gate}.waiting").exists())
    server.flyte("abort", "run", run)
    assert server.finish(run)["phase"] == "ABORTED"
    server.until(run, lambda actions: not containers(server))


def test_a_python_task_runs_in_a_local_image_without_a_tag(boxes, tmp_path):
    boxes.run("podman", "tag", NAME, "own")
    (folder := tmp_path / "program").mkdir()
    (folder / "own.py").write_text(
        "import flyte, sys\n"
        "env = flyte.TaskEnvironment('own', image=flyte.Image.from_base('own'))\n"
        "@env.task\n"
        "def prefix() -> str: return sys.prefix\n"
    )
    assert boxes.go("own", "prefix", cwd=folder, timeout=200)["outputs"] == ["/opt/venv"]


def test_each_run_gets_what_the_registry_has_under_latest(server_with, tmp_path):
    (folder := tmp_path / "program").mkdir()
    with podman_store() as variables, moving_tag.registry(tmp_path / "registry") as registry:
        (tmp_path / "registries.conf").write_text(f'[[registry]]\nlocation = "{registry.address}"\ninsecure = true\n')
        variables["CONTAINERS_REGISTRIES_CONF"] = str(tmp_path / "registries.conf")
        server, image = server_with(**variables, WINGBEAT_CONTAINERS="podman"), f"{registry.address}/tool"
        registry.push("old")
        assert moving_tag.said(server, folder, image) == "old"
        registry.push("new")
        assert moving_tag.said(server, folder, image) == "new"
        registry.requests()
        assert moving_tag.said(server, folder, f"{image}:latest", 3) == "new new new"
        assert registry.requests()[0] == 1

        server.run("podman", "tag", image, "own", f"{registry.address}/unpushed", f"{image}:1")
        assert moving_tag.said(server, folder, f"{registry.address}/unpushed") == "new"
        registry.stop()
        assert [moving_tag.said(server, folder, each) for each in ("own", f"{image}:1")] == ["new", "new"]
        error = moving_tag.said(server, folder, image)
        assert error.startswith("ImagePullFailed") and "a tag other than `latest`" in error
