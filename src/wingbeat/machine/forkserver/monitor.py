"""Monitors the zygote's children: their output, readiness, port redirection and exit."""

from __future__ import annotations

import contextlib
import json
import os
import selectors
import signal
import socket
import time
from typing import Any

from ...sdk.filesystem.free_space import FreeSpace
from ...sdk.runtime.ports import failed_binds
from ..system import host, port_guard, redirect
from .control import ControlServer
from .output import Log

MAX_REPORT = 2 * 1024 * 1024
MAX_BIND_FAILURES = 10
"""Per launch. The server reads the process table for each."""


def write_json(path: str, value: Any) -> None:
    """Write a file that is there whole or not at all."""
    temporary = f"{path}.{os.getpid()}"
    with open(temporary, "w") as file:
        json.dump(value, file)
    os.replace(temporary, path)


class Child:
    def __init__(self, request: dict[str, Any], log: Log) -> None:
        self.token: str = request["token"]
        self.folder: str = request["folder"]
        self.log = log
        self.output = -1
        self.ready_pipe = -1
        self.report = b""
        self.redirect: Any = None
        self.guarded = False
        """Its redirection also guards its ports."""
        self.port_guard: port_guard.PortGuard | None = None
        self.ready = False
        self.watch_threads = False
        self.pid = 0
        self.start = 0
        self.started_at = time.time()
        self.exited = False
        self.terminated = False
        self.bind_failures = 0
        self.exit: dict[str, Any] | None = None


