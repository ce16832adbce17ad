"""A server that has queues refuses every other name."""

import sys

from tests.support.result import run_name

REFUSAL = "queue 'ledgr'"


def test_a_misspelt_queue_is_refused_wherever_it_is_named_and_the_right_name_runs(start_server):
    server = start_server("--queues", "ledger=1")
    for command in (
        ("run", "--queue", "ledgr", "ledgers.py", "anywhere"),
        ("run", "ledgers.py", "of_environment"),
        ("run", "ledgers.py", "of_task"),
        ("run", "--queue", "ledger", "ledgers.py", "of_task"),
        ("run", "ledgers.py", "calls_environment"),
        ("deploy", "ledgers.py", "own"),
        ("deploy", "ledgers.py", "scheduled"),
    ):
        refused = server.flyte(*command, check=False, QUEUE="ledgr")
        assert refused.code and REFUSAL in refused.flat and "--queues ledgr=LIMIT" in refused.flat, command
    seen = server.go("ledgers", "calls_override", QUEUE="ledgr")  # Only the call shows it.
    assert seen["phase"] == "FAILED" and REFUSAL in seen["root"]["error"]["message"]
    assert list(seen["actions"]) == ["a0"]

    server.flyte("deploy", "ledgers.py", "scheduled", QUEUE="ledger")
    assert server.go("ledgers", "of_task", QUEUE="ledger")["outputs"] == [1]
    assert server.go("ledgers", "calls_environment", QUEUE="ledger")["outputs"] == [1]
    assert server.go("ledgers", "calls_override", QUEUE="ledger/acme")["outputs"] == [1]


def test_a_server_without_queues_runs_code_that_names_one(server):
    assert server.go("ledgers", "calls_environment", options=("--queue", "cluster"), QUEUE="gpu")["outputs"] == [1]


HIDDEN = """
import sys
import flyte, flyte.remote

env = flyte.TaskEnvironment("hidden")
OPTIONS = dict([("que" + "ue", "ledger")])  # As from a library or a configuration file.


@env.task(**OPTIONS)
def limited() -> int:
    return 1


@env.task
async def by_name() -> int:
    return await flyte.remote.Task.get("hidden.limited", auto_version="latest")()


@env.task
def from_source() -> int:
    return limited()


if __name__ == "__main__":
    vars(flyte).setdefault("_wingbeat_installed", set()).add("queues of deployed tasks")  # The plugin skips it then.
    flyte.init_from_config(sys.argv[1])
    flyte.deploy(env)
"""


def test_a_task_whose_limited_queue_was_not_sent_refuses_to_run_outside_it(start_server):
    server = start_server("--queues", "ledger=1")
    (server.home / "hidden.py").write_text(HIDDEN)
    server.run(sys.executable, "hidden.py", server.data / "flyte.yaml", cwd=server.home)

    def run(task, *options):
        return server.finish(run_name(server.flyte("run", *options, "deployed-task", task, cwd=server.home)))

    for task in ("hidden.limited", "hidden.by_name"):
        assert (run(task)["root"].get("error") or {}).get("code") == "QueueNotSent"
    assert run("hidden.limited", "--queue", "ledger")["outputs"] == [1]
    assert run("hidden.from_source")["outputs"] == [1]
