"""The real client against a real server: `flyte` commands, and what they read back.

Most tests name the run they need with `@pytest.mark.submits(program, task, *args)` and read it through `outcome`.
All such runs are submitted when the first of them is needed, each by its own `flyte run`, and go on side by side.
"""

from __future__ import annotations

import concurrent.futures
import dataclasses
import os
import pathlib
import re
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from tests.commands import run_command
from tests.conformance.reader import Reader

from wingbeat.apps.local.ports import free_port

HERE = pathlib.Path(__file__).parent
PROGRAMS = HERE / "programs"
BIN = pathlib.Path(sys.executable).parent
ON_CLUSTER = os.environ.get("CONFORMANCE_ON") == "kubernetes"
"""Against tasks in pods; see cluster.py."""
SUBMITTERS = 3
collect_ignore = [] if ON_CLUSTER else ["test_cluster.py", "test_cluster_apps.py"]
EXTRA = tuple(os.environ.get("CONFORMANCE_OPTIONS", "").split())
"""Options for every server that is started: `--mode spawn` runs the whole suite without zygotes."""
AUTH = bool(os.environ.get("CONFORMANCE_AUTH"))
"""Servers get --auth. Clients use TLS: as a runner of the default project to run and deploy, otherwise as an admin."""
PATIENCE = 4 if ON_CLUSTER else 1
"""Times longer that everything may take."""
sys.path.insert(0, str(HERE))


@dataclasses.dataclass
class Result:
    code: int
    out: str
    err: str

    @property
    def text(self) -> str:
        return self.out + self.err

    @property
    def flat(self) -> str:
        """All words in one line: tables and boxes break lines where they like."""
        return re.sub(r"[\s│╭╮╰╯─]+", " ", self.text)


class Server:
    """A Wingbeat that was started with its own command, and the flyte CLI pointed at it."""

    def __init__(self, data: pathlib.Path, home: pathlib.Path, *options: str) -> None:
        self.data = data
        self.home = home
        port = str(free_port())
        self.options = ("--port", port, *EXTRA, *(["--auth"] if AUTH else []), *options)
        self._reader: Reader | None = None
        self.client_wrapper: tuple[str, ...] = ()
        kept = {
            k: v
            for k, v in os.environ.items()
            if k in ("PATH", "LANG", "TMPDIR", "PYTHONDONTWRITEBYTECODE") or k.startswith(("UV_", "PIP_", "SSL_CERT_"))
        }
        self.env = {
            # What builds of images download is the same for every home.
            "UV_CACHE_DIR": str(pathlib.Path.home() / ".cache" / "uv"),
            **kept,
            "PATH": f"{BIN}{os.pathsep}{os.environ['PATH']}",
            "HOME": str(home),
            "DO_NOT_TRACK": "1",
            "COLUMNS": "200",
            "TERM": "dumb",
            "NO_COLOR": "1",
        }

    # -- commands ----------------------------------------------------------------------------------------------------

    def run(
        self, *command: str, timeout: float = 120, check: bool = True, cwd: pathlib.Path | None = None, **variables: str
    ) -> Result:
        wrapper = self.client_wrapper if command[0] in ("flyte", sys.executable) else ()
        done = run_command(
            command, wrapper=wrapper, env={**self.env, **variables}, timeout=timeout, cwd=cwd or PROGRAMS
        )
        result = Result(done.returncode, done.stdout, done.stderr)
        if check and result.code != 0:
            raise AssertionError(
                f"{command} ended with {result.code}\n{result.text}\n--- server log\n{self.log_tail()}"
            )
        return result

    def log_tail(self) -> str:
        path = self.data / "server.log"
        return path.read_text()[-3000:] if path.exists() else ""

    def up(self) -> None:
        self.run("wingbeat", "up", "--detach", "--data-dir", str(self.data), *self.options)
        if AUTH:
            self._log_in()
            self.isolate_clients()

    def isolate_clients(self, *hidden: pathlib.Path) -> None:
        """From now on, clients run in their own network namespace, without the data folder and the `hidden` ones."""
        self.client_wrapper = (sys.executable, "-I", str(HERE / "isolated.py"), *map(str, (self.data, *hidden)), "--")

    def _log_in(self) -> None:
        for name, role in (("admin", "admin"), ("runner", "default=runner")):
            if not (self.home / name).exists():
                options = ("--role", role, "--folder", str(self.home / name), "--data-dir", str(self.data))
                self.run("wingbeat", "users", "add", name, *options)
        (self.data / "flyte.yaml").write_text((self.home / "admin" / "config.yaml").read_text())
        self.env["SSL_CERT_FILE"] = str(self.home / "admin" / "ca-bundle.pem")

    def close(self) -> None:
        if self._reader:
            self._reader.close()
            self._reader = None

    def stop(self) -> None:
        self.close()
        self.run("wingbeat", "stop", "--data-dir", str(self.data), check=False)

    def flyte(self, *args: str, **kwargs: Any) -> Result:
        config, runner = self.data / "flyte.yaml", self.home / "runner" / "config.yaml"
        if runner.exists() and args[0] in ("run", "rerun", "deploy", "serve") and not {"-p", "--project"} & {*args}:
            config = runner
        return self.run("flyte", "--config", str(config), *args, **kwargs)

    def start(self, program: str, task: str, *args: str, options: tuple[str, ...] = (), **kwargs: Any) -> str:
        """Submit a run; returns its name."""
        result = self.flyte("run", *options, f"{program}.py", task, *args, **kwargs)
        return run_name(result)

    # -- reading back ------------------------------------------------------------------------------------------------

    @property
    def reader(self) -> Reader:
        if self._reader is None:
            self._reader = Reader(self)
        return self._reader

    def details(self, run: str, *, wait: bool = False, timeout: float = 100) -> dict[str, Any]:
        """What the SDK reads back of a run and all of its actions: see readback.py."""
        return self.reader.ask("details", timeout * PATIENCE, run=run, wait=wait)  # type: ignore[no-any-return]

    def finish(self, run: str, timeout: float = 100) -> dict[str, Any]:
        """Wait for the end of a run and read it back."""
        return self.details(run, wait=True, timeout=timeout)

    def go(self, program: str, task: str, *args: str, timeout: float = 100, **kwargs: Any) -> dict[str, Any]:
        """Submit, wait, read back."""
        return self.finish(self.start(program, task, *args, **kwargs), timeout)

    def logs(self, run: str, action: str = "a0", **more: Any) -> str:
        return str(self.reader.ask("logs", run=run, action=action, **more))

    def until(self, run: str, condition: Callable[[list[dict[str, Any]]], Any], timeout: float = 60) -> Any:
        """Ask for the run's actions until `condition` of them is true; returns what it returned."""
        end = time.monotonic() + timeout * PATIENCE
        while True:
            seen = self.reader.ask("actions", run=run)
            if found := condition(seen):
                return found
            assert time.monotonic() < end, f"not within {timeout} s; the actions are {seen}"
            threading.Event().wait(0.1)

    def triggered(self, task: str, timeout: float = 100) -> list[str]:
        """Runs of `task` that its triggers have started, once there are any."""
        end = time.monotonic() + timeout * PATIENCE
        while not (found := re.findall(r"\br[0-9a-f]{19}\b", self.flyte("get", "run", "--task-name", task).flat)):
            assert time.monotonic() < end, self.log_tail()
            threading.Event().wait(0.5)
        return found


