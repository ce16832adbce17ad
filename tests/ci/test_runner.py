"""`.ci/run`, on small projects of its own."""

import os
import shutil
import subprocess
import sys
import tomllib
import venv
from pathlib import Path

import pytest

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
        self.write("tests/conftest.py", (ROOT / "tests" / "conftest.py").read_text())
        self.write("pytest.ini", "[pytest]\njunit_family = xunit1\n")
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
        env = os.environ | {"PYTHON": sys.executable}
        return subprocess.run([self.root / ".ci/run", *arguments], env=env, capture_output=True, text=True)

    def table(self, *arguments):
        """The exit code, and each row without its seconds."""
        done = self.run(*arguments)
        rows = done.stdout.rpartition("skipped  note\n")[2].splitlines()[:-1]
        return done.returncode, [" ".join(f"{row[:26]} {row[35:]}".split()) for row in rows]


@pytest.fixture
def project(tmp_path):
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
    project.write(".ci/traced.toml", "one = ['module.py']")
    project.define(stage("one", "pytest @mode"))
    assert project.table("one") == (0, ["one ok 1 0"])
    project.git("init")
    for changed in ("tests/test_x y.py", "src/wingbeat/module.py", ".ci/tests.toml"):
        project.git("add", ".")
        project.git("commit", "-m", "base")
        assert project.run("affected", "HEAD", "--list").stdout == ""
        project.write(changed, "[mode]\nwhy = ['other.py']")
        assert project.run("affected", "HEAD", "--list").stdout == "one\n"


def test_a_trace_names_the_files_in_which_a_stage_goes_beyond_the_gate(project):
    source = '''"""Text."""\nfrom __future__ import annotations\ndef f(x):\n "Text."\n if x:\n  return 1\n return 2\n'''
    for name in ("same", "branch", "unused"):
        project.write(f"src/wingbeat/{name}.py", source)
    (project.root / ".venv").unlink()
    venv.create(project.root / ".venv", symlinks=True)
    run = "cd src/wingbeat; env -i ../../.venv/bin/python -c 'import os, same, branch, unused; {}; os._exit(0)'"
    calls = "same.f(0); assert branch.f.__doc__; branch.f({})"
    stages = (
        stage("gate", run.format(calls.format(0)), guards=["*"], more="gate = true"),
        stage("slow", run.format(calls.format(1))),
    )
    project.define(*stages)
    project.write(".ci/traced.toml", "slow = ['old.py']")
    assert project.table("full", "--trace") == (0, ["gate ok 0 0", "slow ok 0 0"])
    assert tomllib.loads((project.root / ".ci/traced.toml").read_text()) == {"slow": ["branch.py"]}
    assert not list(project.root.glob("src/**/*.pyc"))
