"""The job of `wingbeat doctor`: prints what a task would find on a node."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import tempfile
from pathlib import Path

import msgspec

from wingbeat.machine.system import cgroups, mount_namespace, port_guard
from wingbeat.slurm.node.protocol import OF_THE_INTERPRETER

REQUEST_FILE = "probe.json"
PREFIX = "wingbeat-probe: "


class Request(msgspec.Struct):
    address: str
    ports: list[int]
    python: str
    folders: list[str]


class Report(msgspec.Struct):
    """Each text is a problem, or empty."""

    node: str
    connection: str
    python: str
    folders: str
    namespaces: str
    limits_memory: bool
    gpus: str
    """Those that the job was given."""
    app_ports: str = ""


def report(folder: str) -> int:
    request = msgspec.json.decode(Path(folder, REQUEST_FILE).read_bytes(), type=Request)
    found = Report(
        node=os.environ.get("SLURMD_NODENAME") or socket.gethostname(),
        connection=next(filter(None, (_connection(request.address, port) for port in request.ports)), ""),
        python=_python(request.python),
        folders=", ".join(each for each in request.folders if not os.access(each, os.W_OK)),
        namespaces=mount_namespace.mount_problem(mount_namespace.AT_THE_TOP, tempfile.gettempdir()),
        limits_memory=limits_memory(cgroups.lineage("memory")),
        app_ports=port_guard.why_not(),
        gpus=os.environ.get("CUDA_VISIBLE_DEVICES", ""),
    )
    print(PREFIX + json.dumps(msgspec.to_builtins(found)), flush=True)
    return 0


def limits_memory(lineage: list[Path]) -> bool:
    """Whether the step or its job has a memory limit. Their cgroups exist also where the site sets none."""
    of_job = [path for path in lineage if "/step_" in str(path)]
    of_job += [path.parent for path in of_job[-1:]]
    values = [cgroups.read(path / name) for path in of_job for name in ("memory.max", "memory.limit_in_bytes")]
    physical = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    return any(value.isdecimal() and int(value) < physical for value in values)


def _connection(address: str, port: int) -> str:
    try:
        socket.create_connection((address, port), timeout=10).close()
    except OSError as error:
        return f"{address}:{port}: {error}"
    return ""


def _python(interpreter: str) -> str:
    try:
        env = {name: value for name, value in os.environ.items() if name not in OF_THE_INTERPRETER}
        # As in a task, the site's packages rank last.
        code = f"import sys; sys.path += {[*filter(None, env.pop('PYTHONPATH', '').split(':'))]!r}; import flyte"
        done = subprocess.run([interpreter, "-c", code], env=env, capture_output=True, text=True, errors="replace")
    except OSError as error:
        return str(error)
    return (done.stderr.strip().rpartition("\n")[2] or f"exit code {done.returncode}") if done.returncode else ""