def run_name(result: Result) -> str:
    match = re.search(r"/runs/([a-z0-9-]+)", re.sub(r"[\s│]+", "", result.text))
    assert match, result.text
    return match.group(1)


@dataclasses.dataclass
class Outcome:
    """The end of a submitted run as the SDK reads it."""

    server: Server
    folder: pathlib.Path
    details: dict[str, Any]

    @property
    def run(self) -> str:
        return str(self.details["run"])

    @property
    def phase(self) -> str:
        return str(self.details["phase"])

    @property
    def outputs(self) -> Any:
        assert self.phase == "SUCCEEDED", self.details["root"]
        return self.details["outputs"]

    @property
    def root(self) -> dict[str, Any]:
        return self.details["root"]  # type: ignore[no-any-return]

    @property
    def actions(self) -> dict[str, Any]:
        return self.details["actions"]  # type: ignore[no-any-return]

    @property
    def error(self) -> dict[str, str]:
        assert self.phase != "SUCCEEDED", self.details["outputs"]
        return self.root["error"]  # type: ignore[no-any-return]

    def named(self, name: str) -> list[dict[str, Any]]:
        """The actions of a task, by the last part of its name."""
        return [a for a in self.actions.values() if a["name"].rsplit(".", 1)[-1] == name]

    def stamps(self, label: str) -> int:
        return len(list(self.folder.glob(f"{label}.*")))

    def logs(self, action: str = "a0", **more: Any) -> str:
        return self.server.logs(self.run, action, **more)

    def failure(self) -> dict[str, str]:
        return self.server.reader.ask("failure", run=self.run)  # type: ignore[no-any-return]


@pytest.fixture(scope="session")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """The server that most tests share."""
    root = tmp_path_factory.mktemp("wingbeat")
    (root / "home").mkdir()
    it = Server(root / "data", root / "home", "--containers", "sandbox")
    if ON_CLUSTER:
        from cluster import serving

        with serving(it, tmp_path_factory.getbasetemp()):
            yield it
        return
    it.up()
    yield it
    it.stop()


