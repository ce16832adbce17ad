"""The users of a soak's server, and their apps."""

from __future__ import annotations

import contextlib
import http.client
import itertools
import json
import re
import shutil
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.faults.faults_support import PROGRAMS, Installed, until
from tests.faults.ledger import Ledger, Versions
from tests.faults.rounds import TERMINAL, Place
from tests.support.reader import READBACK
from tests.support.result import Result

PATIENCE = 600.0
"""Seconds after which something counts as stuck. Nothing is expected to take a tenth of that."""


def edit(path: Path, name: str, value: object) -> None:
    """Change a constant of a program."""
    text, found = re.subn(rf"^{name} = .*", f"{name} = {value!r}", path.read_text(), flags=re.M)
    assert found == 1
    path.write_text(text)


class User(Installed):
    """Has a home folder and an activated key, and reaches the server only with those."""

    def __init__(self, place: Place, ledger: Ledger, name: str, project: str = "", venv: Path | None = None) -> None:
        super().__init__(place.server.data, place.root / name)
        self.place, self.ledger, self.name, self.project = place, ledger, name, project
        self.venv = venv
        self.folder = self.home / f"wingbeat-{name}"
        role = f"{project}=runner" if project else "admin"
        place.server.wingbeat("users", "add", name, "--role", role, "--folder", self.folder)
        activated = self.run("bash", "-c", f"source {self.folder}/activate && env -0", cwd=self.home).out
        variables = dict(entry.split("=", 1) for entry in activated.split("\0") if entry)
        self.env = {name: value for name, value in variables.items() if name not in ("_", "PWD", "SHLVL")}
        self.programs = self.checkout("work")
        self._reading = threading.Lock()

    def checkout(self, name: str) -> Path:
        """A copy of the team's programs."""
        folder = self.home / name
        shutil.copytree(PROGRAMS / "team", folder, ignore=shutil.ignore_patterns("__pycache__"))
        edit(folder / "stamping.py", "FOLDER", str(self.place.stamps))
        return folder

    def readback_command(self) -> list[str]:
        return [sys.executable, str(READBACK), str(self.folder / "config.yaml")]

    def insist(self, attempt: Callable[[], Any]) -> Any:
        """Try again after a failure, as a person would, but only if there was a fault meanwhile."""
        while True:
            begin = time.monotonic_ns()
            try:
                return attempt()
            except AssertionError:
                if not self.ledger.between(begin):
                    raise
            self.ledger.count("client calls repeated after a fault")
            until(lambda: not self.ledger.between(time.monotonic_ns()), PATIENCE, "the end of the fault")

    def do(self, *command: str, cwd: Path | None = None) -> Result:
        self.ledger.count("commands")
        return self.insist(lambda: self.run(*command, cwd=cwd, timeout=PATIENCE))

    def read(self, op: str, **arguments: Any) -> Any:
        with self._reading:
            reader = self.reader
        return self.insist(lambda: reader.ask(op, PATIENCE, **arguments))

    def submit(self, run: str, *command: str, cwd: Path | None = None, code: int = 0) -> Result | None:
        """Run a command that creates `run`. Returns None if a fault ended the command after the run was accepted."""

        def attempt() -> Result | None:
            if next(tries) and run in self.read("runs"):
                return None
            result = self.run(*command, cwd=cwd, timeout=PATIENCE, check=False)
            assert result.code == code, f"{command} exited with {result.code}\n{result.text}"
            assert not code or run in self.read("runs"), f"{command} created no run\n{result.text}"
            return result

        tries = itertools.count()
        self.ledger.count("commands")
        return self.insist(attempt)

    def wait_for(self, run: str, what: str, condition: Callable[[list[dict[str, Any]]], Any]) -> Any:
        return until(
            lambda: condition(self.read("actions", run=run)),
            PATIENCE,
            lambda: f"{what} of {run}: {self.read('actions', run=run)}",
            interval=1,
        )

    def ended(self, run: str) -> dict[str, Any]:
        self.wait_for(run, "the end", lambda actions: any(a["id"] == "a0" and a["phase"] in TERMINAL for a in actions))
        return self.read("details", run=run)


class App:
    """A user's app, with clients that each send one request at a time and check every response."""

    CLIENTS = 2

    def __init__(self, owner: User, with_app_key: bool, admin: User) -> None:
        self.owner, self.ledger = owner, owner.ledger
        self.name = f"{owner.project}/development/squares"
        self.versions = Versions()
        self.changing = threading.Lock()
        self.folder = owner.checkout("app")
        self._answered = 0
        """When the last request that succeeded was sent."""
        self._closed = threading.Event()
        owner.do("flyte", "serve", "squares.py", "env", cwd=self.folder)
        self._caller, self._key = owner.name, (owner.folder / "key").read_text().strip()
        self._needs_server = not with_app_key
        if with_app_key:
            added = admin.do("wingbeat", "apps", "keys", "add", "till", "--project", owner.project)
            self._caller, self._key = "till", added.out.strip()
        self._clients = [threading.Thread(target=self._load, args=(n,), daemon=True) for n in range(self.CLIENTS)]
        for client in self._clients:
            client.start()

    def deploy(self) -> None:
        with self.changing:
            self.versions.sent += 1
            edit(self.folder / "squares.py", "VERSION", self.versions.sent)
            self.owner.do("flyte", "deploy", "squares.py", "env", cwd=self.folder)
            self.owner.do("wingbeat", "apps", "wait", "squares")
            self.versions.confirmed = self.versions.sent

    def restart(self) -> None:
        with self.changing:
            self.owner.do("wingbeat", "apps", "restart", "squares")

    def wait_for_response(self) -> None:
        now = time.monotonic_ns()
        until(lambda: self._answered > now, PATIENCE, f"a response of {self.name}")

    def close(self) -> None:
        self._closed.set()
        for client in self._clients:
            client.join()

    def _load(self, first: int) -> None:
        for n in itertools.count(first, self.CLIENTS):
            if self._closed.wait(0.2):
                return
            begin, oldest = time.monotonic_ns(), self.versions.confirmed
            self.ledger.count("app requests")
            try:
                answer = self._request(n)
            except (OSError, http.client.HTTPException, ValueError) as error:
                self.ledger.check_failed_request(self.name, begin, time.monotonic_ns(), repr(error), self._needs_server)
                continue
            self._answered = max(self._answered, begin)
            right = [
                {"square": n * n, "user": self._caller, "version": version}
                for version in range(oldest, self.versions.sent + 1)
            ]
            if answer not in right:
                self.ledger.violation(f"{self.name} responded {answer} instead of one of {right}")

    def _request(self, n: int) -> Any:
        connection = http.client.HTTPConnection("127.0.0.1", self.owner.place.server.port + 1, timeout=PATIENCE)
        with contextlib.closing(connection):
            connection.request(
                "POST", f"/_app/{self.name}/square/{n}", headers={"Authorization": f"Bearer {self._key}"}
            )
            response = connection.getresponse()
            body = response.read()
        if response.status != 200:
            raise ValueError(f"status {response.status}: {body[:200]!r}")
        return json.loads(body)
