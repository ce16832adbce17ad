"""The project's own stage table."""

import re
import subprocess
import tomllib
from pathlib import Path

import pytest
import stages_page
from ci.table import load, matches
from packaging.requirements import Requirement
from tests.ci.inventory import stages_by_test

ROOT = Path(__file__).parents[2]
TABLE = load(ROOT / ".ci" / "stages.toml")
LISTS = tomllib.loads((ROOT / ".ci" / "tests.toml").read_text())


@pytest.mark.timeout(600)
def test_every_test_runs_in_a_stage(starts_processes):
    found = stages_by_test(ROOT)
    assert found["tests/ci/test_table.py::test_every_test_runs_in_a_stage"] == {"processes"}
    assert [test for test, stages in found.items() if not stages] == [], "select them in .ci/stages.toml"


def test_every_guard_matches_a_file():
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
    files = subprocess.run(listing, cwd=ROOT, capture_output=True, text=True, check=True).stdout.splitlines()
    guards = {guard for stage in TABLE.stages.values() for each in (stage, *stage.needs) for guard in each.guards}
    assert [guard for guard in guards if not any(matches(file, guard) for file in files)] == []


def test_a_stage_guards_the_tests_that_it_names():
    named = [
        (stage, path)
        for stage in TABLE.stages.values()
        if not stage.optional
        for path in re.findall(r"tests/[\w/.]+", stage.run)
    ]
    assert len(named) > 20
    assert [(stage.name, path) for stage, path in named if not stage.is_touched_by(path)] == []


def test_every_listed_skip_names_a_test():
    listed = [test.split("::") for skip in TABLE.skips for test in skip.tests]
    assert [name for file, name in listed if f"def {name}" not in (ROOT / file).read_text()] == []


def test_every_listed_test_exists():
    listed = [test.partition("::") for groups in LISTS.values() for group in groups.values() for test in group]
    assert [file for file, _, _ in listed if not (ROOT / "tests" / file).exists()] == []
    assert [
        name for file, _, name in listed if name and f"def {name}(" not in (ROOT / "tests" / file).read_text()
    ] == []


def test_every_direct_dependency_has_tests_that_run_with_its_other_versions():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    declared = [
        *project["dependencies"],
        *(each for extra in project["optional-dependencies"].values() for each in extra),
    ]
    assert {name for names in LISTS["dependencies"] for name in names.split()} == {
        Requirement(x).name for x in declared
    }


@pytest.mark.parametrize(
    ("stage", "test"),
    [
        ("dependencies", "control/test_scheduler.py::test_a_stored_six_field_trigger_keeps_firing_and_warns_once"),
        (
            "dependencies",
            "images/test_layers.py::test_of_pip_packages__a_replaced_module_does_not_run_the_earlier_bytecode",
        ),
        ("dependencies", "cli/test_everyday.py::test_tasks_apps_and_commands_work_without_linux_interfaces"),
        ("dependencies", "golden/test_apps.py"),
        (
            "auth",
            "conformance/test_tracked.py::test_a_tracked_run_is_read_back_and_shown_at_the_link_that_the_cli_prints",
        ),
        ("auth", "conformance/test_apps.py::test_a_streamlit_page_is_served_with_its_files"),
        ("auth", "conformance/test_ending.py::test_aborting_a_run_ends_all_of_its_actions_with_the_reason"),
    ],
)
def test_a_test_that_failed_only_in_a_mode_still_runs_in_it(stage, test):
    file, _, name = f"tests/{test}".partition("::")
    assert name in (ROOT / file).read_text()
    assert {file, f"tests/{test}"} & set(TABLE.stages[stage].run.split())


def test_the_stage_dependencies_finds_the_python_of_the_containerfile():
    printed = subprocess.check_output(["bash", "-c", ". .ci/functions.sh; image_python"], cwd=ROOT, text=True)
    assert f"/python:{printed.strip()}-slim" in (ROOT / "deploy" / "Containerfile").read_text()


@pytest.mark.parametrize(
    ("path", "wanted", "unwanted"),
    [
        ("docs/tasks/data.md", {"default"}, {"kubernetes", "s3"}),
        ("src/wingbeat/apps/knative/backend.py", {"kubernetes-slow", "node"}, {"faults", "libraries"}),
        ("src/wingbeat/engine/decide.py", {"simulation", "faults", "ha"}, {"oidc"}),
        ("tests/pages/browser.py", {"browser", "oidc", "ingress"}, {"s3"}),
        ("tests/storage/s3_server.py", {"s3", "cluster", "node"}, {"browser"}),
        ("scripts/tool_cache.py", {"kubernetes", "node", "s3", "install", "frameworks"}, {"faults"}),
        ("requirements.lock", {"dependencies", "install"}, {"wheel"}),
    ],
)
def test_a_change_selects_its_stages(path, wanted, unwanted):
    selected = {stage.name for stage in TABLE.affected([path])}
    assert wanted <= selected and not unwanted & selected


def test_the_page_of_stages_is_current():
    assert stages_page.PAGE.read_text() == stages_page.render(), "run: make docs"
