"""Memory cgroups below a cgroup v2 that contains the server.

Each test runs against a model of the kernel's rules, and against the kernel itself as root on a cgroup v2 host.
"""

import errno
import os
import uuid
from pathlib import Path

import pytest

from wingbeat.machine.system.limits import ControlGroups

ME = str(os.getpid())
KERNEL = Path("/sys/fs/cgroup")
CONTROL = KERNEL / "cgroup.subtree_control"
HAS_V2 = os.access(CONTROL, os.W_OK) and "memory" in CONTROL.read_text()


def model(root, monkeypatch):
    """Make `root` a hierarchy in which only the root may both hold processes and enable controllers."""
    read, write, mkdir, rmdir = Path.read_text, Path.write_text, Path.mkdir, Path.rmdir
    home, enabled, attributes = [root], {root.parent, root}, {}

    def read_text(path, **options):
        special = {
            "/proc/self/cgroup": f"0::/{home[0].relative_to(root)}",
            "/proc/self/mountinfo": f"30 1 0:26 / {root} rw - cgroup2 cgroup2 rw",
            "cgroup.procs": ME if path.parent == home[0] else "",
            "cgroup.controllers": "memory" if path.parent.parent in enabled else "",
        }
        key = path.name if path.is_relative_to(root) else str(path)
        return special[key] if key in special else read(path, **options)

    def write_text(path, text):
        group = path.parent
        busy = {"cgroup.procs": group in enabled, "cgroup.subtree_control": group == home[0]}
        if busy.get(path.name) and group != root:
            raise OSError(errno.EBUSY, "Device or resource busy")
        if path.name == "cgroup.procs":
            home[0] = group
        elif path.name == "cgroup.subtree_control":
            enabled.add(group)
        write(path, text)

    def create(path, **options):
        mkdir(path, **options)
        for name in ["cgroup.type", "cgroup.procs"] + ["memory.max"] * (path.parent in enabled):
            (path / name).touch()

    def remove(path):
        for file in path.iterdir():
            file.unlink()
        rmdir(path)

    def getxattr(path, name):
        if (path, name) not in attributes:
            raise OSError(errno.ENODATA, "No data available")
        return attributes[path, name]

    for name, function in {"read_text": read_text, "write_text": write_text, "mkdir": create, "rmdir": remove}.items():
        monkeypatch.setattr(Path, name, function)
    monkeypatch.setattr(os, "getxattr", getxattr, raising=False)
    monkeypatch.setattr(os, "setxattr", lambda path, name, value: attributes.update({(path, name): value}), False)
    return root


def membership():
    return Path("/proc/self/cgroup").read_text().strip().rpartition("0::/")[2]


@pytest.fixture(params=["model", "kernel"] if HAS_V2 else ["model"])
def unit(request, tmp_path, monkeypatch, suffix):
    """A new cgroup that this process is in."""
    root = KERNEL if request.param == "kernel" else model(tmp_path, monkeypatch)
    before, unit = root / membership(), root / f"test-{uuid.uuid4().hex}{suffix}"
    unit.mkdir()
    (unit / "cgroup.procs").write_text(ME)
    yield unit
    (before / "cgroup.procs").write_text(ME)
    for folder, _, _ in os.walk(unit, topdown=False):
        Path(folder).rmdir()


@pytest.mark.parametrize("suffix", [".service", ""])
def test_tasks_get_cgroups_inside_a_delegated_unit_or_the_servers_own_cgroup(unit, suffix):
    if suffix:
        os.setxattr(unit, "user.delegate", b"1")
    for _ in ("first start", "restart"):
        groups = ControlGroups.find("marker")
        assert groups.parent.parent == unit
        assert membership() == f"{unit.name}/wingbeat-server"
        assert int((groups.make("task", 1 << 28) / "memory.max").read_text()) == 1 << 28


@pytest.mark.parametrize("suffix", [".service", ".scope"])
def test_a_unit_without_delegation_is_neither_changed_nor_left(unit):
    assert ControlGroups.find("marker") is None
    assert membership() == unit.name
