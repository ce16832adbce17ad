"""A zygote for sandboxed launches. It runs only the server's own code: the environment is loaded by its template."""

from __future__ import annotations

import contextlib
import json
import os
import resource
import selectors
import signal
import socket
import sys
import traceback
from collections.abc import Callable
from typing import Any, NoReturn

from ..forkserver.child import Environment, claim, close_descriptors, detach, exit_after
from ..forkserver.monitor import Child
from ..forkserver.sdk import Unforkable
from ..forkserver.supervisor import ChildMain, Supervisor
from ..system import host, kernel
from . import layout, root, shim
from .channel import QUERY, Channel
from .network import Router, address_changes

_NOBODY = 65534
_DESCRIPTION = {"mode": str, "why": str, "sdk": str, "python": str, "lean": bool, "stamps": dict}


class SandboxZygote(Supervisor):
    def __init__(self, configuration: dict[str, Any]) -> None:
        sandbox = json.load(sys.stdin)
        enter_namespaces()
        host.become_subreaper()
        self.environment = Environment()
        self._template = start_template(configuration, sandbox)
        self._router = Router(sandbox["slirp4netns"])
        self._shared: list[tuple[str, int]] | None = None
        self._addresses: dict[str, str] = {}
        self._events: dict[str, socket.socket] = {}
        self._results: dict[str, dict[str, Any]] = {}
        super().__init__(configuration)
        self._connect_router()
        self._follow_addresses()
        try:
            said = self._ask({})
        except EOFError:
            sys.exit("it exited in the sandbox; if it needs files of this machine, share them with --share PATH")
        self._description = {name: kind(said[name]) for name, kind in _DESCRIPTION.items()}
        self.selector.register(self._template, selectors.EVENT_READ, lambda _: self._template_lost())

    def run(self) -> None:
        super().run()
        self._template.close()  # No process of ours should be left when the server sees us exit.
        for pid in host.adopted_children() or ():
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)

    def _ask(self, request: dict[str, Any]) -> dict[str, Any]:
        try:
            channel = Channel.open(self._template, QUERY)
            with channel.socket:
                channel.send(request)
                return channel.receive()[0]
        except ConnectionError:
            raise EOFError("the sandbox exited") from None

    def _template_lost(self) -> None:
        """Its launches have died with it. Without the socket, the server starts another zygote."""
        self.selector.unregister(self._template)
        if self.socket_is_ours():
            os.unlink(self.configuration["socket"])
        self.end()

    def _connect_router(self) -> None:
        output = self._router.connect()

        def read(_: int) -> None:
            if not os.read(output, 1 << 16):
                self.selector.unregister(output)
                os.close(output)
                try:
                    self._connect_router()
                except OSError:
                    traceback.print_exc()
                    self._template_lost()

        self.selector.register(output, selectors.EVENT_READ, read)

    def _follow_addresses(self) -> None:
        changes = address_changes()

        def read(_: int) -> None:
            with contextlib.suppress(OSError):  # Too many changes have overflowed its buffer.
                changes.recv(1 << 16)
            self._router.restrict(self._shared or ())

        self.selector.register(changes, selectors.EVENT_READ, read)

    def describe(self) -> dict[str, Any]:
        return self._description

    def do_redirects(self, _: dict[str, Any]) -> dict[str, Any]:
        return {"why_not": ""}

    def do_preload(self, request: dict[str, Any]) -> dict[str, Any]:
        said = self._ask({"steps": request["steps"]})
        if "error" in said:
            raise Unforkable(str(said["error"]))
        excluded = {name: str(reason) for name, reason in said["excluded"].items()}
        return {"packages": list(said["packages"]), "stamps": dict(said["stamps"]), "excluded": excluded}

    def prepare(self, child: Child, request: dict[str, Any]) -> tuple[ChildMain, Callable[[], None]]:
        if (shared := [(host, port) for host, port in request["shared_ports"]]) != self._shared:
            self._router.restrict(shared)
            self._shared = shared
        request["address"] = self._router.allocate(set(self._addresses.values()))
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)

        def main(output: int, ready: int) -> int:
            detach(self, request, output, {ready, theirs.fileno(), self._template.fileno(), self._router.descriptor})
            if not claim(request["folder"]):
                return 0
            return shim.run(request, self._template, self._router, ready, theirs)

        def started() -> None:
            theirs.close()
            ours.setblocking(False)
            self._addresses[child.token], self._events[child.token] = request["address"], ours
            self.selector.register(ours, selectors.EVENT_READ, lambda _: self._read_events(child))

        return lambda output, ready: exit_after(lambda: main(output, ready)), started

    def _read_events(self, child: Child) -> None:
        with contextlib.suppress(BlockingIOError):
            while (events := self._events.get(child.token)) is not None:
                if not (data := events.recv(1 << 16)):
                    self.selector.unregister(self._events.pop(child.token))
                    events.close()
                elif "note" in (event := json.loads(data)):
                    child.log.note(" ".join(event["note"].split()))
                elif "listens" in event:
                    self.tell("listens", child)
                else:
                    self._results[child.token] = event

    def reaped(self, child: Child, status: int, usage: Any) -> None:
        self._read_events(child)
        del self._addresses[child.token]
        if result := self._results.get(child.token):
            status = result["status"]
            usage = resource.struct_rusage(result["usage"])
        super().reaped(child, status, usage)
        self._results.pop(child.token, None)

    def strays(self, child: Child) -> bool:
        """Init reports only after it has killed and reaped the rest."""
        return child.token not in self._results

    def scan_output(self, child: Child, data: bytes) -> None:
        """Launches have their own ports, so there are no conflicts to find."""


