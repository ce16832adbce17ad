"""Sequential steps and small runs, beside Temporal, DBOS, Prefect and the last release.

The peers run as in `peers.py`. The method is in README.md.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import threading
import time
import uuid
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from flyteidl2.common.identifier_pb2 import ActionIdentifier
from flyteidl2.common.phase_pb2 import ACTION_PHASE_SUCCEEDED
from flyteidl2.task.task_definition_pb2 import TaskIdentifier
from flyteidl2.workflow.run_service_pb2 import CreateRunRequest, WatchActionDetailsRequest, WatchActionDetailsResponse
from tests.compatibility.releases import LAST_RELEASE

from benchmarks import workloads
from benchmarks.peers import HOME, Peer, make_environment, play
from benchmarks.processes import cpu_seconds
from benchmarks.released import wheel_installation
from benchmarks.serving import PROGRAMS, Server, folder, run_identifier
from benchmarks.table import Row

TEMPORAL_SERVER = HOME / "temporal-server"
CLIENTS = 4
"""Runs in progress at a time, here and in the peers' programs."""
PARENTS = {"isolated": "chain.isolated_run", "reusable": "links.reusable_run"}
_connection = threading.Lock()


def install_peers(*names: str) -> None:
    for name in names:
        if not (HOME / name).exists():
            make_environment(name, *(["temporalio"] if name == "temporal" else []))
    if not TEMPORAL_SERVER.exists() and shutil.which("micromamba"):
        command = ["micromamba", "create", "-qy", "-p", str(TEMPORAL_SERVER), "-c", "conda-forge", "temporalio-cli"]
        subprocess.run(command, check=True)


def is_installed(name: str) -> bool:
    return (HOME / name).exists() and (name != "temporal" or TEMPORAL_SERVER.exists())


def run(server: Server, task: str, **inputs: int | str) -> None:
    """Run a deployed task, and watch it until it ends."""
    finish(server, create(server, task, **inputs))


def create(server: Server, task: str, **inputs: int | str) -> Any:
    """Returns the id of the new run's root action."""
    request = create_request(task, **inputs)
    with _connection:
        server.call("flyteidl2.workflow.RunService/CreateRun", request.SerializeToString())
    return ActionIdentifier(run=request.run_id, name="a0")


def create_request(task: str, **inputs: int | str) -> Any:
    task_id = TaskIdentifier(org="local", project="default", domain="development", name=task, version="v1")
    request = CreateRunRequest(run_id=run_identifier(f"r{uuid.uuid4().hex[:12]}"), task_id=task_id)
    request.inputs.SetInParent()
    for name, value in inputs.items():
        primitive = request.inputs.literals.add(name=name).value.scalar.primitive
        setattr(primitive, "integer" if isinstance(value, int) else "string_value", value)
    return request


def watch(server: Server, id: Any) -> Iterator[Any]:
    request = WatchActionDetailsRequest(action_id=id).SerializeToString()
    for message in server.stream("flyteidl2.workflow.RunService/WatchActionDetails", request):
        yield WatchActionDetailsResponse.FromString(message).details


def finish(server: Server, id: Any) -> None:
    *_, details = watch(server, id)
    if details.status.phase != ACTION_PHASE_SUCCEEDED:
        raise RuntimeError(f"run {id.run.name} did not succeed: {details.error_info.message}")


def deploy(server: Server, program: str) -> None:
    command = [server.flyte, "--config", server.data / "flyte.yaml", "deploy", "--version", "v1", program, "env"]
    subprocess.run(command, env=server.env, cwd=PROGRAMS, check=True, capture_output=True)


def chain(server: Server, kind: str, count: int, path: Path) -> dict[str, Any]:
    before = cpu_seconds(server.pid)
    run(server, "chain.chain", kind=kind, n=count, path=str(path))
    result = json.loads(path.read_text())
    if result["value"] != count:
        raise RuntimeError(f"a chain of {count} steps counted {result['value']}")
    return {**result, "cpu": cpu_seconds(server.pid) - before}


