"""Runs a generated program, changes something, and compares the next run with a fresh one on a second server."""

import contextlib
import json
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

from flyteidl2.core.catalog_pb2 import CACHE_HIT

from .generator import Program

PREPARED = ("deployment", "secret", "unbundled file", "package", "replaced file", "outside file", "bundled file")
"""The kinds of change whose first version must exist before the first run."""


class Trial:
    def __init__(self, servers, folder, seed):
        self._servers, self._program = servers, Program(seed, observed=bool(servers.database))
        self._tested = Site(servers.tested, self._program, folder / "tested", caches=True)
        self._reference = Site(servers.reference, self._program, folder / "fresh", caches=False)
        for site in (self._tested, self._reference):
            site.write_source("database", servers.database)

    def play(self):
        """Counts what happened. Raises AssertionError for any difference."""
        program, tested, counts = self._program, self._tested, Counter()
        for kind in ("domain", *filter(program.uses, PREPARED)):
            self._apply(kind)
        with tested.flag("outage"):
            earlier = tested.run()
        assert "list index" in earlier["error"] if program.fails else earlier["outputs"], earlier
        for _ in range(program.rounds):
            change = program.change()
            self._apply(change.kind)
            if change.kind == "domain":
                for kind in filter(program.uses, ("deployment", "secret")):
                    self._apply(kind)
            options = ("--recover", earlier["run"]) if change.recovers else ()
            with ThreadPoolExecutor(1) as thread:
                reference = thread.submit(self._reference.run_afresh)
                later, fresh = tested.run(*options, kill_after=change.kill_after), reference.result()
            assert fresh["outputs"], fresh
            if later["outputs"] != fresh["outputs"]:
                story = tested.server.wingbeat("why", later["run"], "--domain", program.domain, check=False).text
                results = f"{later['outputs']}, but a fresh run gives {fresh['outputs']}"
                raise AssertionError(f"{change} in {program.steps}, cached {program.cached}: {results}\n{story}")
            calls = [each for each in tested.server.details(later["run"])["actions"].values() if each["parent"]]
            counts[change.kind] += 1
            counts.update(
                calls=len(calls),
                reused=sum(each["phase"] == "RECOVERED" for each in calls),
                hits=sum(each["cache"] == CACHE_HIT for each in calls),
                kills=int(change.kill_after > 0),
            )
            earlier = later
        return counts

    def _apply(self, kind):
        """The changes outside the program's source and inputs."""
        version = self._program.versions[kind]
        if kind == "package":
            self._servers.install(self._program.names["installed"], version, f"RATE = {10**version}\n")
        elif kind == "lost files":
            self._tested.lose_files()
        else:
            with ThreadPoolExecutor(2) as threads:
                list(threads.map(lambda site: site.apply(kind, version), (self._tested, self._reference)))


class Site:
    """A server with its own copy of the project and of the outside data, so that no run repairs the other's."""

    def __init__(self, server, program, folder, *, caches):
        self.server, self._program, self._caches = server, program, caches
        self._runs, self._domains_with_secret, self._has_lost_files = 0, set(), False
        self._project, self._outside, self._library = (folder / name for name in ("project", "outside", "library"))
        for each in (self._project, self._outside / "incoming", self._outside / "sources", self._library):
            each.mkdir(parents=True)

    def apply(self, kind, version):
        program, server = self._program, self.server
        if kind == "domain":
            server.enter(program.domain)
        elif kind == "deployment":
            (self._library / "library.py").write_text(program.library())
            server.flyte("deploy", "library.py", "env", config=server.config, cwd=self._library)
        elif kind == "secret":
            secret = ("secret", program.names["secret"], "--project", "default", "--domain", program.domain)
            if program.domain in self._domains_with_secret:
                server.flyte("delete", *secret)
            server.flyte("create", *secret, "--value", "a password" * version)
            self._domains_with_secret.add(program.domain)
        elif kind == "unbundled file":
            (package := self._project / program.names["package"]).mkdir(exist_ok=True)
            (package / "__init__.py").write_text("")
            (package / "rules.py").write_text(f"RATE = {10**version}\n")
        elif kind == "replaced file":
            (self._outside / "incoming" / "rows").write_text(str(1000 * version))  # The size stays.
        elif kind == "outside file":
            self.write_source("table.csv", f"n\n{version}\n")
            self.write_source(f"part{version}.csv", "n\n5\n")
        elif kind == "bundled file":
            (self._project / "rates.csv").write_text(f"n\n{version}\n")

    def write_source(self, name, text):
        if self._program.observed:
            (self._outside / "sources" / name).write_text(text)

    def lose_files(self):
        folders = list((self.server.data / "storage" / "raw").rglob(f"seed{self._program.seed}-*"))
        files = [file for each in folders for file in each.rglob("*") if file.is_file()]
        assert files or self._has_lost_files, folders  # A task above them may have been reused since.
        self._has_lost_files = True
        for file in files:
            file.unlink()

    @contextlib.contextmanager
    def flag(self, name):
        (self._outside / name).touch()
        try:
            yield
        finally:
            (self._outside / name).unlink()

    def run_afresh(self):
        """Without the outside data that earlier runs wrote."""
        for file in filter(Path.is_file, self._outside.iterdir()):
            file.unlink()
        return self.run()

    def run(self, *options, kill_after=0):
        self._runs += 1
        name = f"seed{self._program.seed}-{self._runs}"
        (self._outside / "dashboard").unlink(missing_ok=True)
        with ThreadPoolExecutor(1) as thread:
            with self.flag("hold") if kill_after else contextlib.nullcontext():
                command = thread.submit(self._command, "--json", "--name", name, *options)
                if kill_after:
                    self._attend(name, command, lambda: len(self._actions(name)) > kill_after)
                    assert not command.done(), command.result().text
                    self.server.crash_and_restart()
            self._attend(name, command, lambda: False)
        assert command.result().out, command.result().text
        return json.loads(command.result().out)

    def _command(self, *options):
        program = self._program
        (self._project / "pipe.py").write_text(program.source(self._project, self._outside, caches=self._caches))
        if program.uses("variable"):
            options += ("--env", f"EXCHANGE_RATE={program.versions['variable']}")
        if program.uses("bundled file"):
            options += ("--copy-style", "all")
        if program.observed and self._caches:
            options += ("--observe",)
        place = ("--data-dir", self.server.data, "--domain", program.domain)
        task = ("pipe.py", "main", "--scale", str(program.versions["input"]))
        return self.server.run("wingbeat", "run", *place, *options, *task, cwd=self._project, check=False, timeout=600)

    def _attend(self, name, command, enough):
        """Answers questions until the command ends, or until `enough()`."""
        dashboard = self._outside / "dashboard"
        while wait([command], 0.1).not_done and not enough():
            for action in self.server.actions(name) if dashboard.exists() else ():
                if action["phase"] == "PAUSED":
                    self.server.ask("signal", run=name, action=action["id"], value=int(dashboard.read_text()))

    def _actions(self, name):
        newest = self.server.ask("runs", sort_by=("created_at", "desc"))
        return self.server.actions(name) if name in newest else []
