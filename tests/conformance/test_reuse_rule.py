"""The cache and a recovery give the result of a fresh run, and reuse what the rule allows."""

import collections
import json
import os
import re
import sys
import uuid

import pytest
from tests.conformance.conftest import OBSERVE

from wingbeat.resources import CacheStatus


class Project:
    """A copy of the program that a test can edit. Its tasks have names of their own, and so an empty cache."""

    def __init__(self, server, folder):
        self.server, self._file = server, folder / "pipe.py"
        own = f"t{uuid.uuid4().hex[:8]}"
        self.secret = f"{own}_database"
        source = (server.programs / "reuse_rule.py").read_text()
        self._file.write_text(source.replace("reuse_rule_database", self.secret).replace('("rule', f'("{own}'))

    def edit(self, old, new):
        source = self._file.read_text()
        assert old in source
        self._file.write_text(source.replace(old, new))

    def submit(self, *arguments, options=(), recover=None):
        name = f"r{uuid.uuid4().hex[:12]}"
        label = ("--label", f"wingbeat.dev/recover-from={recover['run']}") if recover else ()
        command = ("run", "--name", name, *label, *options, "pipe.py", *map(str, arguments))
        self.server.flyte(*command, cwd=self._file.parent, PYTHONDONTWRITEBYTECODE="1")
        return name

    def run(self, *arguments, **more):
        done = self.server.finish(self.submit(*arguments, **more))
        assert done["phase"] == "SUCCEEDED", done["root"]
        return done

    def result(self, *arguments, **more):
        """Its output, and whether that was a cache hit."""
        done = self.run(*arguments, **more)
        return done["outputs"][0], "cache hit" in self.why(done)

    def why(self, done):
        return self.server.wingbeat("why", done["run"]).out

    def set_secret(self, value, *scope, replaces=False):
        if replaces:
            self.server.flyte("delete", "secret", *scope, self.secret)
        self.server.flyte("create", "secret", *scope, self.secret, "--value", value[::-1])


@pytest.fixture
def project(server, tmp_path):
    (tmp_path / "code").mkdir()
    return Project(server, tmp_path / "code")


def ran(done):
    actions = (each for name, each in done["actions"].items() if name != "a0" and each["phase"] != "RECOVERED")
    return dict(collections.Counter(each["name"].rpartition(".")[2] for each in actions))


def test_the_cache_misses_after_an_edit_of_a_helper_and_only_then(project):
    assert project.result("bill", "--n", 10) == (30, False)
    assert project.result("pinned", "--n", 10) == (30, False)
    project.edit("SIDE = 1", "SIDE = 2  # An unrelated edit")
    assert project.result("bill", "--n", 10) == (30, True)
    project.edit("3 * RATE", "5 * RATE")
    edited = project.run("bill", "--n", 10)
    assert edited["outputs"] == [50] and "`price` changed" in project.why(edited)
    assert project.result("pinned", "--n", 10) == (30, True)


def test_an_unchanged_notebook_hits(server):
    printed = server.run(sys.executable, "cached_cells.py", server.data / "flyte.yaml", uuid.uuid4().hex).out
    statuses = [server.finish(run)["root"]["cache"] for run in re.findall(r"^run (\w+)$", printed, re.M)]
    assert statuses == [CacheStatus.POPULATED, CacheStatus.HIT]


@pytest.mark.needs("bubblewrap")
def test_a_container_task_hits_until_its_command_changes(project):
    word = f"w{uuid.uuid4().hex}"
    assert [project.result("shout", "--word", word) for _ in range(2)] == [(word.upper(), False), (word.upper(), True)]
    project.edit("tr a-z A-Z", "cat")
    assert project.result("shout", "--word", word) == (word, False)


def test_each_value_of_a_variable_has_its_own_entry(project):
    results = [project.result("stage", "--n", 1, options=("--env", f"STAGE={each}")) for each in ("a", "b", "a")]
    assert results == [("a", False), ("b", False), ("a", True)]


def test_the_context_counts_only_if_it_is_read_and_the_order_of_keys_counts(project):
    first, second = project.run("contexts", "--n", 1), project.run("contexts", "--n", 1)
    assert first["outputs"] == second["outputs"] == [["acme", "3", "globex", "3", "ab", "ba"]]
    hits = [sum(each["cache"] == CacheStatus.HIT for each in done["actions"].values()) for done in (first, second)]
    assert hits == [1, 6]


def test_a_secret_counts_by_its_value_and_under_an_own_version_by_its_scope(project):
    project.set_secret("first value")
    for task in ("database", "pinned_database"):
        assert project.result(task, "--n", 1) == ("first value", False)
    project.set_secret("second value", replaces=True)
    assert project.result("database", "--n", 1) == ("second value", False)
    assert project.result("pinned_database", "--n", 1) == ("first value", True)
    project.set_secret("third value", "--project", "default", "--domain", "development")
    assert project.result("pinned_database", "--n", 1) == ("third value", False)


