"""Shows an app's log, and how each of its deployments ends."""

from __future__ import annotations

import contextlib
import datetime as dt
import os
import queue
import threading
import time
from collections.abc import Mapping
from multiprocessing.connection import Connection as Channel
from typing import Any

from wingbeat.cli.app_logs import print_logs
from wingbeat.cli.app_wait import READY, Wait, without_log
from wingbeat.cli.dev_loop.process import Deployed
from wingbeat.cli.errors import CliError
from wingbeat.cli.following.connection import Connection
from wingbeat.cli.server import Json
from wingbeat.cli.terminal import echo, style
from wingbeat.common.text import safe

RECONNECT_SECONDS = 1.0


class AppMonitor:
    """Runs in a process of its own, so the log goes on through broken saves, and a save never waits for a revision that
    is still starting. The loop sends a message after each further deployment, and closes the channel to end it."""

    def __init__(self, values: Mapping[str, Any], deployed: Deployed) -> None:
        self._connection = Connection(values)
        self._app, self._since = deployed.app, deployed.since
        self._deployments: queue.SimpleQueue[None] = queue.SimpleQueue()

    def run(self, channel: Channel) -> None:
        for target in (self._follow_log, self._report_deployments):
            threading.Thread(target=target, daemon=True).start()
        with contextlib.suppress(EOFError, OSError):
            while True:
                self._deployments.put(None)
                channel.recv()
        os._exit(0)  # The threads may hold the lock of standard output.

    def _follow_log(self) -> None:
        since = self._since
        while True:
            with contextlib.suppress(CliError):
                server = self._connection.server
                server.ask("show", **self._app)  # It renews the login.
                try:
                    print_logs(server, self._app, "", follow=True, timestamps=False, since=since, tail=None, brief=True)
                finally:
                    since = dt.datetime.now(dt.UTC)
            time.sleep(RECONNECT_SECONDS)
            with contextlib.suppress(CliError):
                self._connection.reconnect()

    def _report_deployments(self) -> None:
        while True:
            self._deployments.get()
            try:
                found = Wait(self._connection.server, self._app, seconds=None, brief=True).until_settled()
            except CliError as error:
                error.show()
                continue
            if self._deployments.empty():
                self._report(found)

    def _report(self, app: Json) -> None:
        name, revision = self._app["name"], app["revision"]
        if app["state"] in READY:
            text = f"Revision {revision} of {name} is ready: {app['browser_url']}"
            shares = {part["revision"]: part["percent"] for part in app["traffic"]}
            if pinned := [str(number) for number, percent in shares.items() if percent and number != revision]:
                text += f" (traffic is still sent to revision {', '.join(pinned)})"
            echo(style(safe(text), fg="green", bold=True))
            return
        cause = self._connection.server.adapted(without_log(app["note"]))
        cause = cause.removeprefix(f"revision {app['serving']} keeps serving; ")
        verb = "has failed" if app["state"] == "failed" else f"is {app['state']}"
        echo(style(safe(f"Revision {revision} of {name} {verb}{cause and ': '}{cause}"), fg="red", bold=True))
        if app["serving"] not in (0, revision):
            echo(safe(f"Revision {app['serving']} keeps serving at {app['browser_url']}"))