@pytest.fixture
def start_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., Server]]:
    """Servers of a test's own: `start_server("--cpus", "2")`."""
    started: list[Server] = []

    def start(*options: str) -> Server:
        root = tmp_path_factory.mktemp("own")
        (root / "home").mkdir()
        it = Server(root / "data", root / "home", *options)
        started.append(it)
        it.up()
        return it

    yield start
    for it in started:
        it.stop()


@pytest.fixture
def server_with(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., Server]]:
    """A server of a test's own, with variables in its environment and that of the client."""
    started: list[Server] = []

    def start(**variables: str) -> Server:
        root = tmp_path_factory.mktemp("own")
        (root / "home").mkdir()
        it = Server(root / "data", root / "home")
        it.env |= variables
        started.append(it)
        it.up()
        return it

    yield start
    for it in started:
        it.stop()


Submission = tuple[tuple[Any, ...], tuple[tuple[str, Any], ...]]


def _submissions(item: pytest.Item) -> list[Submission]:
    return [(m.args, tuple(sorted(m.kwargs.items()))) for m in reversed(list(item.iter_markers("submits")))]


class Submitted(dict[Submission, tuple[pathlib.Path, "concurrent.futures.Future[str]"]]):
    """Runs on their way, each with its folder: submitted when first asked for."""

    def __init__(self, submit: Callable[[Submission], tuple[pathlib.Path, concurrent.futures.Future[str]]]) -> None:
        super().__init__()
        self._submit = submit

    def __missing__(self, submission: Submission) -> tuple[pathlib.Path, concurrent.futures.Future[str]]:
        self[submission] = self._submit(submission)
        return self[submission]


@pytest.fixture(scope="session")
def submitted(
    server: Server, request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Submitted]:
    """Every run that a selected test asks for, on its way. On a cluster, where a task costs many times more, each one
    begins with its test: dozens of pods at once would only keep each other waiting."""
    pool = concurrent.futures.ThreadPoolExecutor(SUBMITTERS)

    def submit(submission: Submission) -> tuple[pathlib.Path, concurrent.futures.Future[str]]:
        folder = tmp_path_factory.mktemp("run")
        return folder, pool.submit(_submit, server, folder, submission)

    result = Submitted(submit)
    if not ON_CLUSTER:
        for item in request.session.items:
            for submission in _submissions(item):
                result[submission]
    yield result
    pool.shutdown(cancel_futures=True)


def _submit(server: Server, folder: pathlib.Path, submission: Submission) -> str:
    (program, task, *args), options = submission
    (folder / "given.txt").write_text("given by hand")
    (folder / "given").mkdir()
    (folder / "given" / "one.txt").write_text("one")
    if "{folder}/frame" in args:
        import pandas as pd

        (folder / "frame").mkdir()
        pd.DataFrame({"n": [1, 2], "word": ["a", "b"]}).to_parquet(folder / "frame" / "part.parquet")
    ready = [a.replace("{folder}", str(folder)) for a in args]
    return server.start(program, task, *ready, **dict(options))


@pytest.fixture
def started(request: pytest.FixtureRequest, server: Server, submitted: Any) -> list[tuple[str, pathlib.Path]]:
    """The names and folders of this test's runs, which may be going on still, in the order of their marks."""
    asked = [submitted[submission] for submission in _submissions(request.node)]
    return [(future.result(110), folder) for folder, future in asked]


@pytest.fixture
def outcomes(request: pytest.FixtureRequest, server: Server, submitted: Any) -> list[Outcome]:
    """The ends of this test's runs, in the order of their marks."""
    asked = [submitted[submission] for submission in _submissions(request.node)]
    return [Outcome(server, folder, server.finish(future.result(110 * PATIENCE))) for folder, future in asked]


@pytest.fixture
def outcome(outcomes: list[Outcome]) -> Outcome:
    (one,) = outcomes
    return one


# -- a skipped test is a failed one ----------------------------------------------------------------------------------


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if ON_CLUSTER:
        from cluster import only_elsewhere

        left_out = [item for item in items if only_elsewhere(item)]
        config.hook.pytest_deselected(items=left_out)
        items[:] = [item for item in items if item not in left_out]


def pytest_terminal_summary(terminalreporter: Any) -> None:
    if ON_CLUSTER:
        from cluster import cases

        terminalreporter.section("cases on a cluster")
        for line in cases(terminalreporter.stats):
            terminalreporter.write_line(line)


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "submits(program, task, *args, options=()): a run that the test reads back")


def _no_skip(report: pytest.TestReport | pytest.CollectReport) -> None:
    if report.skipped:
        report.outcome = "failed"
        report.longrepr = f"a skipped conformance test counts as failed: {report.longrepr}"


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Iterator[None]:
    report = (yield).get_result()
    if not item.get_closest_marker("needs"):
        _no_skip(report)


@pytest.hookimpl(hookwrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Iterator[None]:
    _no_skip((yield).get_result())
