"""The results table of an experiment in a Git repository, in the console and in the terminal."""

import csv
import io
import json
import shutil
import sys

import pytest
from playwright.sync_api import expect
from tests.support.server import Server

from .conftest import PROGRAMS, PROJECT, button, heading_says, region, watched_page
from .test_accessibility import audit, fits_a_phone

pytestmark = [pytest.mark.browser, pytest.mark.slow]
TASK = f"{PROJECT}/tasks/tune.train"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """A sweep of four rates, of which one fails; its recovery; and two single calls, before and after an edit."""
    home = tmp_path_factory.mktemp("results")
    server = Server(home / "data", home)
    server.programs = home / "project"
    server.programs.mkdir()
    file = server.programs / "tune.py"
    shutil.copy(PROGRAMS / "tune.py", file)
    author = ("-c", "user.name=test", "-c", "user.email=test@example.org")
    for words in (("init",), ("add", "tune.py"), (*author, "commit", "-m", "Start")):
        server.run("git", *words)
    server.commit = server.run("git", "rev-parse", "--short=12", "HEAD").out.strip()

    def run(name, *arguments):
        server.run("wingbeat", "run", "--config", server.data / "flyte.yaml", "--name", name, *arguments)

    server.up()
    try:
        run("sweep", "tune.py", "sweep", "--rates", "[0.0001, 0.01, 0.1, 5]")
        run("again", "--recover", "sweep", "tune.py", "sweep", "--rates", "[0.0001, 0.01, 0.1]")
        server.flyte("run", "--name", "before", "tune.py", "train", "--config", '{"lr": 0.001}')
        server.finish("before")
        file.write_text(file.read_text().replace("PENALTY = 0.5", "# Lower.\nPENALTY = 0.25"))
        run("after", "tune.py", "train", "--config", '{"lr": 0.001}')
        yield server
    finally:
        server.stop()


@pytest.fixture
def page(chromium, server):
    with watched_page(chromium, server.url) as page:
        yield page


def results(server, *arguments, **options):
    return server.run("wingbeat", "results", "--config", server.data / "flyte.yaml", *arguments, **options)


def losses(page):
    return region(page, "Results").locator("tbody td:nth-child(4)")


def test_the_command_prints_the_table_as_text_json_and_csv(server):
    rows = json.loads(results(server, "train", "--sort", "loss", "-o", "json").out)
    assert [row.get("output.loss") for row in rows] == [0.5, 1.25, 1.5, 1.5, 2.5, None]
    assert (rows[0]["input.config.lr"], rows[0]["commit"], rows[-1]["phase"]) == (0.01, server.commit, "failed")
    by_run = {row["run"]: row for row in rows}
    assert (by_run["after"]["commit"], by_run["before"]["commit"]) == (f"{server.commit}-dirty", server.commit)
    assert (
        by_run["after"]["edit"] == "tune.py:12 PENALTY = 0.25; tune.py:11 # Lower." and "edit" not in by_run["before"]
    )

    text = results(server, "tune.train", "--sort", "loss", "--desc", "--limit", "2", "--where", "lr<0.1")
    head, first, _, same = text.out.splitlines()
    assert "config.lr" in head and "epochs" not in head and same == "Same in all calls: config.epochs=3"
    assert first.startswith("sweep/") and " 2.5 " in first and "raise --limit" in text.err

    sheet = list(csv.DictReader(io.StringIO(results(server, "train", "--where", "model=cnn", "-o", "csv").out)))
    assert [(row["run"], row["output.loss"], row["output.note"]) for row in sheet] == [
        ("after", "1.25", "'=1+cnn"),
        ("before", "1.5", "'=1+cnn"),
    ]
    refused = results(server, "train", "--sort", "accuracy", check=False)
    assert refused.code and "no column 'accuracy'" in refused.err and "output.loss" in refused.err
    assert "these tasks have: tune.sweep, tune.train" in results(server, "trian", check=False).err
    assert len(json.loads(results(server, "train", "--where", f"commit={server.commit[:7]}", "-o", "json").out)) == 6


def test_the_table_is_sorted_filtered_and_compared_by_keyboard(page):
    page.goto(TASK)
    table = region(page, "Results")
    expect(table).to_contain_text("Same in all calls: config.epochs=3")
    table.get_by_role("button", name="output loss").press("Enter")
    expect(losses(page)).to_have_text(["0.5", "1.25", "1.5", "1.5", "2.5", ""])
    page.keyboard.press("Enter")
    expect(losses(page)).to_have_text(["2.5", "1.5", "1.5", "1.25", "0.5", ""])
    expect(table.locator(".recharts-scatter-symbol")).to_have_count(5)
    audit(page, "results")
    fits_a_phone(page, "results")

    page.get_by_label("Filter results").fill("lr")
    page.keyboard.press("Enter")
    expect(table.get_by_role("alert")).to_contain_text("is not a condition")
    page.get_by_label("Filter results").fill("lr<0.01 loss<2")
    page.keyboard.press("Enter")
    expect(losses(page)).to_have_text(["1.5", "1.25"])
    expect(page.get_by_label("Filter results")).to_be_focused()
    for run in ("before", "after"):
        page.get_by_label(f"Select {run}/a0").press("Space")
    page.reload()
    expect(losses(page)).to_have_text(["1.5", "1.25"])
    button(page, "Compare").press("Enter")
    changes = region(page, "Changes in code")
    expect(changes.locator("del")).to_have_text("PENALTY = 0.5")
    expect(changes.locator("ins")).to_have_text(["# Lower.", "PENALTY = 0.25"])
    expect(region(page, "Outputs")).to_contain_text("1.25")
    audit(page, "compare-calls")
    fits_a_phone(page, "compare-calls")


def test_a_call_of_a_sweep_is_rerun_with_another_input_and_its_own_code(page, server):
    page.goto(f"{TASK}?where=phase%3Dfailed")
    button(region(page, "Results"), "Rerun").click()
    expect(page.locator("#input_config_lr")).to_have_value("5.0")
    page.locator("#input_config_lr").fill("1.0")
    page.get_by_label("Run name").fill("mended")
    button(page, "Start run").dblclick()
    heading_says(page, "mended")
    assert server.finish("mended")["phase"] == "SUCCEEDED"
    (row,) = json.loads(results(server, "train", "--where", "lr=1", "-o", "json").out)
    assert (row["input.config.model"], row["output.loss"], row["commit"]) == ("mlp", 2.5, server.commit)
    assert page.request.get("/wingbeat/v1/default/development/follow-ups?run=sweep").json() == [
        {"run": "again", "phase": "succeeded", "recovers": True}
    ]


def test_a_rerun_keeps_its_edit_and_a_new_module_is_not_the_commit(server):
    server.flyte("rerun", "after", "--name", "repeated")
    server.finish("repeated")
    server.run("git", "checkout", "tune.py")
    (server.programs / "helper.py").write_text("")
    (server.programs / "start.py").write_text(
        "import flyte, helper, sys, tune\n"
        "flyte.init_from_config(sys.argv[1])\n"
        "flyte.run(tune.train, tune.Config()).wait()\n"
    )
    server.run(sys.executable, "start.py", server.data / "flyte.yaml")
    imported, repeated = json.loads(results(server, "train", "--limit", "2", "-o", "json").out)
    assert repeated["edit"].startswith("tune.py:12 PENALTY = 0.25") and repeated["run"] == "repeated"
    assert imported["commit"] == f"{server.commit}-dirty"
