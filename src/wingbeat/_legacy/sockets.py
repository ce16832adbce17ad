"""Which ports a launch listens on."""

from __future__ import annotations

from collections.abc import Iterable

from wingbeat.machine.system import host
from wingbeat.machine.system.processes import Process


def listening(processes: Iterable[Process]) -> list[int]:
    """TCP ports that any of these processes listens on. It is slow, so ask rarely."""
    return host.listening_ports(process.pid for process in processes)
