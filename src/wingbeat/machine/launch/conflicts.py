"""Explains a failed bind under host isolation, where launches share the machine's ports."""

from __future__ import annotations

from collections.abc import Iterable

from wingbeat.machine.protocol import APP_TOKEN, LaunchSpec
from wingbeat.machine.system import host
from wingbeat.machine.system.processes import ProcessTable, Root


def port_conflicts(
    marker: str, spec: LaunchSpec, ports: list[int], others: Iterable[tuple[LaunchSpec, Root]]
) -> list[str]:
    """A warning for each of the ports that another launch listens on."""
    table, warnings = ProcessTable.read(marker), []
    for other, root in others:
        for port in sorted({*ports} & {*host.listening_ports([process.pid for process in table.tree(root)])}):
            holder = "an app" if other.token.startswith(APP_TOKEN) else "another task"
            if other.owner == spec.owner and not other.shared and not other.token.startswith(APP_TOKEN):
                holder = f"action {other.action.action} of run {other.action.run}"
            warnings.append(
                f"port {port} is held by {holder}, so connections to it reach that one's server. Tasks share this "
                "machine's network: use a free port, or start the server with --isolation sandbox"
            )
    return warnings
