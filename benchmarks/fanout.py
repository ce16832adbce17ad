"""A fan-out of trivial SDK tasks, each in a process of its own."""

from __future__ import annotations

import itertools
import json
from typing import Any

from benchmarks.serving import Server

NAMES = itertools.count()


def fan_out(server: Server, count: int) -> dict[str, Any]:
    """Seconds for `count` children of one parent, and CPU seconds of server, bulk data process and zygote."""
    name = f"wide{next(NAMES)}"
    path = server.home / f"{name}.json"
    zygote = server.wait_zygote()
    others = [pid for pid in server.processes() if pid not in (server.pid, zygote)]
    pids = ",".join(str(pid) for pid in [server.pid, zygote, *others])
    server.flyte_run(name, "fan", "wide", "--n", str(count), "--path", str(path), "--pids", pids)
    phase = server.wait_end(name, sign=path)
    if phase != "SUCCEEDED":
        raise RuntimeError(f"the fan-out ended as {phase}; see {server.home / 'server.log'}")
    return dict(json.loads(path.read_text()))
