"""The systemd unit that a server runs in, and its move from a terminal's unit to a delegated scope of its own.

After the kernel has killed one process of a unit for memory, systemd by default stops the whole unit. A terminal's tab
or a tmux pane is such a unit. A delegated unit continues, and its owner can create memory cgroups in it.

This applies only under systemd with cgroup v2. On any other host, `unit_of` finds nothing and no program is run.
"""

from __future__ import annotations

import contextlib
import json
import os
import pwd
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from wingbeat.machine.system import delegation, systemctl
from wingbeat.machine.system.cgroups import read

MOUNT = Path("/sys/fs/cgroup")
_BOOTED = Path("/run/systemd/system")
_MANAGER = ("org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager")
_LOGIND = ("org.freedesktop.login1", "/org/freedesktop/login1", "org.freedesktop.login1.Manager")
_SLICE = "app.slice"
_LIMITS = ("memory.max", "memory.high", "cpu.max", "cpuset.cpus")
_SESSIONS_WITH_MANAGER = ("user", "user-early", "background")
"""The classes of session that keep the user's manager running."""
_CGROUP = re.compile(
    r"""(/user\.slice/user-(?P<user>\d+)\.slice (?P<manager>/user@\d+\.service)? )?
        (/[^/]+\.slice)* /(?P<name>[^/]+\.(scope|service)) (?P<below>/.*)?""",
    re.VERBOSE,
)


@dataclass(frozen=True)
class Unit:
    """The innermost unit of a process."""

    name: str
    cgroup: Path
    """The process's, which may be below the unit's."""
    user: int | None
    """Whose slice it is in; None for a system service."""
    of_user_manager: bool

    @classmethod
    def parse(cls, cgroup: str) -> Unit | None:
        """From a path as in /proc/PID/cgroup. `init.scope`, which holds the shells of WSL, is never stopped."""
        found = _CGROUP.fullmatch(cgroup)
        if found is None or found["name"] == "init.scope":
            return None
        user = int(found["user"]) if found["user"] else None
        return cls(found["name"], MOUNT / cgroup.lstrip("/"), user, bool(found["manager"]))

    @property
    def session(self) -> str:
        """The id of the login session, if the unit is one."""
        found = re.fullmatch(r"session-(\w+)\.scope", self.name)
        return found[1] if found and not self.of_user_manager else ""

    @property
    def is_server_scope(self) -> bool:
        return bool(delegation.SERVER_SCOPE.fullmatch(self.name))

    @property
    def is_terminal(self) -> bool:
        """A session, a tab, a pane or a desktop application. Any other service supervises the server on purpose."""
        if self.cgroup.name != self.name:
            return False
        if self.of_user_manager:
            return self.name.endswith(".scope") or self.name.startswith("app-")
        return bool(self.session)


def unit_of(pid: int | str = "self") -> Unit | None:
    if not (_BOOTED.is_dir() and (MOUNT / "cgroup.controllers").exists()):
        return None
    for line in read(Path(f"/proc/{pid}/cgroup")).splitlines():
        if line.startswith("0::"):
            return Unit.parse(line.removeprefix("0::"))
    return None


def scope_name(folder_id: str) -> str:
    return f"wingbeat-{folder_id}.scope"


def can_leave(unit: Unit) -> bool:
    """Whether this process, which is in `unit`, should move. It never escapes a supervisor or a limit."""
    if unit.user != os.geteuid() or not unit.is_terminal or delegation.available() or has_limits(unit):
        return False
    if not Path(f"/run/user/{unit.user}/bus").exists():
        return False
    if unit.session:
        session_class = systemctl.output("loginctl", "show-session", unit.session, "-p", "Class", "--value")
        return session_class in _SESSIONS_WITH_MANAGER
    return True


def has_limits(unit: Unit) -> bool:
    """Whether a cgroup that a move would leave behind limits memory or CPUs."""
    shared = _scope_parent().parents
    left = [path for path in (unit.cgroup, *unit.cgroup.parents) if path != _scope_parent() and path not in shared]
    values = (read(path / name) for path in left for name in _LIMITS)
    return any(value and not value.startswith("max") for value in values)


def _scope_parent() -> Path:
    uid = os.geteuid()
    return MOUNT / f"user.slice/user-{uid}.slice/user@{uid}.service" / _SLICE


