"""Released constants and small functions that Wingbeat no longer uses."""

from __future__ import annotations

import datetime as dt
import os
import stat
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, BinaryIO

import msgspec
from flyteidl2.core.artifact_id_pb2 import Granularity

from wingbeat.control.deployments.ticks import Ticks
from wingbeat.control.deployments.triggers import Key
from wingbeat.control.rpc import wire
from wingbeat.database import Database
from wingbeat.images import trees
from wingbeat.images.builder import _is_not_inherited
from wingbeat.images.limits import Limits
from wingbeat.images.site import disk_size, size_problem
from wingbeat.resources.taskaction import TaskAction
from wingbeat.sdk.needs import unmet
from wingbeat.sdk.reusable.execution import NEEDS
from wingbeat.sdk.words import size_text
from wingbeat.storage import ObjectMissing

CHECKS_AT_ONCE = 32
LEAVE_SECONDS = 8.0
SECRET_LIMIT = 256 * 1024
WEBHOOK_WAIT = 5.0
BELIEVED = (b"x-flyte-user", b"x-forwarded-prefix", b"x-script-name", b"x-forwarded-host", b"x-forwarded-proto")
"""Headers that the proxy sets for the app."""
PLAIN = (
    "running; more replicas are starting",
    "running; replicas are let go",
    "waking up",
    "running",
    "starting",
    "idle: the next request starts it",
    "waiting to be started",
)
"""App status messages that say no more than the status."""
PROC = Path("/proc")
REDIRECT = Path(__file__).parent.with_name("machine") / "system" / "redirect.py"
"""Loaded by the zygote."""
KIND = "flyte.io/kind"
"""The key of the metadata that says what an artifact is: `model`, `data` or `generic`."""


def describe_partition(spec: Any) -> str:
    """For people: `date=2026-08-01, region=us`; empty without partitions."""
    values = [f"{key}={value.static_value}" for key, value in sorted(spec.partitions.value.items())]
    if spec.HasField("time_partition"):
        time = wire.from_timestamp(spec.time_partition.value.time_value)
        whole_days = spec.time_partition.granularity not in (Granularity.MINUTE, Granularity.HOUR)
        values.insert(0, f"{spec.time_partition.key}={time:{'%Y-%m-%d' if whole_days else '%Y-%m-%dT%H:%M'}}")
    return ", ".join(values)


def to_builtins(action: TaskAction) -> dict[str, Any]:
    result: dict[str, Any] = msgspec.to_builtins(action)
    return result


def can_run() -> bool:
    return not unmet(NEEDS)


def too_large(folder: Path, limits: Limits) -> str:
    return size_problem(disk_size(folder, shared=True), limits)


def open_regular(path: Path, uri: str) -> BinaryIO:
    """Raises ObjectMissing for anything but a regular file."""
    handle = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    if not stat.S_ISREG(os.fstat(handle).st_mode):
        os.close(handle)
        raise ObjectMissing(f"{uri} is not an object")
    return open(handle, "rb")


def format_size(size: float) -> str:
    return size_text(size)


def clone_tree(source: Path, target: Path, *, copy: bool) -> None:
    """The same files in the (empty) folder `target`: hard links to them, or copies."""
    trees.clone(source, target, _is_not_inherited)
    if copy:
        trees.copy_shared_files(target)


async def fire(db: Database, key: Key, at: dt.datetime, start: Callable[[], Awaitable[Any]]) -> bool:
    """The former signature of `Ticks.fire`."""
    return await Ticks(db).fire(key, at, "", start)
