"""The results table of a task with 100,000 real calls, beside one with 100, and what recording a call costs.

A call has four inputs and two outputs. A round is the median of 20 requests for a page of 50 rows. Calls are recorded
when the server is quiet, so a chain is followed at once by requests that record its calls, and their time is added.
"""

from __future__ import annotations

import statistics
import time
from typing import Any

import httpx

from benchmarks.serving import Server, folder
from benchmarks.table import Row

FEW, CALLS_PER_RUN = 100, 10_000
QUERIES = {"the first page": {}, "a sort by an output": {"sort": "loss"}}


def run(server: Server, name: str, *arguments: str) -> None:
    server.flyte_run(name, "trials", *arguments)
    if (phase := server.wait_end(name, timeout=1800)) != "SUCCEEDED":
        raise RuntimeError(f"run {name} is {phase}")


def page(http: httpx.Client, task: str, **query: Any) -> dict[str, Any]:
    return dict(http.get("results", params={"task": f"pool.{task}", **query}).raise_for_status().json())


def record(http: httpx.Client, task: str) -> float:
    """The milliseconds until the table has all calls."""
    begin = time.perf_counter()
    while page(http, task, limit=1)["unread"]:
        pass
    return (time.perf_counter() - begin) * 1000


def page_time(http: httpx.Client, task: str, query: dict[str, str]) -> float:
    times = []
    for _ in range(20):
        begin = time.perf_counter()
        if len(page(http, task, **query)["rows"]) != 50:
            raise RuntimeError(f"the table of {task} has no full page")
        times.append((time.perf_counter() - begin) * 1000)
    return statistics.median(times)


def recording(server: Server, http: httpx.Client, count: int, rounds: int) -> Row:
    steps, with_recording = [], []
    for number in range(rounds):
        run(server, f"chain-{number}", "chain", "--n", str(count), "--path", str(server.home / "result"))
        steps.append(float((server.home / "result").read_text()))
        with_recording.append(steps[-1] + record(http, "step") / count)
    return Row("a reusable step, and recording it", "ms/step", with_recording, steps, "the step", "<= 1.03")


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    rounds, chain, runs, calls = (1, 20, 1, 200) if quick else (5, 1000, 10, CALLS_PER_RUN)
    with folder() as home, Server(home) as server:
        url = f"http://127.0.0.1:{server.port}/wingbeat/v1/default/development/"
        with httpx.Client(base_url=url, trust_env=False, timeout=60) as http:
            rows = [recording(server, http, chain, rounds)]
            run(server, "few", "sweep", "--which", "few", "--n", str(FEW))
            for number in range(runs):
                run(server, f"many-{number}", "sweep", "--which", "many", "--n", str(calls))
            for task in ("few", "many"):
                record(http, task)
            for what, query in QUERIES.items():
                times = [(page_time(http, "many", query), page_time(http, "few", query)) for _ in range(rounds)]
                many, few = map(list, zip(*times, strict=True))
                rows.append(Row(f"{what}, {runs * calls:,} calls", "ms", many, few, f"{FEW} calls", "<= 3"))
    return rows, []
