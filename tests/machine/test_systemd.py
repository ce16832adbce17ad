"""Which units a server leaves, on a copy of the cgroup tree. tests/systemd runs the real systemd."""

import json
import os
import pwd
import subprocess

import pytest

from wingbeat.machine.system import delegation, systemctl, systemd
from wingbeat.machine.system.systemd import Unit

UID = os.geteuid()
SLICE = f"/user.slice/user-{UID}.slice"
MANAGER = f"{SLICE}/user@{UID}.service"
PANE = f"{MANAGER}/tmux-spawn-1.scope"


@pytest.mark.parametrize(
    ("cgroup", "name", "is_terminal"),
    [
        (PANE, "tmux-spawn-1.scope", True),
        (f"{SLICE}/session-c2.scope", "session-c2.scope", True),
        (f"{MANAGER}/app.slice/app-org.gnome.Terminal.slice/vte-spawn-1.scope", "vte-spawn-1.scope", True),
        (f"{MANAGER}/app.slice/app-foot@1.service", "app-foot@1.service", True),
        (f"{MANAGER}/app.slice/wingbeat.service", "wingbeat.service", False),
        (f"{MANAGER}/user.slice/libpod-1.scope/container", "libpod-1.scope", False),
        ("/system.slice/cron.service", "cron.service", False),
        ("/system.slice/docker-1.scope", "docker-1.scope", False),
        ("/system.slice/slurmstepd.scope/job_7/step_batch/user/task_0", "slurmstepd.scope", False),
    ],
)
def test_only_a_terminals_unit_is_left(cgroup, name, is_terminal):
    unit = Unit.parse(cgroup)
    assert (unit.name, unit.is_terminal) == (name, is_terminal)


@pytest.mark.parametrize("cgroup", ["/", "/init.scope", f"{MANAGER}/init.scope", "/kubepods/pod1/2"])
def test_some_processes_have_no_unit(cgroup):
    assert Unit.parse(cgroup) is None


@pytest.mark.parametrize(
    ("cgroup", "file", "value", "escapes"),
    [
        (PANE, "memory.max", "max", False),
        (PANE, "cpu.max", "max 100000", False),
        (PANE, "memory.max", "1073741824", True),
        (PANE, "memory.high", "1073741824", True),
        (PANE, "cpu.max", "150000 100000", True),
        (PANE, "cpuset.cpus", "0-1", True),
        (MANAGER, "memory.max", "1073741824", False),
        (SLICE, "cpu.max", "150000 100000", False),
    ],
)
def test_a_move_must_not_escape_a_limit(monkeypatch, tmp_path, cgroup, file, value, escapes):
    monkeypatch.setattr(systemd, "MOUNT", tmp_path)
    (tmp_path / PANE[1:]).mkdir(parents=True)
    (tmp_path / cgroup[1:] / file).write_text(value)
    assert systemd.has_limits(Unit.parse(PANE)) is escapes


@pytest.mark.parametrize(
    ("excluded", "only", "everyone", "survives"),
    [
        ([], [], False, True),
        ([], [], True, False),
        (["ada"], ["ada"], True, True),
        ([], ["ada"], False, False),
        ([], ["bob"], True, True),
    ],
)
def test_a_held_session_lasts_unless_logind_kills_it(monkeypatch, excluded, only, everyone, survives):
    answer = "\n".join(json.dumps({"data": each}) for each in (excluded, only, everyone))
    linger = {("loginctl", "show-user", "1000", "-p", "Linger", "--value"): "no"}
    monkeypatch.setattr(systemctl, "output", lambda *command: linger.get(command, answer))
    monkeypatch.setattr(pwd, "getpwuid", lambda _: pwd.struct_passwd(("ada", "", 1000, 1000, "", "", "")))
    assert systemd.survives_logout(1000, holds_session=True) is survives
    assert not systemd.survives_logout(1000, holds_session=False)
    linger = dict.fromkeys(linger, "yes")
    assert systemd.survives_logout(1000, holds_session=False)


@pytest.mark.parametrize(
    ("cgroup", "answer", "delegated"),
    [
        (f"{MANAGER}/app.slice/wingbeat.service", "yes", True),
        (f"{MANAGER}/app.slice/wingbeat.service", "no", False),
        (f"{MANAGER}/app.slice/wingbeat.service", None, False),
        ("/system.slice/wingbeat.service", "yes", False),
    ],
)
def test_the_users_manager_is_asked_only_about_its_own_units(monkeypatch, cgroup, answer, delegated):
    monkeypatch.setattr(systemctl, "output", lambda *_: answer)
    assert delegation.is_delegated_by_user(Unit.parse(cgroup).cgroup) is delegated


def test_without_systemd_there_is_no_unit_and_no_program_is_run(monkeypatch, tmp_path):
    monkeypatch.setattr(systemd, "_BOOTED", tmp_path / "missing")
    monkeypatch.delattr(subprocess, "run")
    assert systemd.unit_of() is None
