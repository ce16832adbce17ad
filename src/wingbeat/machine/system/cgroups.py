"""The cgroups (v1 or v2) that this process is in, and the limits they set. There are none outside Linux."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Cgroup:
    path: Path
    mount: Path
    version: int


def read(path: Path) -> str:
    """The text of a kernel file; empty if it is missing or unreadable."""
    try:
        return path.read_text(errors="surrogateescape").strip()
    except OSError:
        return ""


def own(controller: str) -> Cgroup | None:
    """This process's cgroup in the hierarchy that has `controller`."""
    paths: dict[str, str] = {}
    for line in read(Path("/proc/self/cgroup")).splitlines():
        _, controllers, path = line.split(":", 2)
        paths |= dict.fromkeys(controllers.split(","), path)
    version = 1 if controller in paths else 2
    member = Path(paths.get(controller) or paths.get("", "/"))
    fallback = None
    for line in read(Path("/proc/self/mountinfo")).splitlines():
        before, _, after = line.partition(" - ")
        kind, options = after.split()[0], after.split()[-1].split(",")
        if not (kind == "cgroup2" if version == 2 else kind == "cgroup" and controller in options):
            continue
        root, mount = map(Path, before.split()[3:5])
        if member.is_relative_to(root) and (inner := mount / member.relative_to(root)).is_dir():
            return Cgroup(inner, mount, version)
        # A container may be told its path on the host, while only its own cgroup is mounted.
        fallback = fallback or Cgroup(mount, mount, version)
    return fallback


def lineage(controller: str) -> list[Path]:
    """This process's cgroup and its visible ancestors. The limits of all of them apply."""
    group = own(controller)
    return [path for path in (group.path, *group.path.parents) if path.is_relative_to(group.mount)] if group else []


def memory_limits() -> list[int]:
    """In bytes. `memory.high` counts because the kernel throttles a cgroup heavily above it."""
    names = ("memory.max", "memory.high", "memory.limit_in_bytes")
    values = [read(path / name) for path in lineage("memory") for name in names]
    return [int(value) for value in values if value.isdecimal()]


def cpu_limits() -> list[float]:
    """CPU quotas, in CPUs."""
    limits = []
    for path in lineage("cpu"):
        text = read(path / "cpu.max") or f"{read(path / 'cpu.cfs_quota_us')} {read(path / 'cpu.cfs_period_us')}"
        quota, _, period = text.partition(" ")
        if quota.isdecimal() and period.isdecimal():
            limits.append(int(quota) / int(period))
    return limits
