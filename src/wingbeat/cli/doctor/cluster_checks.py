"""`wingbeat doctor` for `wingbeat serve`: the server's own checks, then a real task and a real app."""

from __future__ import annotations

import contextlib
import secrets
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
from connectrpc.errors import ConnectError
from flyteidl2.common import phase_pb2
from flyteidl2.common.identifier_pb2 import ActionIdentifier, RunIdentifier
from flyteidl2.workflow.run_service_connect import RunServiceClientSync
from flyteidl2.workflow.run_service_pb2 import AbortRunRequest, GetActionDetailsRequest

from wingbeat.cli.doctor.checks import Finding, Level
from wingbeat.cli.errors import CliError, command
from wingbeat.cli.server import Server

APP = "wingbeat-doctor"
_PROGRAM = "wingbeat_doctor.py"
_FAILED = (phase_pb2.ACTION_PHASE_FAILED, phase_pb2.ACTION_PHASE_ABORTED, phase_pb2.ACTION_PHASE_TIMED_OUT)


class ClusterChecks:
    """`report` is the server's answer to /wingbeat/doctor. `timeout` applies to the task and to the app."""

    def __init__(self, server: Server, report: Any, timeout: float) -> None:
        self._server, self._report, self._timeout = server, report, timeout
        self._scope = {"project": report["project"], "domain": report["domain"]}
        self._pods = command("kubectl", "get", "pods", "-n", report["namespace"])

    def run(self) -> Iterator[Finding]:
        findings = self._report["findings"]
        for check, (level, detail, todo) in findings.items():
            yield Finding(check, Level(level), detail, todo)
        if findings["bucket"][0] == Level.FAIL:
            yield Finding("task", Level.FAIL, "not tried: tasks and apps need the bucket")
            return
        with tempfile.TemporaryDirectory() as folder:
            self._folder = Path(folder)
            shutil.copyfile(Path(__file__).with_name("doctor_probe.py"), self._folder / _PROGRAM)
            try:
                yield self._task()
            except (CliError, ConnectError) as error:
                yield Finding("task", Level.FAIL, error.message, self._pods)
            if self._report["apps"] and findings["knative"][0] == Level.OK:
                yield from self._app()

    def _flyte(self, verb: tuple[str, ...], *arguments: str) -> None:
        """Runs the SDK's own CLI, with the client configuration of this shell."""
        scope = [f"--{name}={value}" for name, value in self._scope.items()]
        cli = [sys.executable, "-c", "from flyte.cli.main import main; main()", *map(str, self._server.client)]
        try:
            done = subprocess.run(
                [*cli, *verb, *scope, *arguments],
                cwd=self._folder,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                timeout=self._timeout,
            )
        except subprocess.TimeoutExpired:
            raise CliError(f"`flyte {' '.join(verb)}` did not finish in {self._timeout:g} seconds", "") from None
        if done.returncode:
            said = " ".join(
                (done.stderr.strip() or done.stdout).translate(dict.fromkeys(range(0x2500, 0x2580))).split()
            )
            raise CliError(f"`flyte {' '.join(verb)}` failed: {said[-500:]}", "")

    def _task(self) -> Finding:
        run = RunIdentifier(name=f"doctor-{secrets.token_hex(4)}", **self._scope)
        self._flyte(("run",), f"--name={run.name}", _PROGRAM, "main")
        client, headers = RunServiceClientSync(self._server.endpoint), self._server.headers
        request = GetActionDetailsRequest(action_id=ActionIdentifier(run=run, name="a0"))
        why = self._server.command("wingbeat", "why", run.name, "--project", run.project, "--domain", run.domain)
        deadline = time.monotonic() + self._timeout
        while True:
            details = client.get_action_details(request, headers=headers).details
            if details.status.phase == phase_pb2.ACTION_PHASE_SUCCEEDED:
                return Finding("task", Level.OK, f"run {run.name} and its child task succeeded")
            if details.status.phase in _FAILED:
                return Finding("task", Level.FAIL, f"run {run.name} failed: {details.error_info.message[-500:]}", why)
            if time.monotonic() > deadline:
                client.abort_run(AbortRunRequest(run_id=run, reason="wingbeat doctor timed out"), headers=headers)
                events = [event.message for attempt in details.attempts for event in attempt.cluster_events]
                last = f"; its last event: {events[-1]}" if events else ""
                return Finding("task", Level.FAIL, f"run {run.name} took over {self._timeout:g} seconds{last}", why)
            time.sleep(1)

    def _app(self) -> Iterator[Finding]:
        app = {"name": APP, **self._scope}
        try:
            self._flyte(("serve",), _PROGRAM, "app")
            found = self._server.ask("show", **app)
            yield Finding("app", Level.OK, f"{APP} started")
            yield self._gateway(found, self._server.ask("add-key", key=f"doctor-{secrets.token_hex(4)}", **app)["key"])
        except CliError as error:
            note = ""
            with contextlib.suppress(CliError):
                note = self._server.ask("show", **app)["note"]
            yield Finding("app", Level.FAIL, note or error.message, self._pods)
        finally:
            with contextlib.suppress(CliError):  # It may never have been created.
                self._flyte(("delete", "app"), APP)

    def _gateway(self, app: Any, key: str) -> Finding:
        url = app["url"]
        try:
            with httpx.Client(verify=ssl.create_default_context(), timeout=self._timeout) as client:
                anonymous = client.get(url)
                admitted = client.get(url, headers={"authorization": f"Bearer {key}"})
        except httpx.HTTPError as error:
            todo = "point the wildcard DNS record of `appsUrl` at Kourier, and check its certificate"
            return Finding("gateway", Level.FAIL, f"{url} cannot be reached from here: {error}", todo)
        if admitted.text != APP:
            detail = f"{url} answers a valid key with {admitted.status_code}: {admitted.text[:200]!r}"
            return Finding("gateway", Level.FAIL, detail, "check that its DNS record points at Kourier")
        if not app["asks_for_key"]:
            return Finding(
                "gateway", Level.WARN, f"{url} answers, but to anyone", "remove the setting `apps_auth: off`"
            )
        if anonymous.text == APP:
            return Finding("gateway", Level.FAIL, f"{url} answers without a key", "check what else routes this host")
        return Finding("gateway", Level.OK, f"{url} answers with a key, and with {anonymous.status_code} without")