class ChildMonitor(ControlServer):
    def __init__(self, configuration: dict[str, Any]) -> None:
        super().__init__(configuration)
        self.children: dict[str, Child] = {}
        self.pids: dict[int, Child] = {}
        self.free_space = FreeSpace()

    def sample_disk(self) -> None:
        if self.pids:
            self.free_space.sample(next(iter(self.pids.values())).folder)

    def busy(self) -> bool:
        return any(not child.exited or child.output >= 0 for child in self.children.values())

    def signal_all(self, number: int) -> None:
        """SIGTERM is for the main process alone. The server hears of it before any task can react."""
        for child in self.children.values():
            with contextlib.suppress(OSError):
                if number == signal.SIGTERM and not child.exited:
                    child.terminated = True
                    self.tell("terminating", child)
                    os.kill(child.pid, number)
                elif number != signal.SIGTERM and (not child.exited or child.output >= 0):
                    os.killpg(child.pid, number)

    def tell(self, event: str, child: Child, **more: Any) -> None:
        for client in list(self.clients):
            message = {"event": event, "token": child.token, "pid": child.pid, "start": child.start}
            self.send(client, dict(message, exit=child.exit, **more))

    def redirects(self, child: Child, end: socket.socket, ports: dict[int, int], new_socket: Any = None) -> None:
        """The child has put itself under a redirection of ports, could not, or has ended before."""
        self.selector.unregister(end)
        with end, contextlib.suppress(OSError):
            _, descriptors, _, _ = socket.recv_fds(end, 1, 1)
            if descriptors:
                child.redirect = redirect.Redirect(descriptors[0], ports, new_socket, guarded=child.guarded)
                self.selector.register(child.redirect.descriptor, selectors.EVENT_READ, lambda _: self.redirect(child))

    def redirect(self, child: Child) -> None:
        listened = child.redirect.listens
        if child.redirect.answer():
            if child.redirect.listens and not listened:
                self.tell("listens", child)
        else:
            self.selector.unregister(child.redirect.descriptor)
            child.redirect.close()
            child.redirect = None

    def guard_ports(
        self, child: Child, request: dict[str, Any], ask_peer: port_guard.AskPeer = port_guard.admit_other_machines
    ) -> socket.socket | None:
        """Before the fork. Returns the child's end of the socket by which it hands over to its guard, if it gets one.
        The caller closes it after the fork."""
        if not request.get("private_ports"):
            return None
        if problem := port_guard.why_not():
            child.log.note(f"the task's ports cannot be restricted to this user: {problem}")
            return None
        request["env"][port_guard.EXPOSED_VARIABLE] = ""
        ours, theirs = socket.socketpair()

        def answer(guard: port_guard.PortGuard) -> None:
            if not guard.answer():
                self.selector.unregister(guard.descriptor)
                guard.close()

        def take_over(_: int) -> None:
            self.selector.unregister(ours)
            with ours, contextlib.suppress(OSError):
                for descriptor in socket.recv_fds(ours, 1, 1)[1]:
                    guard = child.port_guard = port_guard.PortGuard(descriptor, ask_peer)
                    self.selector.register(guard.descriptor, selectors.EVENT_READ, lambda _, g=guard: answer(g))

        self.selector.register(ours, selectors.EVENT_READ, take_over)
        return theirs

    def ready_closed(self, child: Child) -> None:
        self.read_report(child)
        if not child.watch_threads:
            self.is_ready(child)

    def read_report(self, child: Child) -> None:
        """On its ready pipe, a child writes an empty line when it is up, and may write a line about its imports."""
        with contextlib.suppress(BlockingIOError):
            while child.ready_pipe >= 0:
                data = os.read(child.ready_pipe, 1 << 16)
                *lines, child.report = (child.report + data).split(b"\n")
                for line in filter(None, lines):
                    self.tell("imports", child, report=line.decode(errors="replace"))
                if not data or len(child.report) > MAX_REPORT:
                    self.close_ready(child)

    def is_ready(self, child: Child) -> None:
        if not child.ready:
            child.ready = True
            if not child.exited:
                self.tell("ready", child)

    def close_ready(self, child: Child) -> None:
        if child.ready_pipe >= 0:
            self.selector.unregister(child.ready_pipe)
            os.close(child.ready_pipe)
            child.ready_pipe = -1

    def close_output(self, child: Child) -> None:
        if child.output >= 0:
            self.selector.unregister(child.output)
            os.close(child.output)
            child.output = -1

    def pump(self, child: Child, rounds: int = 4) -> None:
        """Move output to the log; a few pieces at a time, so that a flood from one does not starve the others."""
        for _ in range(rounds):
            if child.output < 0:
                return
            try:
                data = os.read(child.output, 1 << 16)
            except BlockingIOError:
                return
            if not data:
                self.close_output(child)
                child.log.release()
                if child.exited:
                    child.log.close()
                return
            child.log.feed(data)
            self.scan_output(child, data)

    def scan_output(self, child: Child, data: bytes) -> None:
        """Report the ports that a launch says it could not bind. Another launch may hold them."""
        if child.bind_failures < MAX_BIND_FAILURES and (failed := failed_binds(data)):
            child.bind_failures += 1
            self.tell("bind_failed", child, ports=failed)

    def woken(self, wake: int) -> None:
        with contextlib.suppress(BlockingIOError):
            while os.read(wake, 4096):
                pass
        while True:
            try:
                pid, status, usage = os.wait4(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            child = self.pids.pop(pid, None)
            if child is not None:
                self.reaped(child, status, usage)

    def strays(self, child: Child) -> bool:
        """Does anything of the launch seem to live on? Errs on the side of yes; the server looks closely then."""
        if child.output >= 0:
            return True
        try:
            os.killpg(child.pid, 0)
            return True
        except OSError:
            pass
        children = host.adopted_children()
        return children is None or any(pid not in self.pids for pid in children)

    def reaped(self, child: Child, status: int, usage: Any) -> None:
        self.read_report(child)
        self.close_ready(child)
        self.pump(child, rounds=1 << 12)
        code = os.WEXITSTATUS(status) if os.WIFEXITED(status) else None
        number = os.WTERMSIG(status) if os.WIFSIGNALED(status) else None
        if not self.claimed_by(child):
            # Another process had this token before, or it was called off: this one ran no user code.
            child.exited = True
            self.close_output(child)
            child.log.close()
            self.children.pop(child.token, None)
            return self.tell("refused", child)
        child.exit = {
            "pid": child.pid,
            "start": child.start,
            "code": code,
            "signal": number,
            "started_at": child.started_at,
            "ended_at": time.time(),
            "max_rss": usage.ru_maxrss * host.MAX_RSS_UNIT,
            "cpu_seconds": usage.ru_utime + usage.ru_stime,
            "strays": self.strays(child),
            "free": self.free_space.least(child.folder, child.started_at),
            "terminated": child.terminated,
        }
        with contextlib.suppress(OSError):
            write_json(os.path.join(child.folder, "exit.json"), child.exit)
        if number is not None:
            child.log.note(f"killed by signal {number} ({signal_name(number)})")
        elif code == 256 - signal.SIGTERM:  # An app's `fserve` exits with its command's status, here -15.
            child.log.note(f"exited with code {code}, the usual result of a command that SIGTERM has stopped")
        elif code:
            child.log.note(f"exited with code {code}")
        # From here on, the end of the output closes the log.
        child.exited = True
        if child.output < 0:
            child.log.close()
        return self.tell("exit", child)

    @staticmethod
    def claimed_by(child: Child) -> bool:
        try:
            with open(os.path.join(child.folder, "start.json")) as file:
                claim = json.load(file)
            return bool(claim["pid"] == child.pid and claim["start"] == child.start)
        except (OSError, ValueError, KeyError):
            return False


def signal_name(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:
        return "unknown"
