import re
from pathlib import Path

import pytest
from playwright.sync_api import expect

from .conftest import PROGRAMS, PROJECT, button, confirm, heading_says, region, returns, row, submit_dialog, tab

pytestmark = pytest.mark.browser
FORECAST = f"{PROJECT}/runs/weekly-forecast"


def test_timeline_attempts_and_graph(page):
    page.goto(FORECAST)
    expect(row(page, "load_orders")).to_have_attribute("aria-description", "on the critical path")
    row(page, "cached").click()
    expect(region(page, "Action")).to_contain_text("cache hit")
    expect(page.get_by_role("link", name="bad-depth")).to_have_attribute("href", re.compile(r"/bad-depth\?i=\w+$"))
    retried = row(page, "2 attempts")
    for span in ("1: queued", "1: running", "2: backoff", "2: running"):
        expect(retried.get_by_title(f"Attempt {span}")).to_be_visible()
    retried.click()
    button(page, "Zoom to row").click()
    expect(row(page, "train").locator("[data-span]")).to_have_count(0)
    expect(retried.locator("[data-span]").first).to_have_css("left", "0px")
    button(page, "Reset zoom").click()
    expect(row(page, "train").locator("[data-span=running]")).to_be_visible()
    expect(region(page, "Resources")).to_contain_text(re.compile(r"\d+ MiB of 512 MiB requested.* of 1 requested"))
    expect(page.get_by_role("link", name="Archive")).to_have_attribute("href", re.compile("^https://logs.example/"))
    tab(page, "Logs")
    expect(page.get_by_role("log")).to_contain_text("connecting, try 2")
    page.get_by_label("Attempt", exact=True).select_option("1")
    expect(page.get_by_role("log")).to_contain_text("connecting, try 1")
    tab(page, "Graph")
    expect(page.locator(".step")).to_have_count(6)
    expect(page.locator(".react-flow__edge")).to_have_count(7)
    page.get_by_role("button", name="8 succeeded").click()
    expect(page.get_by_role("treeitem")).to_have_count(10)


def test_an_attempt_in_a_pod_shows_its_node_and_requests(page):
    """This server has no pods, so one is added to its response. tests/kubernetes/test_nodes.py checks a real one."""
    pod = {"namespace": "ml", "name": "r-a0-0", "node": "worker-2", "requests": {"cpu": "1", "memory": "1Gi"}}
    page.route("**/why?*", lambda route: route.fulfill(json=route.fetch().json() | {"pods": {"1": pod}}))
    page.goto(FORECAST)
    for text in ("worker-2", "cpu 1, memory 1Gi", "kubectl describe pod r-a0-0 -n ml"):
        expect(region(page, "Pod")).to_contain_text(text)
    page.unroute_all(behavior="wait")


def test_keyboard_and_history(page):
    page.goto(FORECAST)
    tree, title = page.get_by_role("tree"), region(page, "Action").get_by_role("heading", level=2)
    tree.press("ArrowLeft")
    expect(page.get_by_role("treeitem")).to_have_count(1)
    for key in ("ArrowRight", "ArrowDown", "Enter"):
        tree.press(key)
    expect(title).to_have_text("load_orders")
    page.go_back()
    expect(title).to_have_text("forecast")
    tree.press("/")
    expect(page.get_by_label("Find actions")).to_be_focused()
    page.goto(f"{FORECAST}?i=1e5")
    expect(page.get_by_role("alert")).to_contain_text("'1e5' not found")


def test_previews_download_and_sandboxed_report(page):
    page.goto(f"{FORECAST}?tab=data")
    row(page, "evaluate").click()
    expect(page.get_by_role("cell", name=str(2**62 + 1))).to_be_visible()
    expect(page.get_by_alt_text("plot.svg")).to_have_js_property("naturalWidth", 240)
    with page.expect_download() as download:
        page.get_by_text("Download plot.svg").click()
    assert download.value.suggested_filename == "plot.svg"
    assert Path(download.value.path()).read_text().startswith("<svg")
    tab(page, "Report")
    report = page.frame_locator("iframe").locator("body")
    expect(report).to_contain_text("drawn", use_inner_text=True)
    expect(page.locator(".notice")).to_have_count(0)  # Not for the font of the SDK's template.
    assert report.evaluate("() => { try { parent.document } catch (error) { return error.name } }") == "SecurityError"


