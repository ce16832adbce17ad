"""Starts and monitors a job's one launch, with the code of the zygote."""

from __future__ import annotations

import functools
import selectors
import socket
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from wingbeat.machine.forkserver.child import SDK_PROGRAMS, Environment, run_child
from wingbeat.machine.forkserver.monitor import Child
from wingbeat.machine.forkserver.output import Log, SharedLog
from wingbeat.machine.forkserver.supervisor import ChildMain, Supervisor
from wingbeat.machine.system import port_guard
from wingbeat.sdk import adapter
from wingbeat.slurm.node.link import Link

if TYPE_CHECKING:
    from wingbeat.slurm.node.gateway import Gateway


class Task(Supervisor):
    """Its owner calls `poll` when `selector` is readable, and `woken` on SIGCHLD."""

    sdk = preloaded = None
    gateway: Gateway | None = None

    def __init__(self, link: Link, on_exit: Callable[[Child], None]) -> None:
        super().__init__({"adapter": adapter.__file__})
        self._link, self._on_exit = link, on_exit
        self.environment = Environment()
        self.adapter = adapter
        self.ask_peer: port_guard.AskPeer = port_guard.admit_other_machines

    def prepare(self, child: Child, request: dict[str, Any]) -> tuple[ChildMain, Callable[[], None]]:
        gateway = self.gateway
        child.guarded = request["guarded"] = gateway is not None and gateway.guarded
        ours, theirs = socket.socketpair() if gateway else (None, self.guard_ports(child, request, self.ask_peer))

        def main(output: int, ready: int) -> None:
            is_sdk = request["argv"][0] in SDK_PROGRAMS
            run_child(self, request, request["argv"], is_sdk, True, output, ready, theirs)  # type: ignore[arg-type]

        def started() -> None:
            if theirs:
                theirs.close()
            if gateway and ours:
                answer = functools.partial(self.redirects, child, ours, gateway.ports, gateway.new_socket)
                self.selector.register(ours, selectors.EVENT_READ, lambda _: answer())

        return main, started

    def open_log(self, request: dict[str, Any], plain: type[Log] = Log, shared: type[SharedLog] = SharedLog) -> Log:
        return super().open_log(request, *_forwarding(self._link))

    def tell(self, event: str, child: Child, **more: Any) -> None:
        if event in ("exit", "refused"):
            self._on_exit(child)
        elif event == "listens":
            self._link.tell(event="listens")

    def poll(self) -> None:
        for key, _ in self.selector.select(0):
            key.data(selectors.EVENT_READ)


@functools.cache
def _forwarding(link: Link) -> tuple[type[Log], type[SharedLog]]:
    """Logs that are masked and formatted here, and stored by the server."""

    class Forwarded(Log):
        def open(self) -> None:
            self.fd = -1

        def append(self, data: bytes) -> None:
            link.post(event="log", path=self.path, limit=self.limit, data=data.decode("latin-1"))

    class SharedForwarded(SharedLog, Forwarded):
        def action_log(self, path: str, limit: int) -> Log:
            return Forwarded(path, limit, self.masker)

    return Forwarded, SharedForwarded
