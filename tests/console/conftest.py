"""Chromium against a live server. Every test also fails on a script error, a CSP violation or a foreign request."""

import contextlib
from pathlib import Path

import httpx
import pytest
from playwright.sync_api import expect, sync_playwright
from tests.pages.browser import find
from tests.support.server import Server
from tests.support.waiting import until

PROGRAMS = Path(__file__).with_name("programs")
PROJECT = "/v2/domain/development/project/default"
LAB = "/v2/domain/production/project/default"
SCOPE = {"project": "default", "domain": "development"}
FLAGS = ["--disable-gpu", "--disable-quic", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
PHONE = {"width": 390, "height": 700}
expect.set_options(timeout=30_000)


class Shop(Server):
    def submit(self, name, task, *arguments):
        self.flyte("run", "--name", name, "shop.py", task, *arguments, cwd=PROGRAMS)
        return f"{PROJECT}/runs/{name}"

    def lab(self, name, task, *arguments, **env):
        self.flyte("run", "--domain", "production", "--name", name, "lab.py", task, *arguments, cwd=PROGRAMS, **env)
        return f"{LAB}/runs/{name}"

    def finish_in_lab(self, name, task, *arguments):
        self.lab(name, task, *arguments)
        url = f"{self.url}/wingbeat/v1/default/production/why?run={name}"
        until(lambda: httpx.get(url).json()["ended"], 120, f"the end of run {name}")

    def start_runs(self):
        self.finish_in_lab("chart", "chart")
        self.finish_in_lab("sweep-shallow", "sweep", "--depths", "[2, 3]")
        self.finish_in_lab("sweep-deep", "sweep", "--depths", "[3, 13, 30, 31, 42, 0]", "--year", "2025")
        self.flyte("deploy", "shop.py", "env", cwd=PROGRAMS)
        self.submit("bad-depth", "retrain")
        assert self.finish("bad-depth")["phase"] == "FAILED"
        self.submit("weekly-forecast", "forecast")
        assert self.finish("weekly-forecast")["phase"] == "SUCCEEDED"
        for name in ("backfill-may", "backfill-june", "backfill-july"):
            self.submit(name, "backfill")
        self.flyte("abort", "run", "backfill-july")
        self.submit("release-candidate", "release")

    def fill(self):
        self.start_runs()
        self.flyte("create", "secret", "price-key", "--value", "hidden-value")
        (orders := self.home / "orders.csv").write_text("city,orders\nOslo,12\nLima,7\n")
        self.flyte("create", "artifact", "orders", "--from-file", str(orders), "--partition", "region=eu")
        for edition in "12":
            self.flyte("serve", "web.py", "env", cwd=PROGRAMS, EDITION=edition)


@pytest.fixture(scope="package")
def shop(tmp_path_factory, unused_tcp_port_factory):
    home = tmp_path_factory.mktemp("console")
    options = ("--cpus", "5", "--memory", "8Gi", "--queues", "serial=1", "--apps-port", str(unused_tcp_port_factory()))
    options += ("--report-hosts", "cdn.example")
    server = Shop(home / "data", home, *options, "--log-links", "Archive=https://logs.example/{{ .runName }}")
    server.up()
    try:
        server.fill()
        yield server
    finally:
        server.stop()


class Flows(Server):
    programs = PROGRAMS

    def submit(self, name, task, *arguments):
        self.flyte("run", "--name", name, "flows.py", task, *arguments)
        return f"{PROJECT}/runs/{name}"


@pytest.fixture(scope="package")
def flows(tmp_path_factory):
    home = tmp_path_factory.mktemp("flows")
    options = ("--cpus", "4", "--quotas", "default=cpus:3", "--run-limits", "warehouse=1:skip")
    server = Flows(home / "data", home, *options)
    server.env["OUTAGE"] = str(home / "outage")
    server.up()
    try:
        for domain in ("development", "staging"):
            server.flyte("deploy", "--domain", domain, "flows.py", "env")
        yield server
    finally:
        server.stop()


@pytest.fixture(scope="package")
def chromium():
    assert find(), "these tests need Chromium on PATH"
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=find(), args=FLAGS)


@contextlib.contextmanager
def watched_page(chromium, url, *allowed, **options):
    problems = []

    def note_violation(message):
        # The SDK's report template links to a web font, which the report's own policy blocks.
        if "Content Security Policy" in message.text and "/report?" not in message.location["url"]:
            problems.append(message.text)

    options = {"viewport": {"width": 1440, "height": 860}, **options}
    with chromium.new_context(base_url=url, ignore_https_errors=True, **options) as context:
        page = context.new_page()
        page.on("pageerror", lambda error: problems.append(error))
        page.on("console", note_violation)
        page.on(
            "requestfinished", lambda request: request.url.startswith((url, *allowed)) or problems.append(request.url)
        )
        yield page
    assert problems == []


@pytest.fixture
def page(chromium, shop):
    with watched_page(chromium, shop.url) as page:
        yield page


def button(page, name):
    return page.get_by_role("button", name=name, exact=True)


def open_dialog(page, name, fields, within=None):
    button(within or page, name).click()
    dialog = page.get_by_role("dialog")
    for label, value in dict(fields).items():
        dialog.get_by_label(label).fill(value)
    return dialog


def submit_dialog(page, name, fields, within):
    """Presses twice, which must have the effect of pressing once."""
    button(open_dialog(page, name, fields, within), name).dblclick()


def acknowledge(page, outcome=""):
    dialog = page.get_by_role("dialog")
    expect(button(dialog, "Done")).to_be_visible()
    expect(dialog.get_by_role("status")).to_contain_text(outcome)
    button(dialog, "Done").click()
    expect(dialog).to_be_hidden()


def confirm(page, name, fields=(), *, within=None):
    submit_dialog(page, name, fields, within)
    acknowledge(page)


def new_key(page, name, fields=(), *, within=None, inspect=lambda: None):
    submit_dialog(page, name, fields, within)
    key = region(page, "New key").locator("pre").first.inner_text()
    inspect()
    acknowledge(page)
    return key


def table_row(page, text):
    return page.get_by_role("row").filter(has_text=text)


def row(page, name):
    return page.get_by_role("treeitem").filter(has_text=name)


def region(page, name):
    return page.get_by_role("region", name=name, exact=True)


def tab(page, name):
    page.get_by_role("tab", name=name).click()


def heading_says(page, text):
    expect(page.get_by_test_id("heading")).to_contain_text(text)


def returns(page, text):
    tab(page, "Inputs & outputs")
    expect(region(page, "Outputs")).to_contain_text(text)
