"""31 everyday edits of a small ML project under `wingbeat dev`: wrong results, needless calls and warnings.

The project is a package in a `src/` layout, with YAML, SQL, an HTML template and CSV files of generated tickets. Its
tasks are `ingest` (pandas), `clean` (DuckDB), `profile`, `embed`, a `trial` for each value of a sweep, `fit` and
`report`. After each edit, the loop's last result is compared with that of the same code as plain Python, without the
SDK. A failure counts as a wrong result, unless the code is invalid.

A call is needed if the edit has changed its code, its inputs or a file that it uses, and no earlier round had them as
they are now. Each edit lists those calls. The root task always runs, and is not counted. A warning is a line with a
warning, a note, or a difference from the plan. Nothing is timed, so one round suffices. `--quick` makes three edits.
"""

from __future__ import annotations

import json
import os
import re
import select
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from typing import Any, NamedTuple

from benchmarks.serving import PROGRAMS, Server, folder
from benchmarks.table import Row
from benchmarks.terminal import WAITING, cpu_when_idle, on_terminal, plain_text, read
from benchmarks.triage import WORKFLOW, Triage

NOTICE_SECONDS = 5
"""After which the loop has missed an edit."""
ROUND_SECONDS = 300
_WARNING = re.compile(r"\b(note|warning)\b|Unlike the plan|Not rerunning", re.IGNORECASE)
_SWEEP = "trial trial trial trial fit report"
_TOP_IMPORT, _RENDER = "import embedding, model, page, tables", "    return page.render("
_LATE_IMPORT = ("import embedding, model, tables", f"    from triage import page\n\n{_RENDER}")
_CALLS = ("    stats = await describe(tickets)\n", "    vectors = await embed(tickets)\n")
_CHECK = "async def check(tickets: pd.DataFrame) -> None:\n    assert tickets.id.is_unique\n\n\n@env.task\n"
_LOGGING = "import logging\n\nlogging.basicConfig(level=logging.WARNING)\nenv = "


class Edit(NamedTuple):
    name: str
    needed: str
    """The names of the calls, with repetitions."""
    make: Callable[[Triage], None]


def saving(name: str, *pairs: str) -> Callable[[Triage], None]:
    return lambda project: project.replace(name, *pairs)


def inserting(line: str, before: str) -> Callable[[Triage], None]:
    return saving("pipeline.py", f"    {before}", f"    {line}\n    {before}")


def check_out_branch(project: Triage) -> None:
    other = project.path.with_name("other")
    project.git("add", ".")
    project.git("commit", "-qm", "Work so far")
    project.git("worktree", "add", "-qb", "experiment", other)
    project.replace(other / "src/triage/model.py", "max_iter=500", "max_iter=500, fit_intercept=False")
    project.git("-C", other, "commit", "-qam", "Try it without an intercept")
    project.git("worktree", "remove", other)
    project.git("checkout", "-q", "experiment")


EDITS = (
    Edit("YAML: the title", "report", saving("config.yaml", "Ticket triage", "Triage")),
    Edit("YAML: one more value", "trial report", saving("config.yaml", "[0.1,", "[0.01, 0.1,")),
    Edit("a constant", _SWEEP, saving("model.py", "0.25", "0.3")),
    Edit("a helper of clean", f"clean profile embed {_SWEEP}", saving("text.py", ".strip()", ".strip().lower()")),
    Edit("SQL: a filter", f"clean profile embed {_SWEEP}", saving("clean.sql", "<> 'spam'", "IN ('open', 'closed')")),
    Edit("SQL: a comment", "clean", saving("clean.sql", "SELECT", "-- Only answered tickets\nSELECT")),
    Edit("CSV: a cell that clean drops", "ingest clean", saving("data/month1.csv", ",spam,", ",spam,Win ")),
    Edit("a new CSV file", f"ingest clean profile embed {_SWEEP}", lambda project: project.export(4)),
    Edit("the HTML template", "report", saving("report.html", "h1>", "h2>")),
    Edit("print in clean", "clean", inserting("print(len(raw))", "return tables.usable")),
    Edit("print in profile", "profile", inserting("print(tickets.dtypes)", 'return {"rows"')),
    Edit(
        "a comment and a docstring", "", saving("text.py", "    return", '    """One line."""\n    # Tabs\n    return')
    ),
    Edit(
        "an unused helper", "", saving("text.py", "def norm", "def words(text):\n    return text.split()\n\n\ndef norm")
    ),
    Edit("profile renamed", "describe", saving("pipeline.py", "profile(", "describe(")),
    Edit("two calls swapped", "", saving("pipeline.py", "".join(_CALLS), "".join(reversed(_CALLS)))),
    Edit("print in main", "", inserting("print(config)", "tickets = await")),
    Edit(
        "a new task with one assert",
        "check",
        saving(
            "pipeline.py",
            "async def embed",
            f"{_CHECK}async def embed",
            _CALLS[1],
            f"    await check(tickets)\n{_CALLS[1]}",
        ),
    ),
    Edit("a syntax error", "", saving("model.py", "def split(path):", "def split(path)")),
    Edit("its fix", "", saving("model.py", "def split(path)", "def split(path):")),
    Edit("breakpoint() in fit", "fit", inserting("breakpoint()", "loss = model.train")),
    Edit("its removal", "", saving("pipeline.py", "    breakpoint()\n", "")),
    Edit("a package installed", "", lambda project: project.install("humanize")),
    Edit(
        "its use",
        "report",
        saving(
            "page.py",
            "import jinja2",
            "import humanize\nimport jinja2",
            "+ FOOTER",
            "+ FOOTER + humanize.intcomma(5000)",
        ),
    ),
    Edit("git checkout of a branch", _SWEEP, check_out_branch),
    Edit("git checkout -", "", lambda project: project.git("checkout", "-q", "-")),
    Edit("logging.basicConfig()", "", saving("pipeline.py", "env = ", _LOGGING)),
    Edit(
        "an import moved into a task",
        "report",
        saving("pipeline.py", _TOP_IMPORT, _LATE_IMPORT[0], _RENDER, _LATE_IMPORT[1]),
    ),
    Edit("an edit of that module", "report", saving("page.py", "Edition 1", "Edition 2")),
    Edit(
        "the import moved back", "report", saving("pipeline.py", _LATE_IMPORT[0], _TOP_IMPORT, _LATE_IMPORT[1], _RENDER)
    ),
    Edit(
        "a cache for trial",
        "trial " * 4,
        saving("pipeline.py", "task\nasync def trial", 'task(cache="auto")\nasync def trial'),
    ),
    Edit("a constant that trial uses", _SWEEP, saving("model.py", "SEED = 0", "SEED = 1")),
)


