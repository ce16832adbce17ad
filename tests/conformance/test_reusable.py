"""Reusable environments: the SDK's `flyte.ReusePolicy`, many actions in warm processes."""

import pytest


@pytest.mark.submits("warm", "many", "--n", "20")
def test_actions_of_a_reusable_environment_share_its_processes(outcome):
    assert 1 <= len(set(outcome.outputs[0])) <= 2
    logs = [outcome.logs(name) for name, action in outcome.actions.items() if action["name"].endswith("where")]
    spoken = [[line for line in log.splitlines() if "speaks" in line] for log in logs]
    assert all(len(lines) == 1 for lines in spoken), "each says one thing, in its own log"
    assert len({lines[0] for lines in spoken}) == 20


@pytest.mark.submits("warm", "some_fail")
def test_one_that_fails_leaves_its_neighbours_alone(outcome):
    assert outcome.outputs[0][0::3] == ["0", "3"] and "two is too many" in outcome.outputs[0][2]
    assert {a["phase"] for a in outcome.named("fragile")} == {"SUCCEEDED", "FAILED"}


@pytest.mark.submits("warm", "one_kills")
def test_of_those_whose_process_dies_only_the_one_that_killed_it_fails(outcome):
    assert outcome.outputs[0] == ["0", "1", "RuntimeUserError", "3"]
    failed = next(a for a in outcome.named("deadly") if a["phase"] == "FAILED")
    assert failed["error"]["code"] == "ExitCode3"
    assert {a["attempts"] for a in outcome.named("deadly")} == {1}, "retries are the user's"


@pytest.mark.submits("warm", "singles")
def test_an_action_alone_in_its_process_finds_its_own_variables_and_has_the_output_of_its_subprocesses(outcome):
    for name in [name for name, action in outcome.actions.items() if action["name"].endswith("alone")]:
        assert f"{name} {name} 0" in outcome.outputs[0]
        assert outcome.logs(name).count("shell of") == 1


@pytest.mark.submits("warm", "two_ask")
def test_actions_in_one_process_get_the_answers_to_their_own_conditions_of_the_same_name(server, started):
    ((run, _),) = started

    def both(actions):
        return len(paused := [each for each in actions if each["phase"] == "PAUSED"]) == 2 and paused

    for condition in server.until(run, both, 120):
        server.reader.ask("signal", run=run, action=condition["id"], value=condition["id"])
    done = server.finish(run)
    assert done["phase"] == "SUCCEEDED"
    assert [done["actions"][answer]["parent"] == task for task, answer in done["outputs"][0]] == [True, True]


@pytest.mark.submits("warm", "again")
def test_a_retry_in_a_reused_process_knows_its_number(outcome):
    assert outcome.outputs == [1]


@pytest.mark.submits("warm", "late")
def test_a_timeout_ends_a_synchronous_function_with_its_process(outcome):
    assert outcome.outputs == ["MaxRuntimeExceededError"]


def test_a_worker_that_is_killed_for_a_timeout_says_so(start_server):
    server = start_server()
    assert server.go("warm", "late")["outputs"] == ["MaxRuntimeExceededError"]
    logs = "".join(path.read_text() for path in (server.data / "logs").rglob("*") if path.is_file())
    assert "terminating: timeout" in logs and "terminating: abort" not in logs


@pytest.mark.slow
@pytest.mark.parametrize(
    ("task", "n", "small"), [("in_wide", 100, "plain"), ("in_deep", 240, "plain"), ("in_deep", 240, "in_deep")]
)
def test_a_busy_environment_stays_in_the_cpu_budget_and_lets_another_run_in(start_server, tmp_path, task, n, small):
    server = start_server("--cpus", "2")
    crowd = server.start("crowds", "crowd", "--folder", str(tmp_path), "--child", task, "--n", str(n))
    server.until(crowd, lambda actions: len(actions) > n and sum(a["phase"] == "SUCCEEDED" for a in actions) >= 8)
    assert server.go("crowds", small, "--folder", str(tmp_path), "--i=-1")["phase"] == "SUCCEEDED"
    (busy,) = server.finish(crowd)["outputs"]
    assert max(busy) == 2
    assert busy.count(0) > 6, "the small run waited for the whole fan-out"


@pytest.mark.slow
def test_an_environment_starts_no_more_processes_than_fit_in_memory(start_server):
    server = start_server("--cpus", "4", "--memory", "2GiB")
    assert server.go("crowds", "heavy_processes")["outputs"] == [1]


@pytest.mark.parametrize(
    ("startup", "words"),
    [
        ("import flyte._utils.asyncify as it; del it.run_sync_in_thread", "run_sync_in_thread is not available"),
        ("import os; print('out of luck', flush=True); os._exit(5)", "(exit code 5)\nout of luck"),
    ],
    ids=["unfit SDK", "crash"],
)
def test_an_action_fails_when_its_process_cannot_start(server, tmp_path, startup, words):
    (tmp_path / "sitecustomize.py").write_text(startup)
    error = server.go("warm_unfit", "never", UNFIT_PATH=str(tmp_path), timeout=30)["root"]["error"]
    assert words in error["message"]
