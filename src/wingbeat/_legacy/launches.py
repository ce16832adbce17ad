"""`wingbeat.machine.launches`: the mutable launch record that preceded the state machine."""

from __future__ import annotations

import asyncio
import datetime as dt
from collections.abc import Mapping
from typing import Literal

import msgspec

from wingbeat.machine.launch.admission import claim_of as claim_of
from wingbeat.machine.launch.admission import devices_of as devices_of
from wingbeat.machine.launch.admission import with_devices as with_devices
from wingbeat.machine.launch.facts import Exit, Facts
from wingbeat.machine.launch.lifecycle import out_of_memory as out_of_memory
from wingbeat.machine.launch.spawner import lay_files as lay_files
from wingbeat.machine.launch.spawner import process_environment
from wingbeat.machine.pool.zygotes import Zygote
from wingbeat.machine.protocol import LaunchSpec, ProcessState, ProcessStatus

AHEAD = 16


class Launch(msgspec.Struct, kw_only=True):
    """What this server knows of one launch; all that must outlive it is in `facts`."""

    spec: LaunchSpec
    facts: Facts
    state: ProcessState
    reason: str = ""
    note: str = ""
    """Something to say about it whatever its state (fewer CPUs than asked for)."""
    imports: str = ""
    pid: int = 0
    start: int = 0
    started_at: dt.datetime | None = None
    exit: Exit | None = None
    killed: str = ""
    out_of_memory: bool = False
    disk_full: bool = False
    ending: bool = False
    """We have begun to end it."""
    finishing: bool = False
    """Its end is known and is being tidied up."""
    over_budget: bool = False
    limited: Literal["", "cgroup", "watchdog"] = ""
    zygote: Zygote | None = None
    written: asyncio.Task[None] | None = None
    """Its request is on disk, or on its way there."""
    answered: asyncio.Event = msgspec.field(default_factory=asyncio.Event)
    """The zygote has said whether it started it."""
    ended: asyncio.Event = msgspec.field(default_factory=asyncio.Event)


DEVICES_VARIABLE = "CUDA_VISIBLE_DEVICES"


def environment(launch: Launch, marker: str, defaults: Mapping[str, str] | None = None) -> dict[str, str]:
    return process_environment(launch.spec, launch.facts.folder, marker, defaults or {})


def status_of(launch: Launch, reason: str) -> ProcessStatus:
    ended = launch.exit
    return ProcessStatus(
        state=launch.state,
        reason=reason,
        imports=launch.imports,
        pid=launch.pid,
        started_at=launch.started_at,
        ended_at=dt.datetime.fromtimestamp(ended.ended_at, dt.UTC) if ended else None,
        exit_code=ended.code if ended else None,
        signal=ended.signal if ended else None,
        out_of_memory=launch.out_of_memory,
        killed=launch.killed,
        disk_full=launch.disk_full,
        max_rss=ended.max_rss if ended else 0,
        cpu_seconds=ended.cpu_seconds if ended else 0.0,
    )
