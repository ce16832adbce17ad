"""The zygote's main loop and its requests."""

from __future__ import annotations

import base64
import contextlib
import gc
import json
import os
import platform
import resource
import selectors
import signal
import socket
import subprocess
import sys
import time
from typing import Any

from ..system import host, redirect
from .caches import cache_entry_points, cache_parsers, cache_protocol_members
from .child import SCRIPT, SDK_PROGRAMS, Environment, needs_fresh_interpreter, reopen_stderr, run_child, start_time
from .masking import Masker
from .monitor import Child, ChildMonitor
from .output import Log, SharedLog
from .replay import Preloaded
from .sdk import Sdk, Unforkable, adapt, load
from .shutdown import Shutdown
from .stamps import site_folders, stamps_of

PROTOCOL = 1
LONGEST_START = 15.0
"""Seconds after which a start-up counts as over, whatever it does."""


class Zygote(ChildMonitor):
    def __init__(self, configuration: dict[str, Any]) -> None:
        reopen_stderr()
        self.sdk: Sdk | None = None
        self.why = configuration.get("why", "")
        self.adapter: Any = load("_wingbeat_adapter", configuration["adapter"]) if configuration["adapter"] else None
        if configuration["mode"] == "fork":
            try:
                self.sdk = Sdk(configuration["preload"])
                adapt(configuration["adapter"])
            except Unforkable as error:
                # A failed preload may leave threads behind. A fresh start of this file has none.
                again = dict(configuration, mode="spawn", why=str(error))
                os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:-1], json.dumps(again)])
        self.python_version, self.sdk_version = (
            (platform.python_version(), getattr(sys.modules["flyte"], "__version__", ""))
            if self.sdk is not None
            else versions(configuration["interpreter"])
        )
        self.shutdown = Shutdown()
        self.preloaded: Preloaded | None = None
        self.stamps = stamps_of(site_folders())
        self.no_redirects: str | None = None if host.LINUX else "port redirection needs Linux"
        self.environment = Environment()
        self.pid = os.getpid()
        super().__init__(configuration)
        self.alone_since = time.monotonic() + 30  # for the server that started us to come
        self.retired = False
        self.ending_at = 0.0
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
            for key, events in self.selector.select(self.patience()):
                key.data(events)
            self.tick()
        if self.socket_is_ours():
            os.unlink(self.configuration["socket"])
        listener.close()

    def patience(self) -> float:
        if any(child.watch_threads and not child.ready for child in self.pids.values()):
            return 0.05
        if any(child.log.unfinished() for child in self.children.values()):
            return 0.25
        return 0.25 if self.ending_at else 5.0

    def tick(self) -> None:
        now = time.monotonic()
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
        if not self.ending_at:
            self.ending_at = time.monotonic() + 5.0
            self.signal_all(signal.SIGTERM)

    def hello(self) -> dict[str, Any]:
        return {
            "protocol": PROTOCOL,
            "pid": os.getpid(),
            "start": start_time(os.getpid()),
            "mode": "fork" if self.sdk is not None else "spawn",
            "why": self.why,
            "sdk": self.sdk_version,
            "python": self.python_version,
            "lean": self.sdk is not None and self.sdk.lean,
            "stamps": self.stamps,
            "marker": self.configuration["marker"],
            "interpreter": self.configuration["interpreter"],
            "preload": self.configuration["preload"],
        }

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

    def do_forget(self, request: dict[str, Any]) -> dict[str, Any]:
        for token in request["tokens"]:
            child = self.children.get(token)
            if child is not None and child.exited:
                self.close_output(child)
                child.log.close()
                del self.children[token]
        return {}

    def do_redirects(self, _: dict[str, Any]) -> dict[str, Any]:
        """Can a launch listen elsewhere than it believes?"""
        if self.no_redirects is None:
            self.no_redirects = redirect.why_not()
        return {"why_not": self.no_redirects}

    def do_preload(self, request: dict[str, Any]) -> dict[str, Any]:
        """Become a warm zygote. Only before the first launch."""
        if self.sdk is None:
            raise Unforkable(self.why)
        self.preloaded = Preloaded(request["steps"])
        cache_entry_points()
        cache_protocol_members()
        cache_parsers(self.sdk.main)
        self.shutdown = Shutdown()
        gc.collect()
        gc.freeze()
        # In a child, evicting an entry of the type cache would copy the page that holds its name.
        (getattr(sys, "_clear_internal_caches", None) or sys._clear_type_cache)()
        host.collapse_heap()
        return self.preloaded.describe()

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
        argv = list(request["argv"])
        program = os.path.basename(argv[0])
        log, limit = request["log_path"], request["log_limit"]
        masker = masker_of(request)
        child = Child(request, SharedLog(log, limit, token, masker) if program == SCRIPT else Log(log, limit, masker))
        is_sdk = program in SDK_PROGRAMS
        fresh = is_sdk and (self.sdk is None or needs_fresh_interpreter(request["env"]))
        if is_sdk and not fresh:
            try:
                Sdk.threads()
            except Unforkable as error:
                fresh = True
                child.log.note(f"started with a fresh interpreter, because in the preloaded one {error}")
        elif fresh and self.sdk is not None:
            child.log.note(f"started with a fresh interpreter, because the environment sets {fresh}")
        output_read, output_write = os.pipe()
        ready_read, ready_write = os.pipe()
        ports = {int(declared): given for declared, given in request.get("ports", {}).items()}
        redirect_ours, redirect_theirs = socket.socketpair() if ports and host.LINUX else (None, None)
        sys.stdout.flush()
        sys.stderr.flush()
        # A signal to the newborn must not run the zygote's handlers in it: it is held until it has its own.
        held = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        try:
            pid = os.fork()
        except OSError:
            for end in (output_read, output_write, ready_read, ready_write):
                os.close(end)
            if redirect_ours is not None and redirect_theirs is not None:
                redirect_ours.close()
                redirect_theirs.close()
            child.log.close()
            raise
        finally:
            if os.getpid() == self.pid:
                signal.pthread_sigmask(signal.SIG_SETMASK, held)
        if pid == 0:
            run_child(self, request, argv, is_sdk, bool(fresh), output_write, ready_write, redirect_theirs)
        os.close(output_write)
        os.close(ready_write)
        child.pid, child.start = pid, start_time(pid)
        child.output, child.ready_pipe = output_read, ready_read
        if redirect_ours is not None and redirect_theirs is not None:
            redirect_theirs.close()
            self.selector.register(
                redirect_ours, selectors.EVENT_READ, lambda _: self.redirects(child, redirect_ours, ports)
            )
        child.watch_threads = program == "a0" and (bool(fresh) or not (self.sdk and self.sdk.reports_ready))
        self.children[token] = self.pids[pid] = child
        child.log.note((f"attempt {request['attempt']} " if request["attempt"] else "") + f"started, pid {pid}")
        os.set_blocking(output_read, False)
        os.set_blocking(ready_read, False)
        self.selector.register(output_read, selectors.EVENT_READ, lambda _: self.pump(child))
        self.selector.register(ready_read, selectors.EVENT_READ, lambda _: self.ready_closed(child))
        return {"state": "started", "pid": pid, "start": child.start}


def versions(interpreter: str) -> tuple[str, str]:
    """The versions of Python and of the SDK (empty if it is missing) in an environment."""
    if interpreter == sys.executable:
        from importlib.metadata import version

        with contextlib.suppress(Exception):
            return platform.python_version(), version("flyte")
        return platform.python_version(), ""
    code = "import importlib.metadata as m, platform; print(platform.python_version()); print(m.version('flyte'))"
    output = subprocess.run([interpreter, "-c", code], capture_output=True, text=True, timeout=60).stdout
    python, _, sdk = output.strip().partition("\n")
    return python, sdk


def masker_of(request: dict[str, Any]) -> Masker:
    values = [os.fsencode(request["env"].get(name, "")) for name in request.get("masked", ())]
    return Masker([*values, *map(base64.b64decode, request.get("secret_files", {}).values())])


if __name__ == "wingbeat.machine.forkserver.supervisor":  # The zygote imports it under another name, without Wingbeat.
    from wingbeat._aliases import forward_attributes

    forward_attributes(__name__)
