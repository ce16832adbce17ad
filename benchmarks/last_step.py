"""The wait after an edit of the last step of a small ML project, beside `flyte run --local` and `dvc repro`.

The project is that of `edits`, with 6,000 tickets. Each edit changes a constant of the module that renders the report,
and the new report is checked. `wingbeat dev` is timed from the save to the printed result, and the others from the
command to its exit. They alternate after an unmeasured round, each in its own copy of the project, and each edit waits
until all processes are idle. `flyte run --local` runs all steps. DVC runs the same functions as stages with exact
dependencies, so only the last. It has no analytics, no update check and no network. `--install` installs it.
"""

from __future__ import annotations

import itertools
import subprocess
import time
from collections.abc import Callable
from functools import partial

from benchmarks import peers
from benchmarks.serving import Server, folder
from benchmarks.table import Row
from benchmarks.terminal import LOCAL, WAITING, WARM_UP, cpu_when_idle, on_terminal, read
from benchmarks.triage import WORKFLOW, Triage

DVC = peers.HOME / "dvc" / "bin" / "dvc"
_DVC_CONFIG = "[core]\nanalytics = false\ncheck_update = false\n"


def timer(project: Triage, wait: Callable[[], str]) -> Callable[[], float]:
    """Edits the project, and times `wait`, which returns what was printed."""
    editions = itertools.count(1)

    def seconds() -> float:
        edition = next(editions)
        cpu_when_idle()
        begin = time.monotonic()
        project.replace("page.py", f"Edition {edition}.", f"Edition {edition + 1}.")
        printed, end = wait(), time.monotonic()
        if f"Edition{edition + 1}." not in "".join(printed.replace("│", "").split()):
            raise RuntimeError(f"edition {edition + 1} of the report was not printed:\n{printed}")
        return end - begin

    return seconds


def output(project: Triage, *command: object) -> str:
    home = str(project.path.parent)
    env = {"PATH": f"{project.programs}:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": home, "LANG": "C.UTF-8"}
    env |= {"DO_NOT_TRACK": "1", "DVC_NO_ANALYTICS": "1", "DVC_SITE_CACHE_DIR": f"{home}/dvc", "COLUMNS": "1000"}
    done = subprocess.run([*peers.ISOLATED, *command], cwd=project.path, env=env, capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"{command} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def measure(*, quick: bool, install: bool) -> tuple[list[Row], list[str]]:
    if not DVC.exists():
        if not install:
            return [], ["NOT RUN: DVC is not installed; do so with: python -m benchmarks --install last_step"]
        peers.make_environment("dvc", "dvc")
    with folder() as home:
        watched, local, staged = (Triage(home / name, 100 if quick else 2000) for name in ("dev", "local", "staged"))
        (staged.path.parent / ".config" / "dvc").mkdir(parents=True)
        (staged.path.parent / ".config" / "dvc" / "config").write_text(_DVC_CONFIG)
        output(staged, DVC, "init")
        output(staged, DVC, "repro")
        with (
            Server(home / "dev", programs=watched.programs) as server,
            on_terminal(server, watched.path, "wingbeat", "dev", *WORKFLOW) as (_, terminal),
        ):
            read(terminal, WAITING)
            timers = {
                "wingbeat dev": timer(watched, partial(read, terminal, WAITING)),
                LOCAL: timer(local, partial(output, local, *LOCAL.split(), *WORKFLOW)),
                "dvc repro": timer(staged, partial(output, staged, DVC, "repro")),
            }
            waits: dict[str, list[float]] = {name: [] for name in timers}
            for number in range(WARM_UP + (1 if quick else 5)):
                for name in reversed(timers) if number % 2 else timers:
                    waits[name].append(timers[name]())
        version = output(staged, DVC, "--version").strip()
    ours = waits["wingbeat dev"][WARM_UP:]
    targets = {LOCAL: "ratio <= 0.25", "dvc repro": "ratio <= 0.5"}
    rows = [Row("`wingbeat dev`", "s", ours, waits[peer][WARM_UP:], peer, target) for peer, target in targets.items()]
    return rows, [f"DVC {version}"]
