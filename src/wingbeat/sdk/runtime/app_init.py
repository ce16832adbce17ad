"""The first process of an app's container on Knative: `python3 -ISc BUNDLE SETTINGS fserve ...`.

It does there what the server does for a replica on one machine, which Kubernetes cannot: its HTTP probes accept only
some status codes, and it signals only the first process. Without a command, it is the sidecar that copies the image's
files into the volumes that cover them.
"""

# Importing pathlib would delay every cold start.
# ruff: noqa: PTH101, PTH103, PTH110, PTH113, PTH114, PTH115, PTH116, PTH118, PTH211
from __future__ import annotations

import binascii
import contextlib
import json
import os
import signal
import socket
import sys
import threading
import time
from typing import Any

from .freezes import ESTABLISHED, FROZEN_SECONDS, LISTENING, FreezeDetector, children, tcp_sockets
from .readiness import bytes_needed, problem, requests, retry_delay

HOLD_SECONDS = 1.5
"""A probe waits this long for the app to become ready, so that a cold start does not wait for the next probe."""
_FORWARDED = (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)


def say(text: str) -> None:
    os.write(2, f"wingbeat: {text}\n".encode())


def proxy_is_draining(serving: list[int], other: list[int]) -> bool:
    """Whether Knative's queue-proxy, which has these ports, is shutting down and still has requests.

    Connections to the app cannot tell, because the proxy keeps idle ones. But as the preStop hook returns, it closes
    its listeners, in any order, with their idle connections, and exits after its last request. If it has closed none,
    the hook was cut short, as at a stop, or only the app's container is being restarted. Then nothing is waited for."""
    sockets = tcp_sockets(os.getpid())
    listening = {port for port, state, _ in sockets if state == LISTENING}
    if listening.intersection(serving) and listening.issuperset(other):
        return False
    return any(state == ESTABLISHED and port in serving for port, state, _ in sockets)


class Init:
    """Runs the app's command. Its readiness port responds with 200 only while the app has responded and is not frozen.

    The settings are written by `wingbeat.apps.knative.launch`."""

    def __init__(self, settings: dict[str, Any], command: list[str]) -> None:
        self._settings, self._port = settings, int(os.environ["PORT"])
        self._ready = threading.Event()
        self._shutting_down = False
        self._terminated: set[int] = set()
        self._main = os.posix_spawnp(command[0], command, os.environ, setsigdef=(signal.SIGPIPE, signal.SIGXFSZ))

    def run(self) -> int:
        signal.signal(signal.SIGTERM, lambda *_: self._shut_down())
        signal.signal(signal.SIGALRM, lambda *_: self._kill(self._settings["out_of_time"]))
        for number in _FORWARDED:
            signal.signal(number, lambda number, _: _send(self._main, number))
        for work in (self._report, self._watch) if self._settings["readiness_port"] else ():
            threading.Thread(target=work, daemon=True).start()
        code = 0
        with contextlib.suppress(ChildProcessError):
            while True:
                pid, status = os.wait()
                if pid == self._main:
                    code = 128 + os.WTERMSIG(status) if os.WIFSIGNALED(status) else os.WEXITSTATUS(status)
                    if not self._terminated:
                        break
                if self._terminated:
                    self._terminate()
        return code

    def _shut_down(self) -> None:
        if not self._shutting_down:
            self._shutting_down = True
            self._await_requests()
            self._terminate()

    def _await_requests(self) -> None:
        """Knative's preStop hook returns 30 seconds after the last request began, whether or not that has finished."""
        seconds, ports = self._settings["drain_seconds"], self._settings["proxy_ports"]
        if not proxy_is_draining(**ports):
            return
        say(f"shutting down: waiting up to {seconds:g} s for open requests")
        deadline = time.monotonic() + seconds
        while proxy_is_draining(**ports):
            if time.monotonic() >= deadline:
                say(f"requests are still open after {seconds:g} s; sending SIGTERM")
                return
            time.sleep(0.1)

    def _terminate(self) -> None:
        """`fserve` signals only the shell of its command. That exits at once, and the command becomes our child."""
        if not self._terminated:
            signal.setitimer(signal.ITIMER_REAL, self._settings["exit_seconds"])
        for pid in {self._main, *children(os.getpid())} - self._terminated:
            self._terminated.add(pid)
            _send(pid, signal.SIGTERM)

    def _kill(self, why: str) -> None:
        say(f"terminating: {why}")
        _send(self._main, signal.SIGKILL)
        os._exit(128 + signal.SIGKILL)  # The container's other processes end with its first.

    def _report(self) -> None:
        with socket.create_server(("127.0.0.1", self._settings["readiness_port"])) as listener:
            while True:
                with contextlib.suppress(OSError), listener.accept()[0] as probe:
                    probe.settimeout(HOLD_SECONDS)
                    probe.recv(1 << 16)
                    status = "200 OK" if self._ready.wait(HOLD_SECONDS) else "503 Service Unavailable"
                    probe.sendall(f"HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n".encode())

    def _watch(self) -> None:
        self._await_response()
        self._ready.set()
        detector = FreezeDetector([self._main], [self._port])
        while True:
            time.sleep(1)
            if not detector.frozen():
                continue
            if self._response(2.0) is not None:  # Its other workers serve.
                time.sleep(10)
                continue
            self._ready.clear()
            say("the replica is frozen, and gets no requests")
            deadline = time.monotonic() + FROZEN_SECONDS
            while detector.frozen():
                if time.monotonic() > deadline:
                    self._kill(f"it was frozen for {FROZEN_SECONDS:g} s")
                time.sleep(0.5)
            self._ready.set()

    def _await_response(self) -> None:
        rejections, said = 0, ""
        while True:
            if (response := self._response(30.0)) is None:
                time.sleep(0.02)
                continue
            why_not = problem(response, h2c=self._settings["h2c"], replaces=self._settings["replaces"])
            if not why_not:
                return
            if why_not != said:
                say(f"the replica is not ready: {why_not}")
            rejections, said = rejections + 1, why_not
            time.sleep(retry_delay(rejections))

    def _response(self, seconds: float) -> bytes | None:
        """None if the app does not listen, or takes longer."""
        h2c, response = self._settings["h2c"], b""
        for request in requests(h2c):
            try:
                with socket.socket() as app, contextlib.suppress(ConnectionResetError, BrokenPipeError):
                    app.settimeout(seconds)
                    app.connect(("127.0.0.1", self._port))
                    app.sendall(request)
                    response = app.makefile("rb").read(bytes_needed(h2c))
                    with contextlib.suppress(OSError):  # Servers log a traceback if their client has gone.
                        app.settimeout(0.05)
                        app.shutdown(socket.SHUT_WR)
                        app.recv(1 << 16)
            except OSError:
                return None
            if response:
                break
        return response