def enter_namespaces() -> None:
    """Gain the capabilities to build sandboxes. Files, processes and the network remain the host's."""
    # In there, all other users appear as nobody, and the relay has to tell them from this one.
    user = layout.USER_ID if os.geteuid() == _NOBODY else os.geteuid()
    kernel.new_user_namespace(kernel.MOUNT, user, os.getegid())
    kernel.keep_capabilities()
    kernel.mount("none", "/", kernel.RECURSIVE | kernel.SLAVE)


def start_template(configuration: dict[str, Any], sandbox: dict[str, Any]) -> socket.socket:
    """Returns the template's request socket. The whole sandbox ends when this process does."""
    ours, theirs = socket.socketpair()
    alive, _ = os.pipe()  # The other end stays open for as long as we live.

    def execute(nested: list[str]) -> NoReturn:
        given = {**configuration, "role": "template", "requests": theirs.fileno(), "nested": nested}
        theirs.set_inheritable(True)
        python = configuration["interpreter"]
        os.execve(python, [python, sys.argv[0], json.dumps(given)], sandbox["env"])

    def first() -> int:
        close_descriptors({theirs.fileno(), alive})
        os.dup2(os.open(os.devnull, os.O_RDWR), 0)
        os.dup2(os.pipe()[1], 1)
        kernel.unshare(kernel.PID)
        if os.fork() == 0:
            run_sandboxed(os.path.dirname(configuration["socket"]), sandbox, execute)
            theirs.close()
            os.read(alive, 1)
        return 0

    if (pid := os.fork()) == 0:
        exit_after(first)
    os.waitpid(pid, 0)
    theirs.close()
    os.close(alive)
    return ours


def run_sandboxed(scratch: str, sandbox: dict[str, Any], function: Callable[[list[str]], int]) -> int:
    """In process 1 of a new PID namespace: enter the sandbox, and start `function` in it. Returns its pid.

    It may create namespaces for launches, but it cannot change the mounts: the kernel locks those that were made
    under another user namespace."""
    kernel.unshare(kernel.MOUNT)
    nested = root.enter(os.path.realpath(scratch), sandbox["mounts"], sandbox["hidden"])
    kernel.leave_session_keyring()
    others = kernel.MOUNT | kernel.PID | kernel.NET | kernel.IPC | kernel.UTS
    kernel.new_user_namespace(others, layout.USER_ID, layout.USER_ID)
    kernel.keep_capabilities()

    def main() -> int:
        kernel.mount_new("proc", "/proc")
        return function(nested)

    if (pid := os.fork()) == 0:
        exit_after(main)
    return pid
