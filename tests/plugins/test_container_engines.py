"""What runs a container's command, as command lines."""

import functools
import subprocess

import msgspec
import pytest
from structlog.testing import capture_logs

from wingbeat.machine.sandbox import bubblewrap
from wingbeat.plugins.container.engines import INPUTS, OUTPUTS, SCRATCH, Container, choose, words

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


@pytest.mark.needs("bubblewrap")
@pytest.mark.parametrize("parent", ["/var", ""])
@pytest.mark.usefixtures("starts_processes")
def test_a_sandbox_makes_room_for_paths_that_are_not_there(tmp_path, parent):
    script = f"cp {parent}/new-in/a {parent}/new-out/b && test -d /var/log && ! touch /etc/new"
    mounts = ((INPUTS, f"{parent}/new-in"), (OUTPUTS, f"{parent}/new-out"))
    line = words("sandbox", msgspec.structs.replace(CONTAINER, args=("-c", script), mounts=mounts))
    (tmp_path / "a").write_text("text")
    subprocess.run([str(tmp_path) if word in (INPUTS, OUTPUTS, SCRATCH) else word for word in line], check=True)
    assert (tmp_path / "b").read_text() == "text"


def test_a_sandbox_has_gpu_devices_only_when_the_task_requests_some(tmp_path, monkeypatch):
    for name in ("nvidia3", "sda"):
        (tmp_path / name).touch()
    monkeypatch.setattr(bubblewrap, "gpu_devices", functools.partial(bubblewrap.gpu_devices, tmp_path))
    for gpus in (0, 1):
        line = words("sandbox", msgspec.structs.replace(CONTAINER, gpus=gpus))
        assert (f"{tmp_path}/nvidia3" in line, f"{tmp_path}/sda" in line) == (bool(gpus), False)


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