@contextlib.contextmanager
def own_scope(left: Unit, name: str, description: str, *, detached: bool) -> Iterator[None]:
    """Move this process from `left` to the scope `name`, if the manager accepts that. Enter it before starting any
    other process, and leave it when the server ends."""
    cgroup = _scope_parent() / name
    with contextlib.ExitStack() as stack:
        if left.session:
            stack.callback(os.close, _start_anchor(cgroup))
        properties = [
            ("Description", "s", description.encode(errors="replace").decode()),
            ("Slice", "s", _SLICE),
            ("PIDs", "au", "1", str(os.getpid())),
            ("Delegate", "b", "true"),  # It implies OOMPolicy=continue, which scopes accept only since systemd 253.
            ("TasksMax", "t", str(2**64 - 1)),  # As in a session: only the user's slice limits them.
            ("CollectMode", "s", "inactive-or-failed"),
        ]
        if left.of_user_manager and not detached:
            properties.append(("PartOf", "as", "1", left.name))  # Stopping that unit still stops the server.
        _enter(name, cgroup, properties)
        yield


def _start_anchor(scope: Path) -> int:
    """Returns the pipe whose closing tells it that the server has ended."""
    reader, writer = os.pipe()
    program = Path(__file__).with_name("session_anchor.py")
    subprocess.Popen(
        [sys.executable, "-I", "-S", program, scope / "cgroup.events"],
        stdin=reader,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        cwd="/",
        start_new_session=True,
    )
    os.close(reader)
    return writer


def _enter(name: str, cgroup: Path, properties: list[tuple[str, ...]]) -> None:
    """The scope exists already if an earlier server has left tasks in it, whose cgroups this server must reach."""
    deadline = time.monotonic() + systemctl.TIMEOUT_SECONDS
    words = [word for each in properties for word in each]
    while True:
        existed = cgroup.exists()
        if "populated 1" in read(cgroup / "cgroup.events"):
            leaf = f"/{delegation.LEAF}" if (cgroup / delegation.LEAF).exists() else ""
            accepted = _call("AttachProcessesToUnit", "ssau", name, leaf, "1", str(os.getpid()))
        else:
            accepted = _call("StartTransientUnit", "ssa(sv)a(sa(sv))", name, "fail", str(len(properties)), *words, "0")
        if accepted:
            break
        # Only a scope that systemd is just removing is worth another try.
        if not existed or time.monotonic() > deadline:
            return
        time.sleep(0.1)
    # The manager starts a unit in a job, which can still fail.
    while not _is_in(name) and systemctl.show(name, "Job") and time.monotonic() < deadline:
        time.sleep(0.01)


def _is_in(name: str) -> bool:
    unit = unit_of()
    return unit is not None and unit.name == name


def is_delegated_by_user(unit: Unit) -> bool:
    """Whether a user's manager has delegated `unit`, and left no mark of that on its cgroup."""
    if unit.is_server_scope:
        return True
    if unit.cgroup.name != unit.name or delegation.is_marked(unit.cgroup):
        return False
    return delegation.is_delegated_by_user(unit.cgroup)


def stops_after_oom_kill(unit: Unit) -> bool:
    """Whether one memory kill in `unit` ends all of its processes."""
    if unit.is_server_scope:
        return False
    if unit.of_user_manager and unit.user != os.geteuid():
        return unit.is_terminal  # Another user's manager does not answer; assume its default.
    manager = "--user" if unit.of_user_manager else "--system"
    return systemctl.show(unit.name, "OOMPolicy", manager) in ("stop", "kill")


def survives_logout(user: int, *, holds_session: bool) -> bool:
    """For a unit of that user's manager. `holds_session` is whether a process stays in a login session for it."""
    if systemctl.output("loginctl", "show-user", str(user), "-p", "Linger", "--value") == "yes":
        return True
    try:
        name = pwd.getpwuid(user).pw_name
    except KeyError:
        name = str(user)
    return holds_session and not _logout_kills(name)


def _logout_kills(user: str) -> bool:
    """Whether logind kills what is left in that user's session. The precedence is that of logind.conf(5)."""
    names = ("KillExcludeUsers", "KillOnlyUsers", "KillUserProcesses")
    answer = systemctl.output("busctl", "--system", "--json=short", "get-property", *_LOGIND, *names)
    if not answer:
        return False
    excluded, only, everyone = (json.loads(line)["data"] for line in answer.splitlines())
    if user in (excluded or ["root"]):
        return False
    return user in only if only else bool(everyone)


def _call(method: str, *arguments: str) -> bool:
    return systemctl.output("busctl", "--user", "--", "call", *_MANAGER, method, *arguments) is not None
