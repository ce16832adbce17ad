"""The web console in Chromium: a very large run and a very large log, each beside a small one.

They have 50,000 actions and 60 MB, beside 10 actions and 0.2 MB. It also counts the bytes of the first view, and times
the merged log of 10,000 actions with five lines each beside the timeline of that run.
"""

from __future__ import annotations

import asyncio
import datetime as dt
import shutil
import time
from collections import defaultdict
from functools import partial

from playwright.sync_api import Browser, Page, sync_playwright

from benchmarks.serving import Server, folder
from benchmarks.table import Row, percentile
from wingbeat.database import Connection, open_database
from wingbeat.database.records import apply_events, insert_record
from wingbeat.logs.files import write_output
from wingbeat.resources import ActionEvent, ActionPhase, ActionRecord, RunId

RUNS = {"large": (50_000, 600_000), "small": (10, 2_000)}
"""Actions, and log lines of 100 bytes."""
MERGED_ACTIONS = 10_000
START = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
PHASES = (ActionPhase.QUEUED, ActionPhase.INITIALIZING, ActionPhase.RUNNING, ActionPhase.SUCCEEDED)
FLAGS = ["--disable-gpu", "--disable-quic", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
CONTEXT = {"viewport": {"width": 1440, "height": 900}, "locale": "en-US"}
SHOWN = """async ([selector, text]) => {
  while (!document.querySelector(selector)?.textContent.includes(text)) await new Promise(requestAnimationFrame);
  return performance.now();
}"""
SCROLL = """async (element, step) => {
  const times = [];
  while (times.length <= 120) {
    element.scrollTop += step;
    times.push(await new Promise(requestAnimationFrame));
  }
  return times.slice(1).map((time, index) => time - times[index]);
}"""
TRANSFERRED = "performance.getEntries().reduce((sum, entry) => sum + (entry.transferSize ?? 0), 0) / 1000"


def _insert(name: str, count: int, c: Connection) -> None:
    run = RunId("local", "default", "development", name)
    for number in range(count):
        id, at = run.action(f"{number:025}" if number else "a0"), START + dt.timedelta(seconds=number)
        insert_record(c, ActionRecord(id=id, parent="a0" if number else "", name="step", created_at=at))
        for phase, seconds in zip(PHASES, (0, 1, 2, 5 if number else count + 5), strict=True):
            apply_events(
                c, [ActionEvent(id=id, attempt=1, phase=phase, occurred_at=at + dt.timedelta(seconds=seconds))]
            )


async def _fill(server: Server) -> None:
    db = await open_database(server.data / "wingbeat.db")
    for name, (actions, lines) in RUNS.items():
        await db.write(partial(_insert, name, actions))
        await db.write(partial(_insert, f"{name}-log", 1))
        log = server.data / f"logs/local/default/development/{name}-log/a0/1.log"
        write_output(log, ((START, f"line {number}.".ljust(99, "x")) for number in range(lines)))
    await db.write(partial(_insert, "merged", MERGED_ACTIONS))
    for number in range(1, MERGED_ACTIONS):
        log = server.data / f"logs/local/default/development/merged/{number:025}/1.log"
        write_output(log, ((START + dt.timedelta(seconds=number + 2), f"call {number}, line {n}.") for n in range(5)))
    await db.close()


def _visit_merged(browser: Browser, url: str) -> dict[str, float]:
    seen = {}
    with browser.new_context(**CONTEXT) as context:
        (page := context.new_page()).goto(url, wait_until="commit")
        seen["timeline"] = page.evaluate(SHOWN, ["#row-5", "step"])
    with browser.new_context(**CONTEXT) as context:
        (page := context.new_page()).goto(f"{url}?view=log", wait_until="commit")
        seen["first"] = page.evaluate(SHOWN, ["[role=log]", "call 5, line 4."])
        seen["all"] = page.evaluate(SHOWN, ["#explorer", f"{5 * (MERGED_ACTIONS - 1):,} lines"])
    return seen


def _visit(page: Page, url: str, actions: int, lines: int) -> dict[str, float]:
    def frames(role: str, step: int) -> float:
        return percentile(page.get_by_role(role).evaluate(SCROLL, step), 0.95)

    page.goto(url, wait_until="commit")
    seen = {"first": page.evaluate(SHOWN, ["#row-5", "step"])}
    seen["all"] = page.evaluate(SHOWN, ["[aria-label=Show]", f"{actions:,} actions"])
    page.evaluate(SHOWN, [".events", "succeeded"])
    seen |= {"bytes": page.evaluate(TRANSFERRED), "scroll": frames("tree", 90)}
    page.goto(f"{url}-log?tab=logs", wait_until="commit")
    seen["log"] = page.evaluate(SHOWN, ["[role=log]", f"line {lines - 1}."])
    seen["log scroll"] = frames("log", -90)
    page.get_by_label("Search the log").fill("line 7.")
    begin = time.monotonic()
    page.evaluate(SHOWN, ["mark", "line 7."])
    return seen | {"search": 1000 * (time.monotonic() - begin)}


def measure(*, quick: bool) -> tuple[list[Row], list[str]]:
    if not (chromium := shutil.which("chromium")):
        return [], ["not run: there is no chromium on PATH"]
    results: dict[tuple[str, str], list[float]] = defaultdict(list)
    with folder() as home:
        server = Server(home)
        server.up().stop()
        asyncio.run(_fill(server))
        with server, sync_playwright() as playwright:
            server.wait_zygote()
            browser = playwright.chromium.launch(executable_path=chromium, args=FLAGS)
            runs = f"http://127.0.0.1:{server.port}/v2/domain/development/project/default/runs"
            for turn, name in enumerate(["small", *[*RUNS] * (1 if quick else 5)]):
                with browser.new_context(**CONTEXT) as context:
                    seen = _visit(context.new_page(), f"{runs}/{name}", *RUNS[name])
                for key in seen if turn else ():  # The first visit warms up the browser.
                    results[name, key].append(seen[key])
            for _ in range(1 if quick else 5):
                for key, value in _visit_merged(browser, f"{runs}/merged").items():
                    results["merged", key].append(value)
    rows = [
        Row(what, "ms", results["large", key], results["small", key], baseline, target)
        for key, what, baseline, target in (
            ("first", "50,000 actions, first rows", "10 actions", "<= 2"),
            ("all", "  all rows loaded", "10 actions", ""),
            ("scroll", "  frame time while scrolling, p95", "10 actions, at rest", "<= 1.5"),
            ("log", "60 MB log, last lines", "0.2 MB", "<= 2"),
            ("log scroll", "  frame time while scrolling, p95", "0.2 MB", "<= 1.5"),
            ("search", "  search of the whole log", "0.2 MB", ""),
        )
    ]
    for key, what, target in (
        ("first", "a run's log, 10,000 actions, first screen", "<= 1.5"),
        ("all", "  all read", ""),
    ):
        rows.append(Row(what, "ms", results["merged", key], results["merged", "timeline"], "its timeline", target))
    rows.append(Row("first view of a run, transferred", "kB", results["small", "bytes"], [400], "the limit", "<= 1"))
    return rows, [
        "Finished runs are written directly to the database. First rows are timed with an empty browser cache.",
        "Scrolling is 90 pixels a frame, without a GPU. Search includes a 200 ms typing delay.",
    ]
