"""`wingbeat why` on real runs."""

import pytest


@pytest.mark.submits("failures", "child_fails", options=("--name", "to-explain"))
def test_the_story_of_a_failed_run_leads_to_the_child_that_failed(server, outcome):
    assert outcome.details["phase"] == "FAILED"
    told = why(server, "to-explain")
    assert "Why: FeatherError: " in told.text and "Children: 1 failed" in told.text
    child = told.text.rpartition("Next: wingbeat why ")[2].split()[0]
    assert f"{child}  raises  failed" in why(server, child).text


def test_a_run_that_is_not_there_is_named_with_what_to_do(server):
    missing = why(server, "no-such-run", check=False)
    assert missing.code == 1
    assert "run 'no-such-run' not found in default/development" in missing.text
    assert f"Next:  flyte --config {server.data}/flyte.yaml get run" in missing.text


@pytest.mark.submits("missing_package", "main")
def test_a_missing_module_is_named_with_how_to_add_it(server, outcome):
    line = why(server, outcome.run).out.splitlines()[1]
    assert "No module named 'a_package_that_nobody_has'" in line and "with_pip_packages" in line


@pytest.mark.submits("ignored_options", "main")
def test_an_option_that_children_do_not_get_is_one_warning_on_the_run(server, outcome):
    assert outcome.details["phase"] == "SUCCEEDED"
    (warning,) = [line for line in why(server, outcome.run).out.splitlines() if " is ignored" in line]
    assert "task roomy.double: shared memory size '1Gi' is ignored" in warning


def why(server, action, **more):
    return server.run("wingbeat", "why", action, "--data-dir", str(server.data), **more)


@pytest.mark.submits("failures", "child_fails", options=("--name", "to-explain"))
def test_prune_says_what_would_go_and_changes_nothing(server, outcome):
    data = ("--data-dir", str(server.data))
    told = server.run("wingbeat", "prune", "--dry-run", "--older-than", "0", "--only", "logs", *data)
    assert "logs; the run" in told.text and "Nothing was changed." in told.text
    told = server.run("wingbeat", "prune", "--dry-run", "to-explain", *data)
    assert "1 run with its data and logs" in told.text and "Nothing was changed." in told.text
    assert why(server, "to-explain").code == 0 and outcome.logs()


def test_a_new_data_folder_preloads_only_tested_libraries(server):
    runs = [server.go("preloaded", "main") for _ in range(2)]
    assert [run["outputs"] for run in runs] == [[2]] * 2
    assert "preloaded numpy; imported by each attempt: jmespath (not tested" in why(server, runs[1]["run"]).flat
