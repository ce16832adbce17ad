"""What runs a container's command, as command lines."""

import subprocess

import msgspec
import pytest
from structlog.testing import capture_logs

from wingbeat.plugins.container.engines import INPUTS, OUTPUTS, Container, _sandbox, choose, words

CONTAINER = Container(
    name="c1",
    image="alpine:3",
    command=("sh",),
    args=("-c", "cat /var/inputs/a > /var/outputs/b"),
    variables=("TOKEN",),
    mounts=((INPUTS, "/var/inputs"), (OUTPUTS, "/var/outputs")),
    memory=1 << 30,
)


def test_an_engine_gets_names_of_variables_never_their_values():
    line = words("podman", CONTAINER)
    assert line[:5] == ["podman", "run", "--rm", "--name=c1", "--network=host"]
    assert "--env=TOKEN" in line and "--memory=1073741824" in line and f"--volume={INPUTS}:/var/inputs" in line
    assert line[-4:] == ["--entrypoint=sh", "alpine:3", "-c", "cat /var/inputs/a > /var/outputs/b"]


def test_on_this_computer_itself_the_folders_stand_where_their_paths_are_named():
    assert words("host", CONTAINER) == ["sh", "-c", f"cat {INPUTS}/a > {OUTPUTS}/b"]


def test_a_sandbox_makes_room_for_paths_that_are_not_there():
    there = {"/var": [("/var/log", ""), ("/var/run", "/run")]}
    line = " ".join(_sandbox(CONTAINER, lambda folder: there[folder], lambda path: path in ("/", "/var")))
    assert "--ro-bind / / --tmpfs /var --ro-bind-try /var/log /var/log --symlink /run /var/run" in line
    assert line.endswith(f"--bind {INPUTS} /var/inputs --bind {OUTPUTS} /var/outputs -- sh -c {CONTAINER.args[1]}")


def test_a_sandbox_has_gpu_devices_only_when_the_task_requests_some():
    for gpus in (0, 1):
        container = msgspec.structs.replace(CONTAINER, gpus=gpus)
        line = _sandbox(container, lambda folder: [("/dev/nvidia3", ""), ("/dev/sda", "")], lambda path: True)
        assert ("/dev/nvidia3" in line, "/dev/sda" in line) == (bool(gpus), False)


PODMAN = """#!/bin/sh
case "$*" in *--volume=*) case "$*" in *label=disable*) ;; *) echo 'Permission denied' >&2; exit 1;; esac;; esac
case "$*" in *--cpus=*) [ "$CONTROLLER" = cpu ] || { echo 'controller `cpu` is not available' >&2; exit 126; };; esac
"""


@pytest.mark.parametrize("controller", ["", "cpu"])
async def test_podman_runs_a_task_under_selinux_and_limits_cpus_only_where_it_can(tmp_path, monkeypatch, controller):
    (tmp_path / "podman").write_text(PODMAN)
    (tmp_path / "podman").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("CONTROLLER", controller)
    container = msgspec.structs.replace(CONTAINER, cpus=2, mounts=(("/in", "/var/inputs"),))
    with capture_logs() as logs:
        line = words(await choose("auto"), container)
    assert subprocess.run(line).returncode == 0
    assert ("--cpus=2" in line) == bool(controller) and "--memory=1073741824" in line
    assert [each["event"] for each in logs] == ([] if controller else ["container_cpu_limits_ignored"])