def runs_per_hour(server: Server, task: str, count: int) -> float:
    run(server, task)
    begin = time.monotonic()
    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(lambda _: run(server, task), range(count)))
    return 3600 * count / (time.monotonic() - begin)


def measure(*, quick: bool, install: bool) -> tuple[list[Row], list[str]]:
    if install:
        install_peers("temporal", "dbos", "prefect")
    rounds, long, short, runs = (1, 40, 8, 8) if quick else (5, 200, 40, 20)
    lengths = {"reusable": long, "isolated": short, "trace": long, "fan-out": 4 * long}
    temporal = Peer("temporal", "chain", "Temporal, tuned")
    untuned = Peer("temporal", "untuned", "Temporal, default settings")
    dbos = Peer("dbos", "chain", "DBOS")
    workflows = Peer("temporal", "runs", "Temporal, tuned")
    flows = Peer("prefect", "runs", "Prefect, flows in one process", program="peer_prefect_runs.py")
    peers = [(temporal, long), (untuned, short // 2), (dbos, long), (workflows, runs), (flows, runs)]
    for peer, _ in peers:
        if not is_installed(peer.name):
            peer.problem = "it is not installed; with micromamba on PATH, run: python -m benchmarks --install steps"

    ours: dict[tuple[str, str], list[float]] = defaultdict(list)
    programs = wheel_installation(LAST_RELEASE)
    with folder() as home, folder() as other, Server(home) as server, Server(other, programs=programs) as released:
        workload, path = workloads.write(home, *workloads.WORKLOADS["empty"]), home / "result.json"
        deploy(server, "chain.py")
        deploy(released, "chain.py")
        for number in range(rounds):
            for kind, count in lengths.items():
                result = chain(server, kind, count, path)
                ours[kind, "time"].append(result["seconds"] / count * 1000)
                ours[kind, "cpu"].append(result["cpu"] / count * 1000)
                if kind in ("reusable", "fan-out"):
                    ours[kind, "released"].append(chain(released, kind, count, path)["seconds"] / count * 1000)
            for kind, task in PARENTS.items():
                ours[kind, "runs"].append(runs_per_hour(server, task, runs))
            for peer, count in peers:
                if not peer.problem and (peer is not flows or number == rounds // 2):  # Prefect is slow to start.
                    play(peer, count, home, workload)

    rows = []
    # The limit for isolated steps only guards against a slowdown: the peers start no process.
    for kind, what, baselines, target in (
        ("reusable", f"chain of {long}, reusable", (temporal, untuned), "<= 0.5"),
        ("fan-out", f"fan-out of {lengths['fan-out']}, reusable", (), ""),
        ("isolated", f"chain of {short}, isolated", (temporal, untuned), "<= 4.5"),
        ("trace", f"{long} traces", (dbos,), "<= 1.8"),
    ):
        times = ours[kind, "time"]
        rows += [Row(what, "ms/step", times, [1000 / r for r in peer.rates], peer.text, target) for peer in baselines]
        if before := ours[kind, "released"]:
            rows.append(Row(what, "ms/step", times, before, f"Wingbeat {LAST_RELEASE}", "<= 0.6"))
        rows.append(Row("  CPU, server process", "ms/step", ours[kind, "cpu"]))
    rows += [
        Row(f"runs of one step, {kind}", "runs/h", ours[kind, "runs"], [3600 * r for r in peer.rates], peer.text)
        for kind in PARENTS
        for peer in (workflows, flows)
    ]
    versions = sorted({f"{peer.name} {peer.version}" for peer, _ in peers if peer.version})
    notes = [f"versions: {', '.join(versions)}"] if versions else []
    return rows, notes + [f"NOT RUN: {peer.text} ({peer.kind}): {peer.problem}" for peer, _ in peers if peer.problem]
