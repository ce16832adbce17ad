"""Waiting for an app's rollout."""

from __future__ import annotations

import math
import sys
import time
from typing import TypedDict

from wingbeat.cli.errors import CliError
from wingbeat.cli.server import TIMEOUT_SECONDS, Json, Server, Unreachable, full_name
from wingbeat.cli.terminal import echo
from wingbeat.settings.quantities import describe_duration

POLL_SECONDS = 0.2
READY = ("running", "idle", "waking")


class Result(TypedDict):
    app: str
    succeeded: bool
    state: str
    revision: int
    serving: int
    url: str
    browser_url: str
    error: str


class Wait:
    """Polls an app, and prints each new status to standard error. The server stores a rollout, so an outage only
    delays the result: until the deadline, or without one for a minute. A `brief` status does not quote the log."""

    def __init__(self, server: Server, app: dict[str, str], *, seconds: float | None, brief: bool = False) -> None:
        self._brief = brief
        self._server, self._identity = server, {part: app[part] for part in ("project", "domain", "name")}
        self._deadline = time.monotonic() + (seconds or math.inf)
        self._shown = ""
        self.first: Json = server.ask("show", **self._identity)
        self.outage: CliError | None = None
        """Set if the server did not answer the last request."""

    def until_settled(self, *, patient: bool = False) -> Json:
        """The last status, which is not a final one after a timeout. Unless `patient`, a long outage raises."""
        found, answered = self.first, time.monotonic()
        while is_changing(found) and (left := self._deadline - time.monotonic()) > 0:
            self._show(status_text(found) if self.outage is None else "the server is unavailable; waiting for it")
            time.sleep(min(POLL_SECONDS, left))
            try:
                found = self._server.post("/wingbeat/apps/show", self._identity, max(1, min(left, TIMEOUT_SECONDS)))
                answered, self.outage = time.monotonic(), None
            except Unreachable as error:
                self.outage = error
                if not patient and time.monotonic() - answered > TIMEOUT_SECONDS:
                    raise
        if self.outage and not patient:
            raise self.outage
        return found

    def _show(self, status: str) -> None:
        status = without_log(status) if self._brief else status
        if status != self._shown:
            self._shown = status
            echo(f"{full_name(self._identity)}: {self._server.adapted(status)}", err=True)


def without_log(status: str) -> str:
    return status.partition("\n")[0].removesuffix(" Last lines of its log:")


def is_changing(app: Json) -> bool:
    return bool(app.get("restarting") or app.get("stopping")) or app["state"] in ("waiting", "starting")


def status_text(app: Json) -> str:
    if app.get("stopping"):
        left = app["leftovers"]
        return f"stopping; still running: {', '.join(left)}" if left else "stopping; a request could still wake it"
    state = "restarting" if app.get("restarting") else app["state"]
    return f"revision {app['revision']} is {state}" + (f": {app['note']}" if app["note"] else "")


def deployment_result(server: Server, app: dict[str, str], seconds: float | None) -> Result:
    """Of the revision that is the newest now."""
    wait, name = Wait(server, app, seconds=seconds), full_name(app)
    try:
        found = wait.until_settled(patient=True)
    except KeyboardInterrupt:
        echo(f"\nThe deployment of {name} continues.", err=True)
        sys.exit(130)
    revision, error = wait.first["revision"], ""
    if found["revision"] != revision:
        error = f"revision {revision} of {name} was replaced by revision {found['revision']} before it was ready"
    elif is_changing(found):
        reason = status_text(found) + (f". Since then, {wait.outage.message}" if wait.outage else "")
        error = f"{name} is not ready after {describe_duration(seconds or 0)}: {reason}"
    elif wait.first.get("restarting") and found["restart_failure"]:
        error = f"the new replicas of {name} did not start: {found['restart_failure']}"
    elif found["state"] == "stopped":
        error = f"{name} is stopped"
    elif found["state"] not in READY:
        error = f"revision {revision} of {name} has failed: {found['note']}"
    return {
        "app": name,
        "succeeded": not error,
        "state": found["state"],
        "revision": found["revision"],
        "serving": found["serving"],
        "url": found["url"],
        "browser_url": found["browser_url"],
        "error": server.adapted(error),
    }