def _send(pid: int, number: int) -> None:
    with contextlib.suppress(OSError):
        os.kill(pid, number)


def copy_image_files(folders: dict[str, str], done: str) -> None:
    """Copy each folder, as far as it exists and can be read, so that this user can write everywhere in the copy."""
    import shutil

    for folder, volume in folders.items():
        for parent, directories, files in os.walk(folder):
            copies = os.path.join(volume, os.path.relpath(parent, folder))
            os.makedirs(copies, exist_ok=True)
            for name in (*directories, *files):
                source, copy = os.path.join(parent, name), os.path.join(copies, name)
                if os.path.islink(source):
                    with contextlib.suppress(FileExistsError):
                        os.symlink(os.readlink(source), copy)
                elif os.path.isfile(source) and os.access(source, os.R_OK):
                    shutil.copyfile(source, copy)
                    facts = os.stat(source)
                    os.chmod(copy, facts.st_mode & 0o777 | 0o600)
                    os.utime(copy, ns=(facts.st_atime_ns, facts.st_mtime_ns))
    open(done, "w").close()


def extend_to_children(files: dict[str, str]) -> None:
    """Put these files, which are in base64, on the PYTHONPATH, so that each Python process of the app patches the SDK.
    The root file system may be read-only, but `fserve` itself needs a working folder that is not."""
    for parent in filter(None, (os.environ.get("TMPDIR"), "/tmp", "/dev/shm", ".")):
        folder = os.path.abspath(f"{parent}/.wingbeat-{os.urandom(8).hex()}")  # noqa: PTH100
        with contextlib.suppress(OSError):
            os.mkdir(folder)  # noqa: PTH102
            for name, content in files.items():
                with open(f"{folder}/{name}", "wb") as file:
                    file.write(binascii.a2b_base64(content))
            os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [folder, os.environ.get("PYTHONPATH")]))
            return
    sys.exit("wingbeat: this app cannot write to /tmp or its working folder; mount a volume at one of them")


def main(encoded: str, *command: str) -> int:
    settings = json.loads(binascii.a2b_base64(encoded))
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))  # The first process has no default handlers.
    done = settings["copied"]
    if not command:
        if not os.path.exists(done):
            copy_image_files(settings["folders"], done)
        while True:  # Kubernetes would restart it.
            signal.pause()
    while done and not os.path.exists(done):
        time.sleep(0.01)
    extend_to_children(settings["startup"])
    return Init(settings, list(command)).run()


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
