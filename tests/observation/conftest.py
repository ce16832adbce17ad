import itertools
import json
import textwrap

import pytest
from tests.support.server import Server

_numbers = itertools.count()
HEAD = """
import asyncio, os, pathlib, sqlite3, subprocess
import flyte

OUTSIDE = pathlib.Path({outside!r})
HERE = pathlib.Path(__file__).parent
env = flyte.TaskEnvironment("{name}", resources=flyte.Resources(cpu="100m"))
"""


@pytest.fixture(scope="session")
def server(tmp_path_factory, starts_processes):
    root = tmp_path_factory.mktemp("observation")
    it = Server(root / "data", root / "home")
    it.up()
    yield it
    it.stop()


class Project:
    """A workflow in `pipe.py`, whose runs are observed and each recover the one before."""

    def __init__(self, server, folder):
        self.server, self.folder, self.outside = server, folder / "project", folder / "outside"
        self.name, self.last, self.result = f"pipe{next(_numbers)}", "", {}
        self.folder.mkdir()
        self.outside.mkdir()

    def write(self, source):
        head = HEAD.format(outside=str(self.outside), name=self.name)
        (self.folder / "pipe.py").write_text(head + textwrap.dedent(source))

    def edit(self, old, new):
        source = (self.folder / "pipe.py").read_text()
        assert old in source
        (self.folder / "pipe.py").write_text(source.replace(old, new))

    def command(self, *options):
        words = ("run", "--data-dir", self.server.data, "--observe", "--copy-style", "all", *options)
        return ("wingbeat", *words, *(("--recover", self.last) if self.last else ()), "pipe.py", "main")

    def run(self):
        """The names of the tasks that ran, without the root."""
        done = self.server.run(*self.command("--json"), cwd=self.folder, check=False, timeout=300)
        assert done.out, done.text
        self.result = json.loads(done.out)
        self.last = self.result["run"]
        calls = [each for each in self.server.actions(self.last) if each["id"] != "a0" and each["phase"] != "RECOVERED"]
        return sorted(each["task"].rpartition(".")[2] for each in calls)

    def expect(self, ran, outputs):
        assert (self.run(), self.result["outputs"]) == (sorted(ran.split()), outputs), self.why()

    def why(self, *action):
        return self.server.wingbeat("why", "/".join((self.last, *action)), check=False).text


@pytest.fixture
def project(server, tmp_path):
    return Project(server, tmp_path)