def test_find_the_failure_then_recover_and_rerun(page):
    page.goto(f"{PROJECT}/runs/bad-depth")
    button(page, "Jump to first failure").click()
    expect(region(page, "ValueError")).to_contain_text("in train")
    submit_dialog(page, "Recover", {}, None)
    expect(page.get_by_role("dialog")).to_be_hidden()
    expect(row(page, "load_orders").get_by_label("Recovered")).to_be_visible()
    button(page, "Rerun").click()
    depth = page.get_by_role("textbox", name="depth")
    expect(depth).to_have_value("-3")
    depth.fill("4")
    depth.press("Enter")
    heading_says(page, "Succeeded")
    returns(page, "0.93")


def test_recover_with_the_newest_deployed_version(page, shop, tmp_path):
    source = (PROGRAMS / "mended.py").read_text()
    (tmp_path / "mended.py").write_text(source)
    shop.flyte("run", "--name", "unmended", "mended.py", "main", cwd=tmp_path)
    assert shop.finish("unmended")["phase"] == "FAILED"
    (tmp_path / "mended.py").write_text(source.replace("PARTS = 0", "PARTS = 4").replace("PRICE = 2", "PRICE = 20"))
    shop.flyte("deploy", "--version", "fixed", "mended.py", "env", cwd=tmp_path)
    page.goto(f"{PROJECT}/runs/unmended")
    button(page, "Recover").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_role("radio", name="The newest deployed version, fixed")).to_be_checked()
    plan = region(dialog, "Plan")
    expect(plan).to_contain_text("Reuse count")
    expect(plan).to_contain_text("Run bill: PRICE changed")
    plan.get_by_role("checkbox", name="Reuse bill anyway").check()
    expect(plan).to_contain_text("bill will be reused as you asked, although PRICE changed")
    plan.get_by_role("checkbox", name="Reuse bill anyway").click()
    expect(plan).to_contain_text("Run bill: PRICE changed")
    button(dialog, "Recover").click()
    heading_says(page, "Succeeded")
    expect(region(page, "Recovery")).to_contain_text("Reused from unmended: count")
    expect(region(page, "Recovery")).to_contain_text("Ran split: ")
    expect(region(page, "Recovery")).to_contain_text("Ran bill: PRICE changed")
    returns(page, "30")


def test_signal_conditions(page, shop):
    page.goto(shop.submit("signals", "release"))
    button(page, "Jump to signal").click()
    button(page, "No").click()
    row(page, "build").click()
    button(page, "Send signal").click()
    expect(page.get_by_role("alert")).to_have_text("Enter an integer.")
    page.get_by_label("Value (integer)").fill(str(2**63 - 1))
    button(page, "Send signal").click()
    row(page, "release").click()
    returns(page, f"False {2**63 - 1}")


def test_abort_an_action_and_a_run(page, shop):
    page.goto(shop.submit("withdrawn", "release"))
    row(page, "approve").click()
    confirm(page, "Abort action")
    expect(row(page, "approve").get_by_label("Aborted")).to_be_visible()
    page.goto(shop.submit("unwanted", "backfill"))
    expect(page.locator(".notice")).to_contain_text("waiting for a concurrency slot")
    confirm(page, "Abort", {"Reason": "wrong month"})
    heading_says(page, "Aborted")
    expect(page.locator(".notice")).to_contain_text("wrong month")


def test_log_is_paged_searched_and_followed(page, shop, tmp_path):
    page.goto(shop.submit("chatty", "chatty", "--gate", str(tmp_path / "gate")) + "?tab=logs")
    log = page.get_by_role("log")
    expect(log.get_by_text("line 2499.", exact=True)).to_be_in_viewport()
    button(page, "Earlier").click()
    expect(log).to_contain_text("line 1499.")
    page.get_by_label("Search the log").fill("LINE 17.")
    expect(log.locator("mark")).to_have_text(["line 17."])
    log.get_by_title("Show in context").click()
    expect(log).to_contain_text("line 18.")
    button(page, "Follow").click()
    expect(log).to_contain_text("line 2499.")
    (tmp_path / "gate").touch()
    expect(log.get_by_text("the gate opened")).to_be_in_viewport()


def test_html_stays_text(page, shop):
    html = '"><img id=injected src=x>'
    page.goto(shop.submit("markup", "markup", "--text", f"{html}\u202e"))
    heading_says(page, "Failed")
    expect(row(page, html)).to_have_count(2)
    button(page, "Jump to first failure").click()
    for name in ("Overview", "Logs", "Inputs & outputs", "Graph"):
        tab(page, name)
        expect(page.get_by_role("tabpanel", name=name)).to_contain_text(f"{html}⟨U+202E⟩")
        expect(page.locator("#injected")).to_have_count(0)
    expect(page.locator(".step")).to_have_count(3)  # A small group shows its members.
    page.goto("/")
    expect(page.get_by_role("table")).to_contain_text(html)
