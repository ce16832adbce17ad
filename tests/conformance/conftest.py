"""The real client against a real server: `flyte` commands, and what they read back.

Most tests name the run they need with `@pytest.mark.submits(program, task, *args)` and read it through `outcome`.
All such runs are submitted when the first of them is needed, each by its own `flyte run`, and go on side by side.
"""

from __future__ import annotations

import concurrent.futures
import dataclasses
import os
import pathlib
import sys
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

import pytest
from tests.support import commands
from tests.support import server as harness
from tests.support.result import Result

HERE = pathlib.Path(__file__).parent
PROGRAMS = HERE / "programs"
ON_CLUSTER = os.environ.get("CONFORMANCE_ON") == "kubernetes"
"""Against tasks in pods; see cluster.py."""
SUBMITTERS = 3
BACKLOG_SECONDS = 600
"""How long a run may take while those of all other tests share the machine with it."""
collect_ignore = [] if ON_CLUSTER else ["test_cluster.py", "test_cluster_apps.py"]
EXTRA = tuple(os.environ.get("CONFORMANCE_OPTIONS", "").split())
"""Options for every server that is started: `--mode spawn` runs the whole suite without zygotes."""
AUTH = bool(os.environ.get("CONFORMANCE_AUTH"))
"""Servers get --auth. Clients use TLS: as a runner of the default project to run and deploy, otherwise as an admin."""
SUSPEND = bool(os.environ.get("CONFORMANCE_SUSPEND"))
"""Every run gets WINGBEAT_SUSPEND_AFTER=0s."""
OBSERVE = bool(os.environ.get("CONFORMANCE_OBSERVE"))
"""Every run is observed."""
SANDBOX = AUTH or "sandbox" in EXTRA
"""Tasks run in sandboxes, which share pytest's temporary folder as pods do in cluster.py."""
PATIENCE = 4 if ON_CLUSTER else 2 if SANDBOX else 1
"""Times longer that everything may take. In sandboxes, image builds hold the CPUs for longer."""
sys.path.insert(0, str(HERE))


class Server(harness.Server):
    """Applies CONFORMANCE_OPTIONS, CONFORMANCE_AUTH and CONFORMANCE_ON."""

    slowdown = PATIENCE
    sandboxed = SANDBOX

    def __init__(self, data: pathlib.Path, home: pathlib.Path, *options: str) -> None:
        sandbox = ("--isolation", "sandbox", "--share", f"{data.parents[1]}:rw") if SANDBOX else ()
        super().__init__(data, home, *EXTRA, *(["--auth"] if AUTH else []), *sandbox, *options)

    def up(self, *options: str, **variables: str) -> None:
        super().up(*options, **variables)
        if AUTH:
            self._log_in()
            self.isolate_clients()

    def _log_in(self) -> None:
        for name, role in (("admin", "admin"), ("runner", "default=runner")):
            if not (self.home / name).exists():
                self.wingbeat("users", "add", name, "--role", role, "--folder", self.home / name)
        (self.data / "flyte.yaml").write_text((self.home / "admin" / "config.yaml").read_text())
        self.env["SSL_CERT_FILE"] = str(self.home / "admin" / "ca-bundle.pem")

    def flyte(self, *args: str, **kwargs: Any) -> Result:
        if SUSPEND and args[0] == "run":
            args = ("run", "--env", "WINGBEAT_SUSPEND_AFTER=0s", *args[1:])
        if OBSERVE and args[0] == "run":
            args = ("run", "--label", "wingbeat.dev/observe=true", *args[1:])
        runner = self.home / "runner" / "config.yaml"
        if runner.exists() and args[0] in ("run", "rerun", "deploy", "serve") and not {"-p", "--project"} & {*args}:
            kwargs.setdefault("config", runner)
        return super().flyte(*args, **{"timeout": 120 * PATIENCE, **kwargs})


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
    """The server that most tests share. It starts as it does for users."""
    root = tmp_path_factory.mktemp("wingbeat")
    it = Server(root / "data", root / "home", "--containers", "sandbox")
    if ON_CLUSTER:
        from cluster import serving

        with serving(it, tmp_path_factory.getbasetemp()):
            yield it
        return
    with mock.patch.object(commands, "fork_servers", False):
        it.up()
    yield it
    it.stop()


@pytest.fixture
def start_server(tmp_path_factory: pytest.TempPathFactory, starts_processes) -> Iterator[Callable[..., Server]]:
    """Servers of a test's own: `start_server("--cpus", "2")`."""
    started: list[Server] = []

    def start(*options: str, **variables: str) -> Server:
        root = tmp_path_factory.mktemp("own")
        it = Server(root / "data", root / "home", *options)
        it.env |= variables
        started.append(it)
        it.up()
        return it

    yield start
    for it in started:
        it.stop()


@pytest.fixture
def server_with(start_server: Callable[..., Server]) -> Callable[..., Server]:
    """A server of a test's own, with variables in its environment and that of the client."""
    return start_server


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
def submitted(server: Server, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Submitted]:
    pool = concurrent.futures.ThreadPoolExecutor(SUBMITTERS)

    def submit(submission: Submission) -> tuple[pathlib.Path, concurrent.futures.Future[str]]:
        folder = tmp_path_factory.mktemp("run")
        return folder, pool.submit(_submit, server, folder, submission)

    yield Submitted(submit)
    pool.shutdown(cancel_futures=True)


def _runs_of(request: pytest.FixtureRequest, submitted: Submitted) -> list[Any]:
    """This test's runs, after submitting those of the other selected tests too. On a cluster, where a task costs many
    times more, each run begins with its test: dozens of pods at once would only keep each other waiting."""
    if not ON_CLUSTER:
        for item in request.session.items:
            for submission in _submissions(item):
                submitted[submission]
    return [submitted[submission] for submission in _submissions(request.node)]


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
    return server.start(program, task, *ready, **{"timeout": BACKLOG_SECONDS, **dict(options)})


@pytest.fixture
def started(request: pytest.FixtureRequest, server: Server, submitted: Any) -> list[tuple[str, pathlib.Path]]:
    """The names and folders of this test's runs, which may be going on still, in the order of their marks."""
    asked = _runs_of(request, submitted)
    return [(future.result(BACKLOG_SECONDS), folder) for folder, future in asked]


@pytest.fixture
def outcomes(request: pytest.FixtureRequest, server: Server, submitted: Any) -> list[Outcome]:
    """The ends of this test's runs, in the order of their marks."""
    asked = _runs_of(request, submitted)
    wait = BACKLOG_SECONDS * PATIENCE
    return [Outcome(server, folder, server.finish(future.result(wait), wait)) for folder, future in asked]


@pytest.fixture
def outcome(outcomes: list[Outcome]) -> Outcome:
    (one,) = outcomes
    return one


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    for item in items:
        if not ON_CLUSTER and item.get_closest_marker("submits") and not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(BACKLOG_SECONDS + 60))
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
