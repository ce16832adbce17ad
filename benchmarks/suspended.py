"""Runs that wait for a signal without a process, beside Temporal. The peer runs as in `peers.py`.

The method is in README.md. After each restart, one run is signalled at once. After a rest, ten signals alternate
with ten new runs that skip the condition. A sweep of the garbage collector, once a minute, can fall into the ten
seconds in which CPU is measured.
"""

from __future__ import annotations

import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median
from typing import Any

from flyteidl2.workflow.run_service_pb2 import EventPayload, ListActionsRequest, ListActionsResponse, SignalEventRequest

from benchmarks.peers import Peer, play
from benchmarks.processes import at_rest
from benchmarks.serving import Server, folder
from benchmarks.steps import create, deploy, finish, install_peers, is_installed, run, watch
from benchmarks.table import Row

TASK = "approval.pay"
CLIENTS = 8
"""Runs that start at a time, here and in the peer's program."""
ROOT = Path(__file__).parents[1]


def suspend(server: Server) -> Any:
    """Start a run, and return its root action's id once that is suspended."""
    id = create(server, TASK, amount=1000)
    for details in watch(server, id):
        events = [event.message for attempt in details.attempts for event in attempt.cluster_events]
        if events and events[-1].startswith("suspended: "):
            return id
    raise RuntimeError(f"run {id.run.name} ended without a suspension:\n{server.log_tail()}")


def approval(server: Server, id: Any) -> bytes:
    """The request that signals the run's condition."""
    request = ListActionsRequest(run_id=id.run).SerializeToString()
    actions = ListActionsResponse.FromString(server.call("flyteidl2.workflow.RunService/ListActions", request)).actions
    (condition,) = (action.id for action in actions if action.id.name != id.name)
    signal = SignalEventRequest(action_id=condition, parent_action_name=id.name, payload=EventPayload(bool_value=True))
    return bytes(signal.SerializeToString())


def approve(server: Server, id: Any, request: bytes) -> None:
    server.call("flyteidl2.workflow.RunService/SignalEvent", request)
    finish(server, id)


def rest(server: Server) -> dict[str, float]:
    memory, cpu = at_rest(server.pid)
    return {"memory": memory, "cpu": cpu, "processes": len(server.tasks())}


def one_round(server: Server, waiting: list[Any], samples: int) -> dict[str, float]:
    """Restart the server, and signal 1 + `samples` of the `waiting` runs."""
    first, *others = [(id := waiting.pop(), approval(server, id)) for _ in range(1 + samples)]
    server.stop()
    begin = server.exec()
    found = {"ready": server.wait_ready() - begin}
    approve(server, *first)
    found["seconds"] = time.monotonic() - begin
    found |= rest(server)
    signals, runs = [], []
    for each in others:
        begin = time.monotonic()
        approve(server, *each)
        signalled = time.monotonic()
        run(server, TASK, amount=1)
        signals.append((signalled - begin) * 1000)
        runs.append((time.monotonic() - signalled) * 1000)
    return found | {"signal": median(signals), "new": median(runs)}


def measure(*, quick: bool, install: bool) -> tuple[list[Row], list[str]]:
    count, rounds, samples = (200, 1, 10) if quick else (10_000, 5, 10)
    total = count + rounds * (1 + samples)  # `count` are left after the last round.
    if install:
        install_peers("temporal")
    text, program = "Temporal, tuned", "peer_temporal_signals.py"
    filled = Peer("temporal", "populate", text, program=program, longest=1800)
    temporal = Peer("temporal", "round", text, program=program)
    if not is_installed("temporal"):
        filled.problem = "it is not installed; with micromamba on PATH, run: python -m benchmarks --install suspended"

    ours: dict[str, list[float]] = defaultdict(list)
    with folder() as home, Server(home) as server:
        deploy(server, "approval.py")
        begin = time.monotonic()
        with ThreadPoolExecutor(CLIENTS) as pool:
            waiting = list(pool.map(lambda _: suspend(server), range(total)))
        rate, first = total / (time.monotonic() - begin), rest(server)
        if not filled.problem:
            play(filled, total, home, ROOT)
        for _ in range(rounds):
            for name, value in one_round(server, waiting, samples).items():
                ours[name].append(value)
            if not (filled.problem or temporal.problem):
                play(temporal, samples, home, ROOT)

    def once(what: str, unit: str, name: str, target: str) -> Row:
        return Row(what, unit, [first[name]], [each[name] for each in filled.results], text, target)

    def each_round(what: str, unit: str, name: str, target: str = "") -> Row:
        return Row(what, unit, ours[name], [each[name] for each in temporal.results], text, target)

    rows = [
        Row(f"{count:,} runs, started and suspended", "runs/s", [rate], filled.rates, text),
        Row("while they wait: task processes", "", [first["processes"], *ours["processes"]], target="0"),
        once("while they wait: memory", "MiB", "memory", "< 400 MiB"),
        once("while they wait: CPU", "% of a core", "cpu", "< 2 %"),
        each_round("from a restart to ready", "s", "ready"),
        each_round("from a restart to a signalled run's result", "s", "seconds", "<= 5 s"),
        each_round("after a restart: memory", "MiB", "memory", "< 400 MiB"),
        each_round("after a restart: CPU", "% of a core", "cpu", "< 2 %"),
        Row("signal to result", "ms", ours["signal"], ours["new"], "a new run that does not wait", "<= 2"),
        each_round("signal to result", "ms", "signal"),
        each_round("a new run that does not wait", "ms", "new"),
    ]
    notes = [f"versions: temporal {filled.version}"] if filled.version else []
    notes += [f"NOT RUN: {text} ({peer.kind}): {peer.problem}" for peer in (filled, temporal) if peer.problem]
    return rows, notes
