"""The protocol between a job's supervisor and the server. Running jobs outlive upgrades, so it must stay compatible.

The supervisor connects with TLS and sends the server's key, then one JSON object per line, first a `Hello`.

    <- launch     request: as for a zygote; only to the supervisor that holds the claim
    <- exit       why: it must not run, or no longer
    <- terminate  why, grace
    <- received   number: messages up to it need not be sent again
    -> log        number, path, limit, data: lines in the format of a log file, as Latin-1
    -> exit       number, exit
    -> no_namespaces  number, problem: it cannot mount the task's file secrets
    -> not_isolated   number, problem: it cannot keep other users from the app's port
    -> serving    number, host, port: of an app's gateway
    -> terminating    number: the job of an app got SIGTERM
    -> listens    the app is about to accept connections
    -> ports      ports: those that the app listens on in the node's own network
    -> frozen     frozen: whether the app's server is stopped; sent every second
    -> usage      cpus, memory
    -> heartbeat  every minute; while it has no connection, it touches the job's output file instead

After a `Hello` with `worker`, the connection carries the protocol of sdk/reusable/server.py instead. After one with
`relay`, it carries HTTP.
"""

from __future__ import annotations

import asyncio
import json
import signal
from typing import Any, NamedTuple

import msgspec

VERSION = 1
SERVER_NAME = "wingbeat-jobs"
SERVER_FILE = "server.json"
OUTPUT, RESULT, WORK = ".out", ".result", ".work"
TMP = "tmp"
FORWARDED_SIGNALS = (signal.SIGUSR1, signal.SIGUSR2, signal.SIGINT, signal.SIGHUP, signal.SIGURG, signal.SIGXCPU)
"""They reach the task, for sbatch's --signal."""
MAX_MESSAGE = 1 << 26
IMPORTS_VARIABLE = "_WINGBEAT_IMPORTS"
"""The folders that the server imports from, and that `python -I` leaves out."""
OF_THE_INTERPRETER = ("PYTHONHOME", "PYTHONPLATLIBDIR", "PYTHONUSERBASE", "PYTHONNOUSERSITE")
"""They move an interpreter's own libraries, so a task does not get the site's values."""


class Server(NamedTuple):
    """The content of `SERVER_FILE`."""

    address: str
    port: int
    key: str
    authority: str
    connect_timeout: float


class AppsRoute(NamedTuple):
    """How jobs reach apps. A launch request has it as `apps`."""

    host: str
    port: int
    certificate: str
    variable: str
    local_url: str
    """Where the URLs in `variable` begin, on the server's node."""


class Hello(msgspec.Struct, kw_only=True):
    protocol: int = VERSION
    name: str
    index: int
    claim: str
    id: str
    host: str
    folder: str
    """Private, and removed when the job ends."""
    elapsed: float = 0.0
    """Seconds since the job started."""
    started: bool = False
    worker: bool = False
    relay: str = ""
    """One of relay.py's `SERVICES`."""
    environ: dict[str, str] = {}
    nodes: list[tuple[str, dict[str, str]]] = []
    """From a coordinator: `folder` and `environ` of each node. Its request has one for each, as `nodes`."""


def send(writer: asyncio.StreamWriter, **message: Any) -> None:
    if not writer.is_closing():
        writer.write(json.dumps(message).encode() + b"\n")
