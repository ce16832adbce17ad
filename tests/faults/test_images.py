"""Builds of images that are killed or run out of disk: nothing half built is used, and the next one is whole."""

from __future__ import annotations

import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile

import pytest
from faults_support import PROGRAMS, until

sys.path.insert(0, str(pathlib.Path(__file__).parents[1] / "images"))

pytestmark = [pytest.mark.faults, pytest.mark.slow, pytest.mark.timeout(400)]


@pytest.fixture
def gate():
    """A file that commands in the sandbox can see."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        yield pathlib.Path(folder) / "gate"


def building(server):
    """The folders in which a command has begun. On overlayfs, its writes are in `work` until it ends."""
    images = server.data / "images"
    return [*images.glob("work/*/upper/tree/root/begun"), *images.glob("envs/*/tree/root/begun")]


def builders(server):
    return [pid for pid, command in server.processes().items() if "-m wingbeat.images" in command]


def submit(server, gate):
    server.env["GATE"] = str(gate)
    command = ["flyte", "--config", str(server.data / "flyte.yaml"), "run", "built.py", "main"]
    return subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env=server.env, cwd=PROGRAMS
    )


def outputs(server, said):
    """Of the run itself, which the client names on its standard output; the build's it names as an aside."""
    run = re.search(r"/runs/([a-z0-9]+)", re.sub(r"[\s│]+", "", said))
    return server.summary(run[1])["outputs"]


def test_a_build_that_is_killed_begins_anew(server, gate):
    server.up("--cpus", "4")
    client = submit(server, gate)
    until(lambda: building(server), 120, "the command of the image has begun")
    (first,) = until(lambda: builders(server), 10, "its builder")
    os.kill(first, signal.SIGKILL)
    until(lambda: builders(server) not in ([], [first]), 60, "another builder")
    gate.touch()
    out, err = client.communicate(timeout=200)
    assert client.returncode == 0, out + err
    assert outputs(server, out) == [["begun", "done"]]


def test_after_everything_was_killed_amid_a_build_the_next_run_builds_it_whole(server, gate):
    server.up("--cpus", "4")
    client = submit(server, gate)
    until(lambda: building(server), 120, "the command of the image has begun")
    client.kill()
    client.communicate()
    server.kill_all()
    gate.touch()
    server.up("--cpus", "4")
    again = server.flyte("run", "built.py", "main", timeout=200)
    assert outputs(server, again.stdout) == [["begun", "done"]]
    ready = {path.parent for path in (server.data / "images" / "envs").glob("*/ready.json")}
    assert ready == set((server.data / "images" / "envs").iterdir()), "nothing half built is left"


def test_a_build_on_a_full_disk_says_so_and_succeeds_when_there_is_room(tmp_path):
    from images_support import Builds, run, spec

    from wingbeat.images.failures import BuildFailed

    place = tmp_path / "disk"
    place.mkdir()
    mounted = subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", place], capture_output=True, text=True)
    if mounted.returncode != 0:
        pytest.skip(f"a small disk can only be made by one who may mount: {mounted.stderr.strip()}")
    try:
        builds = Builds(place / "images")
        with pytest.raises(BuildFailed, match="the disk that holds the environments is full") as caught:
            builds.build(spec())
        assert caught.value.code == "DiskFull" and "wingbeat images prune" in caught.value.message
        assert list((builds.store.root / "envs").iterdir()) == []
        subprocess.run(["mount", "-o", "remount,size=1g", place], check=True)
        assert run(builds.build(spec()), "import flyte; print('ready')") == "ready"
    finally:
        subprocess.run(["umount", "--lazy", place], check=True)
