"""`.ci/run`, on small projects of its own."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from tests.ci.inventory import stages_by_test

ROOT = Path(__file__).parents[2]
NEEDS = """
[needs]
present.check = "true"
absent.check = "echo first; echo no such device; false"
only = { check = "true", exclusive = true }
"""


def stage(name, run="true", needs=(), guards=(), more=""):
    return f"[stages.{name}]\nabout = ''\nseconds = 1\n{run = }\nneeds = {[*needs]}\nguards = {[*guards]}\n{more}\n"


class Project:
    def __init__(self, root):
        self.root = root
        shutil.copytree(ROOT / "scripts" / "ci", root / "scripts" / "ci")
        shutil.copytree(ROOT / ".ci", root / ".ci", ignore=shutil.ignore_patterns("results", "*.toml"))
        shutil.copytree(ROOT / "tests" / "support", root / "tests" / "support")
        self.write("tests/conftest.py", (ROOT / "tests" / "conftest.py").read_text())
        self.write("pytest.ini", "[pytest]\njunit_family = xunit1\naddopts = --import-mode=importlib\n")
        self.write("Makefile", "setup:\n")
        self.write(".gitignore", "__pycache__\n.ci/results\n")
        (root / ".venv").symlink_to(sys.prefix)

    def write(self, name, text=""):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def define(self, *parts):
        self.write(".ci/stages.toml", "".join([*parts, NEEDS]))

    def git(self, *arguments):
        options = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
        subprocess.run(["git", *options, *arguments], cwd=self.root, check=True, capture_output=True)

    def run(self, *arguments):
        # In the shared temporary folder, an inner pytest would spend minutes deleting what earlier stages left.
        env = os.environ | {"PYTHON": sys.executable, "PYTEST_DEBUG_TEMPROOT": str(self.root.parent)}
        return subprocess.run([self.root / ".ci/run", *arguments], env=env, capture_output=True, text=True)

    def table(self, *arguments):
        """The exit code, and each row without its seconds."""
        done = self.run(*arguments)
        rows = done.stdout.rpartition("skipped  note\n")[2].splitlines()[:-1]
        return done.returncode, [" ".join(f"{row[:26]} {row[42:]}".split()) for row in rows]


@pytest.fixture
def project(tmp_path, starts_processes):
    return Project(tmp_path / "a project")


def test_the_gate_runs_by_default_and_any_failing_command_fails_its_stage(project):
    gate = "gate = true"
    project.define(stage("good", more=gate), stage("bad", "false; true", more=gate), stage("other"))
    assert project.table() == (1, ["good ok 0 0", "bad FAILED 0 0 exit code 1"])
    assert project.table("good", "other") == (0, ["good ok 0 0", "other ok 0 0"])


def test_a_stage_without_its_need_is_not_run_and_fails_the_run(project):
    project.define(stage("one", "touch ran", needs=["present", "absent"]))
    assert project.table("one") == (1, ["one NOT RUN 0 0 needs absent: no such device"])
    assert not (project.root / "ran").exists()


def test_only_a_listed_skip_on_a_host_without_its_need_passes(project):
    for name in ("listed", "possible", "unlisted"):
        project.write(f"tests/test_{name}.py", "import pytest\ndef test_a(): pytest.skip('why')\ndef test_b(): pass\n")
    project.write("tests/test_module.py", "import pytest\npytest.importorskip('no_such_module')\n")
    skips = "[[skips]]\nreason = ''\ntests = ['tests/test_{}.py::test_a']\nwithout = '{}'\n"
    stages = stage("listed", "pytest tests/test_listed.py"), stage("all", "pytest tests")
    project.define(*stages, skips.format("listed", "absent"), skips.format("possible", "present"))
    assert project.table("full") == (1, ["listed ok 2 1", "all FAILED 7 4 skips not listed in .ci/stages.toml: 3"])
    assert "unlisted skip: tests/test_unlisted.py::test_a: why" in (project.root / ".ci/results/all/log").read_text()


def test_stages_run_side_by_side_unless_they_share_an_exclusive_need_or_run_alone(project):
    meet = "touch {}; timeout 60 sh -c 'until [ -e {} ]; do sleep 0.05; done'"
    hold = "mkdir held; sleep 0.3; rmdir held"
    pair = stage("a", meet.format("a", "b")), stage("b", meet.format("b", "a"))
    project.define(*pair, stage("c", hold, ["only"]), stage("d", hold, ["only"]), stage("e", hold, more="alone = true"))
    assert project.table("a", "b") == (0, ["a ok 0 0", "b ok 0 0"])
    assert project.table("c", "d", "e") == (0, ["c ok 0 0", "d ok 0 0", "e ok 0 0"])


def test_affected_sees_commits_edits_new_files_and_the_old_name_of_a_moved_file(project):
    guarded = [stage(name, guards=[f"src/{name}"]) for name in ("committed", "edited", "new", "moved", "edit")]
    short = stage("short", guards=["@all"], more="part_of = 'edited'")
    project.define(*guarded, short, "[paths]\nall = ['src/*']\n")
    for name in ("committed", "edited", "moved", "edit"):
        project.write(f"src/{name}/é x.py", name)
    for step in (["init"], ["add", "."], ["commit", "-m", "base"], ["tag", "base"]):
        project.git(*step)
    assert project.run("affected", "base").stdout == "no stage is affected\n"
    project.write("src/committed/é x.py", "changed")
    project.git("mv", "src/moved", "elsewhere")
    project.git("commit", "-am", "change")
    assert project.run("affected", "base", "--list").stdout.split() == ["committed", "moved", "short"]
    project.write("src/edited/é x.py", "changed")
    project.write("src/new/a.py")
    assert project.run("affected", "base", "--list").stdout.split() == ["committed", "edited", "new", "moved"]


@pytest.mark.parametrize(
    ("arguments", "words"),
    [(["nope"], "unknown stage 'nope'"), (["affected"], "takes one commit"), (["affected", "nope"], "git diff failed")],
)
def test_a_wrong_selection_is_refused(project, arguments, words):
    project.define(stage("one"))
    done = project.run(*arguments)
    assert done.returncode == 2 and words in done.stderr


def test_a_new_stage_and_one_with_other_commands_are_affected(project):
    project.define(stage("same"), stage("edited"))
    for step in (["init"], ["add", "."], ["commit", "-m", "base"]):
        project.git(*step)
    project.define(stage("same"), stage("edited", run="false"), stage("new"))
    assert project.run("affected", "HEAD", "--list").stdout.split() == ["edited", "new"]


@pytest.mark.parametrize(
    ("table", "words"),
    [
        (stage("one").replace("needs = []", ""), "lacks 'needs'"),
        (stage("one", guards=["@nope"]), "'@nope'; define them under [paths]"),
        (stage("one", "pytest @nope"), "'@nope'; list them in tests.toml"),
        (stage("one", more="gates = true"), "gates"),
    ],
)
def test_a_wrong_table_is_explained(project, table, words):
    project.define(table)
    done = project.run("--list")
    assert done.returncode == 2 and words in done.stderr


def test_failed_tests_are_named_above_the_table(project):
    project.write(
        "tests/test_x.py", "def test_a(): raise OSError('no\\nmore')\ndef test_b(): pass\ndef test_c(x): pass"
    )
    project.define(stage("one", "pytest tests"))
    first, second = project.run("one").stdout.splitlines()[-5:-3]
    assert first == "failed in one: tests/test_x.py::test_a: OSError: no"
    assert second.startswith("failed in one: tests/test_x.py::test_c: failed on setup")


def test_an_optional_stage_runs_only_when_it_is_named(project):
    project.define(stage("usual"))
    for step in (["init"], ["add", "."], ["commit", "-m", "base"]):
        project.git(*step)
    project.define(stage("usual", "true; true"), stage("extra", guards=["*"], more="optional = true"))
    for selection in (["full"], ["slow"], ["affected", "HEAD"]):
        assert project.run(*selection, "--list").stdout.split() == ["usual"]
    assert project.table("extra") == (0, ["extra ok 0 0"])


def test_a_stage_runs_and_guards_its_listed_tests(project):
    project.write("tests/test_x y.py", "def test_a(): pass\ndef test_b(): assert False")
    project.write(".ci/tests.toml", "[mode]\nwhy = ['test_x y.py::test_a']\nagain = ['test_x y.py::test_a']")
    project.define(stage("one", "pytest @mode"))
    assert project.table("one") == (0, ["one ok 1 0"])
    project.git("init")
    for changed in ("tests/test_x y.py", ".ci/tests.toml"):
        project.git("add", ".")
        project.git("commit", "-m", "base")
        assert project.run("affected", "HEAD", "--list").stdout == ""
        project.write(changed, "[mode]\nwhy = ['other.py']")
        assert project.run("affected", "HEAD", "--list").stdout == "one\n"


def test_a_scheduled_stage_is_not_in_full_and_its_part_of_the_gate_is(project):
    short = stage("short", more="gate = true\npart_of = 'long'")
    project.define(short, stage("usual"), stage("long", more="scheduled = true"))
    listed = [project.run(group, "--list").stdout.split() for group in ("full", "slow", "scheduled")]
    assert listed == [["short", "usual"], ["usual"], ["long"]]


def test_cpu_seconds_include_processes_that_lost_their_parent(project):
    project.write("spin.py", "import os, time\nprint(os.getpid())\nwhile time.process_time() < 0.6: pass")
    project.define(stage("one", "pid=$(.venv/bin/python spin.py &); while kill -0 $pid; do sleep 0.1; done"))
    row = project.run("one").stdout.splitlines()[-2].split()
    recorded = float((project.root / ".ci/results/one/cpu-seconds").read_text())
    assert recorded >= 0.6 and (row[1], row[3]) == ("ok", f"{recorded:.0f}")


def test_make_test_refuses_a_test_that_starts_python_without_the_fixture(project):
    tests = [f"def test_{name}: subprocess.run([sys.executable, '-V'])" for name in ("a()", "b(starts_processes)")]
    project.write(
        "tests/test_x.py", "\n".join(["import subprocess, sys", *tests, "def test_c(): subprocess.run('true')"])
    )
    project.define(*(stage(name, f"pytest tests --stage {name}") for name in ("default", "processes")))
    assert project.table("full") == (1, ["default FAILED 2 0 exit code 1", "processes ok 1 0"])
    log = (project.root / ".ci/results/default/log").read_text()
    assert "1 failed, 1 passed" in log and "use the fixture `starts_processes`" in log


def test_a_lone_surrogate_in_a_report_does_not_crash_a_worker(project):
    project.write("tests/test_x.py", "import logging\ndef test_a(): logging.error('\\udcff'); raise OSError('no')")
    project.define(stage("one", "pytest tests -n1 --dist loadgroup"))
    assert "failed in one: tests/test_x.py::test_a: OSError: no\n" in project.run("one").stdout


def test_the_inventory_finds_each_way_to_leave_a_test_out(project):
    tests = "import pytest\ndef test_a(): pass\n@pytest.mark.slow\ndef test_b(): pass\n"
    tests += "def test_c(starts_processes): pass\n"
    for name in ("gate", "keyword", "ignored", "optional", "hidden/test_x"):
        project.write(f"tests/test_{name}.py", tests)
    project.write("tests/test_hidden/conftest.py", "collect_ignore = ['test_x.py']")
    project.write("Makefile", "test:\n\ttouch ran\n\t@.venv/bin/pytest --stage default\n")
    slow = "touch ran; isolated pytest -m slow -k 'not keyword' --ignore=tests/test_{ignored,optional}.py"
    named = stage("named", "MODE=1 pytest tests/test_{gate,keyword,ignored}.py::test_c")
    project.define(
        stage("default", "make -s test"), stage("slow", slow), named, stage("x", "pytest", more="optional = true")
    )
    found = stages_by_test(project.root)
    assert [found[f"tests/test_gate.py::test_{name}"] for name in "abc"] == [{"default"}, {"slow"}, {"named"}]
    assert {test.removeprefix("tests/test_") for test, stages in found.items() if not stages} == {
        *("keyword.py::test_b", "ignored.py::test_b", "optional.py::test_b", "optional.py::test_c"),
        "hidden/test_x.py",
    }
    assert not (project.root / "ran").exists()
