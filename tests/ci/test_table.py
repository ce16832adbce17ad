"""The project's own stage table."""

import re
import subprocess
from pathlib import Path

import pytest
import stages_page
from ci.table import load, matches

ROOT = Path(__file__).parents[2]
TABLE = load(ROOT / ".ci" / "stages.toml")


def test_every_guard_matches_a_file():
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
    files = subprocess.run(listing, cwd=ROOT, capture_output=True, text=True, check=True).stdout.splitlines()
    guards = {guard for stage in TABLE.stages.values() for each in (stage, *stage.needs) for guard in each.guards}
    assert [guard for guard in guards if not any(matches(file, guard) for file in files)] == []


def test_a_stage_guards_the_tests_that_it_names():
    named = [(stage, path) for stage in TABLE.stages.values() for path in re.findall(r"tests/[\w/.]+", stage.run)]
    assert len(named) > 20
    assert [(stage.name, path) for stage, path in named if not stage.is_touched_by(path)] == []


def test_every_listed_skip_names_a_test():
    listed = [test.split("::") for skip in TABLE.skips for test in skip.tests]
    assert [name for file, name in listed if f"def {name}" not in (ROOT / file).read_text()] == []


@pytest.mark.parametrize(
    ("path", "wanted", "unwanted"),
    [
        ("docs/tasks/data.md", {"default"}, {"kubernetes", "s3"}),
        ("src/wingbeat/apps/knative/backend.py", {"knative", "node"}, {"fuzz", "libraries"}),
        ("src/wingbeat/engine/decide.py", {"simulation", "faults", "ha"}, {"simulation-short", "oidc"}),
        ("tests/pages/browser.py", {"browser", "oidc", "clients"}, {"s3"}),
        ("tests/storage/s3_server.py", {"s3", "helm", "node"}, {"browser"}),
        ("scripts/tool_cache.py", {"kubernetes", "helm", "s3", "install", "frameworks"}, {"fuzz"}),
        ("requirements.lock", {"lowest", "newest", "install"}, {"wheel"}),
    ],
)
def test_a_change_selects_its_stages(path, wanted, unwanted):
    selected = {stage.name for stage in TABLE.affected([path])}
    assert wanted <= selected and not unwanted & selected


def test_the_page_of_stages_is_current():
    assert stages_page.PAGE.read_text() == stages_page.render(), "run: make docs"