def test_a_reusable_worker_does_not_serve_the_old_value_of_a_secret(project):
    project.set_secret("first value")
    assert project.run("warm_database")["outputs"] == ["first value"]
    project.set_secret("second value", replaces=True)
    assert project.run("warm_database")["outputs"] == ["second value"]


def test_what_a_worker_has_read_once_counts_for_its_later_actions(project, tmp_path):
    assert [project.run("warm_price", "--n", n)["outputs"] for n in (1, 2)] == [[1], [2]]
    command = ("run", "--json", "--config", project.server.data / "flyte.yaml", "--domain", "production")
    done = project.server.run("wingbeat", *command, "pipe.py", "warm_price", "--n", "2", cwd=tmp_path / "code")
    assert json.loads(done.out)["outputs"] == {"o0": 200}


def test_the_name_of_an_uploaded_file_counts(project, tmp_path):
    for name in ("jan.csv", "feb.csv"):
        (tmp_path / name).write_text("equal")
        assert project.result("file_name", "--rows", tmp_path / name) == (name, False)
    assert project.result("file_name", "--rows", tmp_path / "jan.csv") == ("jan.csv", True)


def test_a_replaced_input_is_a_miss_even_with_an_older_time_and_below_a_cached_parent(project, tmp_path):
    (rows := tmp_path / "rows").write_text("1 2")
    assert project.result("sum_of", "--path", rows) == (3, False)
    assert project.result("sum_of", "--path", rows) == (3, True)
    (other := tmp_path / "other").write_text("4 5")
    os.utime(other, (1, 1))
    other.replace(rows)
    assert project.result("sum_of", "--path", rows) == (9, False)


def test_an_overwritten_output_is_a_miss(project, tmp_path):
    assert project.run("overwrites", "--path", tmp_path / "number")["outputs"] == [[1, 2, 1]]


@pytest.mark.parametrize("task", ["through_table", "prepares", "prepares_in_a_shell"])
def test_a_call_runs_after_an_edited_task_or_parent_has_written_outside(project, tmp_path, task):
    call = (task, "--table", tmp_path / "table")
    unchanged = project.run(*call, recover=project.run(*call))
    assert ran(unchanged) == {}
    project.edit("RATE = 1", "RATE = 2")
    assert project.run(*call, recover=unchanged)["outputs"] == [200]


@pytest.mark.parametrize("how", ["folder", "file", "table", "nothing"])
def test_a_call_runs_after_an_unchanged_parent_has_destroyed_what_it_wrote(project, tmp_path, how):
    call = ("resets", "--folder", tmp_path / "staging", "--how", how)
    again = project.run(*call, recover=project.run(*call))
    assert (again["outputs"], ran(again)) == ([7], {} if how == "nothing" else {"fill": 1})


def test_a_task_that_had_caught_a_failure_runs_again(project, tmp_path):
    call = ("above_a_failure", "--table", table := tmp_path / "table")
    first = project.run(*call)
    table.write_text("20")
    assert (first["outputs"], project.run(*call, recover=first)["outputs"]) == ([-1], [20])


def test_a_task_that_read_its_runs_name_or_whose_folder_has_grown_runs_again(project):
    first = project.run("named_and_grown")
    project.edit("RATE = 1", "RATE = 2")
    edited = project.run("named_and_grown", recover=first)
    assert edited["outputs"] == [[edited["run"], "a", "b2"]]


def test_the_random_name_of_an_uploaded_temporary_file_does_not_count(project):
    assert ran(project.run("uploads", recover=project.run("uploads"))) == {}


def test_a_parallel_branch_and_the_other_items_of_a_map_keep_their_results(project):
    branches, maps = project.run("branches"), project.run("maps")
    project.edit("SIDE = 1", "SIDE = 2")
    assert ran(project.run("branches", recover=branches)) == {"side": 1}
    again = project.run("maps", recover=maps)
    assert again["outputs"] == [[3, 11, 21, 31]]
    assert ran(again) == {"item": 1 if OBSERVE else 2}, "the second map waits for the first, which changes no file"


@pytest.mark.slow
def test_a_restart_of_the_server_in_a_recovery_changes_no_decision(start_server, tmp_path):
    server = start_server()
    project = Project(server, tmp_path)
    first = server.finish(project.submit("fan_out", "--n", 300), timeout=600)
    project.edit("SIDE = 1", "SIDE = 2")
    run = project.submit("fan_out", "--n", 300, recover=first)
    server.until(run, lambda actions: any(each["phase"] == "RECOVERED" for each in actions))
    server.stop()
    server.up()
    assert ran(server.finish(run, timeout=600)) == {"side": 1}


def test_a_variable_that_the_server_passes_on_counts(start_server, tmp_path):
    server = start_server("--pass-env", "STAGE", STAGE="test")
    project = Project(server, tmp_path)
    assert [project.result("stage", "--n", 1) for _ in range(2)] == [("test", False), ("test", True)]
    server.stop()
    server.up(STAGE="live")
    assert project.result("stage", "--n", 1) == ("live", False)
