"""Saves the console's pictures for the manual. Run `python -m tests.console.pictures` after `make setup`."""

import datetime as dt
import sqlite3
import tempfile
from pathlib import Path

from flyteidl2.task.run_pb2 import RunSpec
from playwright.sync_api import Page, expect, sync_playwright
from tests.pages.browser import find

from wingbeat.database.times import to_micros
from wingbeat.resources import ActionPhase

from .billing import billing_server
from .conftest import FLAGS, LAB, PROGRAMS, PROJECT, Shop, watched_page

FOLDER = Path(__file__).parents[2] / "docs" / "images"
WIDTH = 1360
PICTURES = {  # The path, what to click, a text that shows that the view has loaded, and the height.
    "run": (f"{PROJECT}/runs/weekly-forecast?tab=data", "shard=5", "o0", 700),
    "compare": (f"{LAB}/runs/sweep-deep/compare", "Outputs", "lab.fit", 735),
}
BILLING_PICTURES = {
    "overview": ("/v2/overview?hours=1", "Load now", "Refund 45 euros?", 690),
    "code": (f"{PROJECT}/runs/april", "rates.py, line 8", "failed here", 600),
}


def save(page: Page, name: str) -> None:
    path, click, text, height = (PICTURES | BILLING_PICTURES)[name]
    page.set_viewport_size({"width": WIDTH, "height": height})
    page.goto(path)
    page.get_by_text(click, exact=True).click()
    expect(page.get_by_text(text).last).to_be_visible()
    expect(page.locator("[aria-busy]")).to_have_count(0)
    page.evaluate("scrollTo(0, 0)")
    page.mouse.move(0, 0)
    page.screenshot(path=FOLDER / f"console-{name}.png", animations="disabled")


def make_history(server: Shop) -> None:
    """Gives a daily trigger a past with failures and an outage, from copies of one run."""
    server.flyte("deploy", "nightly.py", "env", cwd=PROGRAMS)
    server.wingbeat("backfill", "daily", "--from", "2020-01-01", "--to", "2020-01-01")
    server.flyte("update", "trigger", "daily", "nightly.load", "--activate")
    today = dt.datetime.now(dt.UTC).replace(hour=6, minute=0, second=0, microsecond=0)
    days = [today - dt.timedelta(days=age) for age in range(130)]
    with sqlite3.connect(server.data / "wingbeat.db") as db:
        db.row_factory = sqlite3.Row
        run = dict(db.execute("SELECT * FROM actions WHERE trigger_name = 'daily'").fetchone())
        db.execute("UPDATE trigger_revisions SET created_at = ? WHERE name = 'daily'", [to_micros(days[-1])])
        key, missed = ("local", "default", "development", "nightly.load", "daily"), days[23:27]
        tick = (*key, to_micros(missed[0]), to_micros(missed[-1]), len(missed))
        db.execute("INSERT INTO trigger_ticks VALUES (?, ?, ?, ?, ?, ?, ?, ?, 'missed', '', '')", tick)
        for age, due in enumerate(days):
            phase = ActionPhase.FAILED if age in (8, 47, 48, 95) else ActionPhase.SUCCEEDED
            spec, name = RunSpec(run_start_time=due).SerializeToString(), f"daily-{due:%m-%d}"
            copy = run | {"run": name, "created_at": to_micros(due), "phase": int(phase), "run_spec": spec}
            if due not in missed and due < dt.datetime.now(dt.UTC):
                db.execute(f"INSERT INTO actions VALUES ({', '.join('?' * len(copy))})", [*copy.values()])


def save_schedule(page: Page) -> None:
    page.set_viewport_size({"width": 1100, "height": 800})
    page.goto(f"{PROJECT}/triggers/nightly.load/daily")
    page.get_by_text("Select missed and failed").click()
    page.mouse.move(0, 0)
    page.locator(".schedule").screenshot(path=FOLDER / "console-schedule.png")


def main() -> None:
    FOLDER.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as home, sync_playwright() as playwright:
        server = Shop(Path(home, "data"), Path(home), "--cpus", "5", "--memory", "8Gi", "--queues", "serial=1")
        server.up()
        try:
            server.start_runs()
            chromium = playwright.chromium.launch(executable_path=find(), args=[*FLAGS, "--disable-lcd-text"])
            with watched_page(chromium, server.url) as page:
                for name in PICTURES:
                    save(page, name)
                make_history(server)
                save_schedule(page)
        finally:
            server.stop()
        with billing_server(Path(home, "billing")) as server, watched_page(chromium, server.url) as page:
            for name in BILLING_PICTURES:
                save(page, name)


if __name__ == "__main__":
    main()
