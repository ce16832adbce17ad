"""The wait for `wingbeat run` when earlier results are reused: a cached pandas pipeline, and the recovery of a map.

The pipeline has three cached tasks, which all hit. Its parent reads each `pd.DataFrame` that it passes on. The baseline
passes `flyte.io.DataFrame`, which is only a reference.

The map has empty reusable tasks, and one more task follows it. Each round runs it, edits that task, and recovers
the run. It then edits the task again and recovers the recovery, as each save under `wingbeat dev` does.
"""

from __future__ import annotations

import shutil
import subprocess
import time
from collections import Counter

from benchmarks.serving import BIN, PROGRAMS, Server, folder
from benchmarks.table import Row


def seconds(server: Server, run: str, *arguments: str, expected: str) -> float:
    command = [BIN / "wingbeat", "run", "--data-dir", server.data, "--name", run, *arguments]
    begin = time.perf_counter()
    done = subprocess.run(command, env=server.env, cwd=server.home / "project", capture_output=True, text=True)
    took = time.perf_counter() - begin
    if done.returncode or expected not in done.stdout:
        raise RuntimeError(f"run {run} did not return {expected}:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return took


def check_reused(server: Server, run: str, expected: int) -> None:
    id = {"org": "local", "project": "default", "domain": "development", "name": run}
    counts, token = Counter[bool](), ""
    while True:
        request = {"runId": id, "request": {"limit": 200, "token": token}}
        page = server.ask("flyteidl2.workflow.RunService/ListActions", request)
        for status in (each["status"] for each in page.get("actions", ())):
            counts[status["phase"].endswith("RECOVERED") or status.get("cacheStatus") == "CACHE_HIT"] += 1
        if not (token := page.get("token", "")):
            break
    if counts[True] != expected:
        raise RuntimeError(f"run {run} reused {counts[True]} results instead of {expected}")


def pipeline(server: Server, megabytes: int, rounds: int) -> Row:
    times: dict[str, list[float]] = {"with_pandas": [], "with_references": []}
    for number in range(rounds + 1):
        for task, values in times.items():
            run, arguments = f"{task.replace('_', '-')}-{number}", ("frames.py", task, "--megabytes", str(megabytes))
            took = seconds(server, run, *arguments, expected=str(megabytes * 12_500))
            if number:  # The first round fills the cache.
                check_reused(server, run, 3)
                values.append(took)
    what = f"cached `pd.DataFrame` pipeline, {megabytes} MB"
    return Row(what, "s", *times.values(), peer="`flyte.io.DataFrame`", target="<= 2")


def recoveries(server: Server, size: int, rounds: int) -> list[Row]:
    program, source = server.home / "project/mapped.py", (PROGRAMS / "mapped.py").read_text()

    def edit_and_run(run: str, *options: str) -> float:
        program.write_text(source.replace("edition 0", run))
        expected = f"{run}: {sum(range(size))}"
        took = seconds(server, run, *options, "mapped.py", "main", "--n", str(size), expected=expected)
        check_reused(server, run, size if options else 0)
        return took

    ran, recovered, recovered_again = [], [], []
    for number in range(rounds):
        ran.append(edit_and_run(f"map-{number}"))
        recovered.append(edit_and_run(f"first-{number}", "--recover", f"map-{number}"))
        recovered_again.append(edit_and_run(f"second-{number}", "--recover", f"first-{number}"))
    return [
        Row(f"recovering a map of {size:,}", "s", recovered, ran, peer="running it", target="<= 1"),
        Row("recovering that recovery", "s", recovered_again, ran, peer="running it", target="<= 1"),
    ]


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    rounds = 1 if quick else 5
    with folder() as home, Server(home) as server:
        (home / "project").mkdir()
        shutil.copy(PROGRAMS / "frames.py", home / "project")
        frames = pipeline(server, 2 if quick else 200, rounds)
        return [frames, *recoveries(server, 20 if quick else 1000, rounds)], []
