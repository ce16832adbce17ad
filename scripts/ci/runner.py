"""Runs stages side by side and judges each one."""

from __future__ import annotations

import shutil
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path

from . import reports
from .host import Host
from .table import Skip, Stage

OK, FAILED, NOT_RUN = "ok", "FAILED", "NOT RUN"


@dataclass(frozen=True)
class Result:
    state: str
    seconds: float = 0
    cpu_seconds: float = 0
    tests: int = 0
    skipped: int = 0
    note: str = ""
    failures: tuple[str, ...] = ()


class Runner:
    def __init__(self, host: Host, skips: Sequence[Skip], results: Path) -> None:
        self._host, self._skips, self._results = host, skips, results

    def prepare(self, stage: Stage) -> Result:
        problem = next(filter(None, map(self._host.problem, stage.needs)), "")
        return Result(NOT_RUN, note=problem) if problem else Result(OK)

    def run_all(self, stages: Sequence[Stage], jobs: int) -> dict[Stage, Result]:
        """The longest start first. With one job, output appears at once; otherwise when its stage ends."""
        waiting = sorted(stages, key=lambda stage: -stage.seconds)
        live = jobs == 1 or len(stages) == 1
        running: dict[Future[Result], Stage] = {}
        results = {}
        with ThreadPoolExecutor(jobs) as pool:
            while waiting or running:
                ready = next((stage for stage in waiting if all(map(stage.can_run_beside, running.values()))), None)
                if ready and len(running) < jobs:
                    waiting.remove(ready)
                    print(f"=== {ready.name}: started, log in {self._results / ready.name / 'log'}", flush=True)
                    running[pool.submit(self._run, ready, live)] = ready
                    continue
                for future in wait(running, return_when=FIRST_COMPLETED).done:
                    stage, result = running.pop(future), future.result()
                    results[stage] = result
                    if not live and result.state != NOT_RUN:
                        print(f"=== {stage.name}\n{(self._results / stage.name / 'log').read_text()}", end="")
                    print(f"=== {stage.name}: {result.state} after {result.seconds:.0f} s {result.note}\n", flush=True)
        return {stage: results[stage] for stage in stages}

    def _run(self, stage: Stage, live: bool) -> Result:
        folder = self._results / stage.name
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        if (prepared := self.prepare(stage)).state != OK:
            return prepared
        with (folder / "log").open("w") as log, tempfile.TemporaryDirectory(prefix="wingbeat-ci-") as scratch:

            def write(line: str) -> None:
                print(line, file=log, flush=True)
                if live:
                    print(line, flush=True)

            begin = time.monotonic()
            cpu = folder / "cpu-seconds"
            with self._host.start(stage.run, cpu, STAGE_TMP=scratch, WINGBEAT_JUNIT_FOLDER=str(folder)) as process:
                for line in process.stdout or ():
                    write(line.removesuffix("\n"))
            seconds = time.monotonic() - begin
            cpu_seconds = float(cpu.read_text()) if cpu.exists() else 0
            cases = list(reports.read(folder))
            for file, spent in reports.slowest_files(cases):
                write(f"{spent:7.1f} s  {file}")
            skipped = [case for case in cases if case.skipped is not None]
            unlisted = [case for case in skipped if not self._may_skip(case)]
            for case in unlisted:
                write(f"unlisted skip: {case.id}: {case.skipped}")
        notes = [f"exit code {process.returncode}"] if process.returncode else []
        notes += [f"skips not listed in .ci/stages.toml: {len(unlisted)}"] if unlisted else []
        failures = tuple(f"{case.id}: {case.failure[:200]}" for case in cases if case.failure is not None)
        state = FAILED if notes else OK
        return Result(state, seconds, cpu_seconds, len(cases), len(skipped), "; ".join(notes), failures)

    def _may_skip(self, case: reports.Case) -> bool:
        return any(skip.covers(case.id) and self._host.problem(skip.without) for skip in self._skips)
