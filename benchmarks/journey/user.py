"""What a user does with one server, through the real CLIs. Each action checks its result."""

from __future__ import annotations

import contextlib
import datetime as dt
import http.client
import json
import re
import subprocess
import time
from pathlib import Path
from urllib.parse import urlencode

from benchmarks.auth import log_in
from benchmarks.journey.workloads import Project
from benchmarks.serving import Server

COMMAND_SECONDS, RESPONSE_SECONDS = 1800, 120
_BUILD_RUN = re.compile(r"Started build at:\s+\S+/([\w-]+)")


class User:
    def __init__(self, server: Server, project: Project, apps_port: int) -> None:
        self._server, self._project, self._apps_port = server, project, apps_port
        self._workload = project.workload
        self._revision = 1
        self._build_run = ""

    def start_server(self) -> None:
        self._server.up()
        if "--auth" in self._server.options:
            log_in(self._server)

    def run_pipeline(self, name: str, *arguments: str) -> None:
        self._run(name, "pipeline.py", arguments, f"{self._revision}: {self._workload.task_result}")

    def edit_code(self) -> None:
        self._project.edit_code("pipeline.py")
        self._revision = 2
        self.run_pipeline("edited")

    def edit_image(self, edit: str) -> None:
        package = self._project.edit_image(edit)
        self.run_pipeline(f"with-{package}", "--added", package)

    def serve(self, revision: int = 1) -> None:
        self._flyte("serve", "service.py", "env")
        expected = json.dumps(f"{revision}: {self._workload.response}")
        end = time.monotonic() + RESPONSE_SECONDS
        while (response := self._request()) != expected:
            if time.monotonic() > end:
                raise RuntimeError(f"the app responds with {response[:500]}, not {expected}")
            time.sleep(0.05)

    def edit_app(self) -> None:
        self._project.edit_code("service.py")
        self.serve(revision=2)

    def pass_folder(self, mebibytes: int) -> None:
        self._run("transfer", "transfer.py", ("--mebibytes", str(mebibytes)), f"{mebibytes} MiB")

    def build_seconds(self) -> float:
        """The duration of the build run that the last command started."""
        if not self._build_run:
            raise RuntimeError("the edited image was not built")
        status = self._server.root_action(self._build_run)["status"]
        start, end = (dt.datetime.fromisoformat(status[field]) for field in ("startTime", "endTime"))
        return (end - start).total_seconds()

    def newest_environment(self) -> Path:
        listed = self._command("wingbeat", "images", "list", "-o", "json", "--data-dir", str(self._server.data))
        return Path(max(json.loads(listed), key=lambda each: each["created_at"])["interpreter"]).parents[1]

    def _run(self, name: str, file: str, arguments: tuple[str, ...], expected: str) -> None:
        self._flyte("run", "--name", name, file, "main", *arguments)
        if (phase := self._server.wait_end(name)) != "SUCCEEDED":
            error = self._server.root_action(name).get("errorInfo", {}).get("message", "")
            raise RuntimeError(f"run {name} is {phase}: {error}")
        action = self._server.root_action(name)["id"]
        data = self._server.ask("flyteidl2.dataproxy.DataProxyService/GetActionData", {"actionId": action})
        result = data["outputs"]["literals"][-1]["value"]["scalar"]["primitive"]["stringValue"]
        if result != expected:
            raise RuntimeError(f"run {name} returned {result!r}, not {expected!r}")

    def _flyte(self, *arguments: str) -> None:
        output = self._command("flyte", "--config", str(self._server.data / "flyte.yaml"), *arguments)
        self._build_run = found[1] if (found := _BUILD_RUN.search(output)) else ""

    def _command(self, program: str, *arguments: str) -> str:
        done = subprocess.run(
            [self._server.programs / program, *arguments],
            env=self._server.env,
            cwd=self._project.folder,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=COMMAND_SECONDS,
        )
        if done.returncode:
            raise RuntimeError(f"{program} exited with {done.returncode}:\n{done.stdout[-3000:]}")
        return done.stdout

    def _request(self) -> str:
        connection = http.client.HTTPConnection("127.0.0.1", self._apps_port, timeout=RESPONSE_SECONDS)
        with contextlib.closing(connection):
            try:
                query = urlencode({"query": self._workload.query})
                connection.request("GET", f"/_app/default/development/service/?{query}")
                return connection.getresponse().read().decode(errors="replace")
            except (OSError, http.client.HTTPException) as error:
                return repr(error)
