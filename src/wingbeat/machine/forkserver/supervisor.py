"""The zygote's main loop and its requests."""

from __future__ import annotations

import base64
import contextlib
import gc
import json
import os
import resource
import selectors
import signal
import socket
import sys
import time
from collections.abc import Callable
from typing import Any

from ..observation import launch as observation
from ..system import host, port_guard, redirect
from .child import SCRIPT, close_descriptors, exit_after, reset_signals, run_child, start_time
from .masking import Masker
from .monitor import Child, ChildMonitor
from .output import Log, SharedLog
from .runtime import Runtime

PROTOCOL = 1
LONGEST_START = 15.0
"""Seconds after which a start-up counts as over, whatever it does."""
ChildMain = Callable[[int, int], None]
"""Runs in the fork, with its output and ready pipes, and never returns."""


class Supervisor(ChildMonitor):
    """A subclass describes its environment, and prepares what each fork does."""

    def __init__(self, configuration: dict[str, Any]) -> None:
        self.pid = os.getpid()
        super().__init__(configuration)
        self.alone_since = time.monotonic() + 30  # for the server that started us to come
        self.retired = False
        self.ending_at = 0.0
        self.signalled = False
        # A few for each child; the children get the limit that we were given.
        self.files = resource.getrlimit(resource.RLIMIT_NOFILE)
        with contextlib.suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (self.files[1], self.files[1]))

    def run(self) -> None:
        host.become_subreaper()
        wake_read, wake_write = os.pipe()
        os.set_blocking(wake_read, False)
        os.set_blocking(wake_write, False)
        signal.set_wakeup_fd(wake_write, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.signal(signal.SIGTERM, lambda *_: self.end())
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
        self.selector.register(wake_read, selectors.EVENT_READ, lambda _: self.woken(wake_read))
        listener = self.listen(self.configuration["socket"])
        gc.collect()
        gc.freeze()
        host.set_process_name("wingbeat-zygote")
        # Say that we are up, then let go of the pipe to the server, which may be gone long before us.
        with contextlib.suppress(OSError):
            os.write(1, json.dumps(self.hello()).encode() + b"\n")
        null = os.open(os.devnull, os.O_RDWR)
        os.dup2(null, 0)
        os.dup2(null, 1)
        os.close(null)
        while not self.finished():
            for key, events in self.selector.select(self.select_timeout()):
                key.data(events)
            self.tick()
        if self.socket_is_ours():
            os.unlink(self.configuration["socket"])
        listener.close()

    def select_timeout(self) -> float:
        if any(child.watch_threads and not child.ready for child in self.pids.values()):
            return 0.05
        if any(child.log.unfinished() for child in self.children.values()):
            return 0.25
        return 0.25 if self.ending_at else 5.0

    def tick(self) -> None:
        now = time.monotonic()
        self.sample_disk()
        for child in list(self.pids.values()):
            if not child.ready and time.time() - child.started_at > LONGEST_START:
                self.is_ready(child)
            # A fresh `a0` is up when, beside the main thread and the SDK's loop, its controller's thread runs.
            if child.watch_threads and not child.ready and host.thread_count(child.pid) > 2:
                self.is_ready(child)
        for child in self.children.values():
            child.log.flush(now)
        if self.clients:
            self.alone_since = now
        elif self.pids and not self.ending_at and self.is_alone():
            for child in self.pids.values():
                child.log.note("terminated because no server reconnected")
            self.end()
        if self.ending_at and not self.signalled:
            self.signalled = True
            self.signal_all(signal.SIGTERM)
        if self.ending_at and now > self.ending_at:
            self.signal_all(signal.SIGKILL)
        if not self.socket_is_ours():
            self.retired = True

    def finished(self) -> bool:
        if self.busy():
            return False
        return bool(self.ending_at) or self.retired or (not self.clients and self.is_alone())

    def is_alone(self) -> bool:
        """No server for so long that none may ever come: what is left ends by itself, so that nothing runs for ever."""
        return time.monotonic() - self.alone_since > float(self.configuration["orphan_seconds"])

    def end(self) -> None:
        """It may run in a signal handler, so the next `tick` terminates the children."""
        self.ending_at = self.ending_at or time.monotonic() + 5.0

    def hello(self) -> dict[str, Any]:
        return {
            "protocol": PROTOCOL,
            "pid": os.getpid(),
            "start": start_time(os.getpid()),
            **self.describe(),
            "marker": self.configuration["marker"],
            "interpreter": self.configuration["interpreter"],
            "preload": self.configuration["preload"],
            "scope": self.configuration.get("scope"),
        }

    def describe(self) -> dict[str, Any]:
        raise NotImplementedError

    def prepare(self, child: Child, request: dict[str, Any]) -> tuple[ChildMain, Callable[[], None]]:
        """What the fork runs, and what this process does once it has forked."""
        raise NotImplementedError

    def open_log(self, request: dict[str, Any], plain: type[Log] = Log, shared: type[SharedLog] = SharedLog) -> Log:
        path, limit, masker = request["log_path"], request["log_limit"], masker_of(request)
        if request["argv"][0] == SCRIPT or request.get("log_folder", "/") != "/":  # or a worker in a container
            return shared(path, limit, request["token"], masker, request.get("log_folder", "/"))
        return plain(path, limit, masker)

    def do_hello(self, _: dict[str, Any]) -> dict[str, Any]:
        return self.hello()

    def do_list(self, _: dict[str, Any]) -> dict[str, Any]:
        return {
            "children": [
                {"token": c.token, "pid": c.pid, "start": c.start, "ready": c.ready, "exit": c.exit}
                for c in self.children.values()
            ]
        }

    def do_note(self, request: dict[str, Any]) -> dict[str, Any]:
        """Write a line of ours into the log of a launch."""
        child = self.children.get(request["token"])
        if child is None or child.log.broken:
            return {"written": False}
        child.log.note(request["text"])
        return {"written": True}

    def do_mask(self, request: dict[str, Any]) -> dict[str, Any]:
        """Mask more values in the log of a launch."""
        child = self.children.get(request["token"])
        if child is not None:
            child.log.masker.add(map(base64.b64decode, request["masks"]))
        return {"known": child is not None}

    def do_forget(self, request: dict[str, Any]) -> dict[str, Any]:
        for token in request["tokens"]:
            child = self.children.get(token)
            if child is not None and child.exited:
                self.close_output(child)
                child.log.close()
                del self.children[token]
        return {}

    def do_retire(self, _: dict[str, Any]) -> dict[str, Any]:
        """End as soon as no child is left."""
        self.retired = True
        return {}

    def do_shutdown(self, _: dict[str, Any]) -> dict[str, Any]:
        self.end()
        return {}

    def do_launch(self, request: dict[str, Any]) -> dict[str, Any]:
        self.confines |= bool(request.get("hide"))
        token = request["token"]
        known = self.children.get(token)
        if known is not None:
            return {"state": "known", "pid": known.pid, "start": known.start, "ready": known.ready, "exit": known.exit}
        if os.path.exists(os.path.join(request["folder"], "start.json")):
            return {"state": "claimed"}
        child = Child(request, self.open_log(request))
        main, started = self.prepare(child, request)
        output_read, output_write = os.pipe()
        ready_read, ready_write = os.pipe()
        sys.stdout.flush()
        sys.stderr.flush()
        # A signal to the newborn must not run the zygote's handlers in it: it is held until it has its own.
        held = host.block_signals(host.ALL_SIGNALS)
        try:
            pid = os.fork()
        except OSError:
            for end in (output_read, output_write, ready_read, ready_write):
                os.close(end)
            child.log.close()
            raise
        finally:
            if os.getpid() == self.pid:
                host.block_signals(held)
        if pid == 0:
            main(output_write, ready_write)
        os.close(output_write)
        os.close(ready_write)
        child.pid, child.start = pid, start_time(pid)
        child.output, child.ready_pipe = output_read, ready_read
        started()
        self.children[token] = self.pids[pid] = child
        child.log.note((f"attempt {request['attempt']} " if request["attempt"] else "") + f"started, pid {pid}")
        os.set_blocking(output_read, False)
        os.set_blocking(ready_read, False)
        self.selector.register(output_read, selectors.EVENT_READ, lambda _: self.pump(child))
        self.selector.register(ready_read, selectors.EVENT_READ, lambda _: self.ready_closed(child))
        return {"state": "started", "pid": pid, "start": child.start}


class Zygote(Runtime, Supervisor):
    """Forks launches from itself, on the host."""

    def __init__(self, configuration: dict[str, Any]) -> None:
        Runtime.__init__(self, configuration)
        Supervisor.__init__(self, configuration)
        self.no_redirects: str | None = None if host.LINUX else "port redirection needs Linux"

    def do_redirects(self, _: dict[str, Any]) -> dict[str, Any]:
        """Can a launch listen elsewhere than it believes?"""
        if self.no_redirects is None:
            self.no_redirects = redirect.why_not()
        return {"why_not": self.no_redirects}

    def do_private_ports(self, _: dict[str, Any]) -> dict[str, Any]:
        """Can a launch's ports be closed to other users?"""
        return {"why_not": port_guard.why_not()}

    def prepare(self, child: Child, request: dict[str, Any]) -> tuple[ChildMain, Callable[[], None]]:
        start = self.plan(request["argv"], request["env"], self.fork_problem())
        if start.note:
            child.log.note(start.note)
        child.watch_threads = start.watch_threads
        ports = {int(declared): given for declared, given in request.get("ports", {}).items()}
        child.guarded = request["guarded"] = bool(ports and request.get("private_ports") and not port_guard.why_not())
        ours, theirs = socket.socketpair() if ports and host.LINUX else (None, self.guard_ports(child, request))
        observer = to_child = None
        if request.get("observe") and theirs is None and observation.is_supported():
            observer, (to_child, theirs) = observation.Observer(request), socket.socketpair()
        request["observed"] = observer is not None

        def main(output: int, ready: int) -> None:
            run_child(self, request, request["argv"], start.is_sdk, not start.forked, output, ready, theirs)

        def started() -> None:
            if theirs is not None:
                theirs.close()
            if ours is not None:
                self.selector.register(ours, selectors.EVENT_READ, lambda _: self.redirects(child, ours, ports))
            if observer is not None and to_child is not None:
                start_observer(observer, child.pid, to_child)

        return main, started


def start_observer(observer: observation.Observer, pid: int, to_child: socket.socket) -> None:
    """If there is no process for it, the launch goes on unobserved."""

    def observe() -> int:
        reset_signals()
        os.setsid()
        close_descriptors({to_child.fileno()})
        host.set_process_name("wingbeat-observer")
        return observer.run(pid, to_child)

    with to_child, contextlib.suppress(OSError):
        if os.fork() == 0:
            exit_after(observe)


def masker_of(request: dict[str, Any]) -> Masker:
    values = [os.fsencode(request["env"].get(name, "")) for name in request.get("masked", ())]
    encoded = [*request.get("secret_files", {}).values(), *request.get("masks", ())]
    return Masker([*values, *map(base64.b64decode, encoded)])
