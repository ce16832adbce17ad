"""`flyte run --debug`, with code-server in Chromium."""

import re
from pathlib import Path

import httpx
import psutil
import pytest
from playwright.sync_api import sync_playwright
from tests.auth.conftest import bearer
from tests.pages.browser import find
from tests.support.server import Server
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
RESUME = "kill $(grep -oE '[0-9]+' .vscode/launch.json | tail -1)"


@pytest.fixture(scope="module", autouse=True)
def offline():
    routes = Path("/proc/net/route").read_text().splitlines()[1:]
    assert not routes, "the editor downloads extensions: use `.ci/run serving`, which isolates it"


@pytest.fixture
def page(tmp_path):
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=find(), args=["--disable-gpu"])
        page = browser.new_context(ignore_https_errors=True).new_page()
        page.set_default_timeout(180_000)
        yield page
        page.screenshot(path=tmp_path / "page.png")


def debug(server, run, *more, **options):
    arguments = ("--output-format", "table-simple", "run", "--debug", "--name", run, *more, "jobs.py", "main")
    printed = server.flyte(*arguments, **options).flat
    found = re.search(r"(?<=DebuggerURL:)http\S+/debugger", "".join(printed.split()))
    assert found, printed
    return found[0]


def resume(page):
    """As the manual says to without the Python extensions, which cannot be downloaded here."""
    page.get_by_role("treeitem", name="jobs.py").wait_for()
    terminal = page.locator(".xterm-screen").last
    page.get_by_role("treeitem", name="jobs.py").click()
    page.get_by_text("TaskEnvironment").wait_for()
    # The shortcut does nothing until the workbench has finished starting.
    until(lambda: terminal.is_visible() or page.keyboard.press("Control+Shift+Backquote"), 120, "a terminal", 10)
    terminal.click()
    page.keyboard.insert_text(RESUME)
    page.keyboard.press("Enter")


def test_the_owner_opens_the_editor_after_a_login_and_others_are_refused(shared, page):
    link = debug(shared, "inspected", user="ada", PYTHONPATH="")
    page.goto(link)
    assert page.get_by_role("heading").inner_text() == "Log in to Wingbeat"
    page.get_by_label("Key").fill(shared.key("ada"))
    page.get_by_role("button").click()
    page.get_by_role("treeitem", name="jobs.py").wait_for()
    stranger = page.context.browser.new_context(ignore_https_errors=True).new_page()
    stranger.goto(page.url)
    assert stranger.get_by_role("heading").inner_text() == "Log in to Wingbeat"

    def statuses(key):
        editor = httpx.get(shared.app("debug.inspected") + "/healthz", headers=bearer(key))
        return {shared.http.get(link, headers=bearer(key)).status_code, editor.status_code}

    keys = [*map(shared.key, ("ada", "amy", "bob", "vic")), ""]
    keys += re.findall(r"wbk_\S+", shared.wingbeat("apps", "keys", "add", "tablet").out)[:1]
    assert [statuses(key) for key in keys] == [{200}, {200}, {403}, {403}, {401}, {401}]
    resume(page)
    assert shared.finish("inspected")["outputs"] == [42]
    assert 200 not in statuses(shared.key("ada"))


def test_two_sessions_run_at_once_and_their_ports_need_a_password(laptop, page):
    links = [debug(laptop, run, "--env", f"HOME={laptop.home}") for run in ("first", "second")]
    editors = [x for x in psutil.process_iter(["cwd"]) if str(laptop.data / "attempts") in str(x.info["cwd"])]
    addresses = {each.laddr for x in editors for each in x.net_connections() if each.status == "LISTEN"}
    assert [address.ip for address in addresses] == ["127.0.0.1"] * 2
    page.goto(links[0])
    page.wait_for_url(re.compile("folder=.*first-a0"))
    internal = int((laptop.data / "apps-internal-port").read_text())
    bypasses = [f"{internal}/_app/default/development/debug.first", *(address.port for address in addresses)]
    assert all("login" in httpx.get(f"http://127.0.0.1:{each}/").headers["location"] for each in bypasses)
    assert httpx.get(laptop.app("debug.first") + "/").status_code == 401
    page.goto(links[1])
    page.wait_for_url(re.compile("folder=.*second-a0"))
    resume(page)
    assert laptop.finish("second")["outputs"] == [42]
    assert laptop.details("first")["phase"] == "RUNNING"
    laptop.flyte("abort", "run", "first")
    assert not psutil.wait_procs(editors, 60)[1]


def test_a_missing_editor_is_named_with_how_to_get_it(tmp_path):
    server = Server(tmp_path / "data", tmp_path / "home")
    server.up()
    try:
        seen = server.go("hello", "main", options=("--debug",))
    finally:
        server.stop()
    assert "conda install -c conda-forge code-server" in seen["root"]["error"]["message"]