def attend(terminal: int) -> str:
    """What the loop prints until it waits and is idle. It continues from a breakpoint."""
    data, printed, answered = b"", "", 0
    end = time.monotonic() + NOTICE_SECONDS
    while select.select([terminal], [], [], max(0, end - time.monotonic()))[0]:
        try:
            data += os.read(terminal, 65536)
        except OSError:
            raise RuntimeError(f"wingbeat dev has exited:\n{printed[-3000:]}") from None
        printed = plain_text(data)
        if printed.count("(Pdb)") > answered:
            answered = printed.count("(Pdb)")
            os.write(terminal, b"continue\n")
        is_waiting = WAITING.decode() in printed.rstrip().rpartition("\n")[2]
        if is_waiting:
            cpu_when_idle()
        end = time.monotonic() + (0 if is_waiting else ROUND_SECONDS)
    return printed


class Runs:
    """Reads what the rounds did from the server. Each run is counted once."""

    def __init__(self, server: Server) -> None:
        self._server, self._counted = server, set[str]()

    def _all(self) -> list[dict[str, Any]]:
        """Their root actions, oldest first."""
        project = {"organization": "local", "name": "default", "domain": "development"}
        runs = self._server.ask(
            "flyteidl2.workflow.RunService/ListRuns", {"projectId": project, "request": {"limit": 200}}
        )
        return sorted((each["action"] for each in runs["runs"]), key=lambda each: each["status"]["startTime"])

    def new_calls(self) -> Counter[str]:
        """Those that ran."""
        calls = Counter[str]()
        for run in (each["id"]["run"] for each in self._all() if each["id"]["run"]["name"] not in self._counted):
            self._counted.add(run["name"])
            for action in self._server.ask("flyteidl2.workflow.RunService/ListActions", {"runId": run})["actions"]:
                status = action["status"]
                is_reused = status["phase"].endswith("RECOVERED") or status.get("cacheStatus") == "CACHE_HIT"
                if action["id"]["name"] != "a0" and not is_reused:
                    calls[action["metadata"]["task"]["id"]["name"].rpartition(".")[2]] += 1
        return calls

    def last_result(self) -> str | None:
        root = self._all()[-1]
        if not root["status"]["phase"].endswith("SUCCEEDED"):
            return None
        data = self._server.ask("flyteidl2.dataproxy.DataProxyService/GetActionData", {"actionId": root["id"]})
        return str(data["outputs"]["literals"][0]["value"]["scalar"]["primitive"]["stringValue"])


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    wrong = ran = needless = warnings = 0
    with folder() as home:
        project = Triage(home, tickets=100)
        command = [project.programs / "python", PROGRAMS / "plain_python.py"]
        with (
            Server(home, programs=project.programs) as server,
            subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, bufsize=0
            ) as plain,
            on_terminal(server, project.path, "wingbeat", "dev", *WORKFLOW, kind="dumb") as (_, terminal),
        ):
            runs = Runs(server)
            first = read(terminal, WAITING)
            if not runs.new_calls() or runs.last_result() is None:
                raise RuntimeError(f"the first round has failed:\n{first}")
            for edit in EDITS[:3] if quick else EDITS:
                edit.make(project)
                printed = attend(terminal)
                plain.stdin.write(b"\n")
                expected, calls = json.loads(plain.stdout.readline()), runs.new_calls()
                is_right = "SyntaxError" in printed if expected is None else runs.last_result() == expected
                extra = calls - Counter(edit.needed.split())
                lines = [line for line in printed.splitlines() if _WARNING.search(line)]
                print(f"{edit.name}: ran {', '.join(calls.elements()) or 'nothing'}", flush=True)
                if extra or lines or not is_right:
                    verdict = "right" if is_right else "WRONG"
                    print(f"  {verdict}, {extra.total()} needless, {len(lines)} warnings:\n{printed}", flush=True)
                wrong += not is_right
                ran += calls.total()
                needless += extra.total()
                warnings += len(lines)
    return [
        Row("wrong results", "", [wrong], target="0"),
        Row("calls that ran", "", [ran]),
        Row("needless calls", "", [needless], target=f"<= {ran / 10:g} calls"),
        Row("warnings", "", [warnings], target="0"),
    ], []
