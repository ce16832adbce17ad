"""A server with a realistic history: a failure, its recovery, approvals, a schedule and an app that has crashed."""

import contextlib
import shutil
import sqlite3
from pathlib import Path

import httpx
from tests.support.server import Server
from tests.support.waiting import until

from .conftest import PROGRAMS

TOKEN = "tok-4f9a1c77e2"


class Billing(Server):
    def submit(self, name, task, *arguments, file="billing.py"):
        self.flyte("run", "--name", name, "--copy-style", "all", file, task, *arguments)

    def recover(self, earlier, name):
        options = ("--data-dir", self.data, "--recover", earlier, "--name", name, "--copy-style", "all")
        self.run("wingbeat", "run", *options, "billing.py", "invoices")

    def fill(self):
        self.flyte("create", "secret", "bank-token", "--value", TOKEN)
        for name, amount in (("refund-acme", "120"), ("refund-birch", "45")):
            self.submit(name, "refund", "--amount", amount)
        for name, task in (("march", "invoices"), ("april", "invoices"), ("quote", "estimate")):
            self.submit(name, task)
            self.finish(name)
        self.submit("export", "export", file="imaged.py")
        self.flyte("deploy", "billing.py", "env")
        self.wingbeat("backfill", "daily", "--from", "2020-01-29", "--to", "2020-01-31", check=False)
        rates = self.programs / "rates.py"
        rates.write_text(rates.read_text().replace("BASE / seats", "BASE / max(seats, 1)"))
        (self.programs / "notes.yaml").write_text("password: second\n")
        self.recover("march", "march-fixed")
        self.flyte("serve", "fragile.py", "env", cwd=Path(__file__).parents[1] / "conformance" / "programs")
        (app,) = httpx.post(f"{self.url}/wingbeat/apps/list").json()
        self.app_url = app["url"]
        for path in ("/", "/", "/crash"):
            httpx.get(self.app_url + path, timeout=60)
        # A request that reaches the dying replica would fail too.
        until(lambda: "Crashed=1" in self.wingbeat("apps", "show", "fragile").out, 60, "the crash is recorded")
        httpx.get(self.app_url, timeout=60).raise_for_status()
        with sqlite3.connect(self.data / "wingbeat.db") as database:  # An outage this morning
            key = ("local", "default", "development", "billing.settle", "daily")
            now = "strftime('%s') * 1000000"
            database.execute(
                f"INSERT INTO trigger_ticks VALUES (?, ?, ?, ?, ?, {now}, {now}, 1, 'missed', '', '')", key
            )


@contextlib.contextmanager
def billing_server(home):
    server = Billing(home / "data", home, "--cpus", "8")
    server.programs = shutil.copytree(PROGRAMS / "billing", home / "project")
    (server.programs / "notes.yaml").write_text("password: first\n")
    server.up()
    try:
        server.fill()
        yield server
    finally:
        server.stop()
