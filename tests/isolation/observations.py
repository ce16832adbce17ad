"""Runs conformance/programs/observing.py. The cluster's conformance tests compare the result with that in pods."""

import contextlib
import fcntl
import json
import socket
import tempfile
import threading

from tests.support.waiting import until

SAME = {
    "another task's file in HOME": False,
    "another task's file in the working directory": False,
    "another task's file in /tmp": False,
    "another task's file in /dev/shm": False,
    "its own server on a fixed port": True,
    "its own server by its host name": True,
    "another task's process": False,
    "another task's host name": False,
    "a file of the host": False,
    "a service on the host's loopback": False,
    "a daemon ends with its task": True,
    "a subprocess outlives SIGTERM": True,
}
DIFFERENT = {
    "another task's address": (False, True),
    "process 1": (False, True),
    "writable system": (False, True),
    "writable environment": (False, True),
    "root": (False, True),
    "64 MiB": (False, True),
}
"""In a sandbox, and in a pod. docs/reference/isolation.md lists each."""


def greet(listener):
    with contextlib.suppress(OSError):
        while True:
            with listener.accept()[0] as client:
                client.sendall(b"host")


def is_locked(path):
    with open(path) as file, contextlib.suppress(BlockingIOError):
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return False
    return True


def observe(server, folder):
    """`folder` must be one that tasks can write to."""
    folder.mkdir()
    with tempfile.NamedTemporaryFile(dir="/var/tmp") as file, socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=greet, args=(listener,), daemon=True).start()
        host = ("--host_file", file.name, "--host_port", str(listener.getsockname()[1]))
        run = server.go("observing", "main", "--folder", str(folder), *host)
    assert run["phase"] == "SUCCEEDED", run["root"]
    left, right = map(json.loads, run["outputs"][0])
    assert left == right
    ended = not any(is_locked(folder / f"{name}.lock") for name in ("left", "right"))
    run = server.start("observing", "terminated", "--folder", str(folder))
    until((folder / "running").exists, 120, server.log_tail)
    server.flyte("abort", "run", run)
    worker = until(lambda: (folder / "worker").exists() and (folder / "worker").read_text(), 60, server.log_tail)
    return {**left, "a daemon ends with its task": ended, "a subprocess outlives SIGTERM": worker == "None"}
