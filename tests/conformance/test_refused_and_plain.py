"""On one machine: task types without a plugin, and the SDK's remote debuggers."""

import pytest

PROGRAM = """
import flyte

env = flyte.TaskEnvironment("plain")
editing = flyte.TaskEnvironment("editing", env_vars={"_F_E_VS": " On"}, reusable=flyte.ReusePolicy(replicas=1))
reused = flyte.TaskEnvironment("reused", env_vars={"_F_E_SSH": "yes"}, reusable=flyte.ReusePolicy(replicas=1))
quiet = flyte.TaskEnvironment("quiet", env_vars={"_F_E_VS": "false", "_F_E_SSH": ""})


@quiet.task
async def notebook() -> str:
    return "ran"


notebook.task_type = "notebook"


@quiet.task
async def elsewhere() -> str:
    return "ran here"


elsewhere.task_type = "warehouse"
elsewhere.custom_config = lambda context: {"cluster": "large"}


@env.task
async def main() -> None: ...


@editing.task
async def edit() -> None: ...


@reused.task
async def reuse() -> None: ...
"""


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "plain.py").write_text(PROGRAM)
    return tmp_path


def test_a_type_without_a_plugin_runs_as_a_plain_task_with_a_warning(server, folder):
    seen = server.go("plain", "notebook", cwd=folder)
    assert seen["outputs"] == ["ran"]
    assert "no plugin or connector handles task type 'notebook': it runs as a plain task" in str(seen["root"])


def test_a_type_without_a_plugin_is_refused_if_it_has_a_configuration(server, folder):
    seen = server.go("plain", "elsewhere", cwd=folder)
    assert seen["phase"] == "FAILED" and "would ignore its plugin_config" in str(seen["root"])


def test_a_connector_task_without_its_connector_says_to_start_one(server):
    seen = server.go("nestbox", "hatch", "--eggs", "3")
    assert seen["phase"] == "FAILED"
    assert "'nest_box'" in str(seen["root"]) and "server option --connectors" in str(seen["root"])


def test_debugging_over_ssh_is_refused(server, folder):
    result = server.flyte("run", "--env", "_F_E_SSH=true", "plain.py", "main", cwd=folder, check=False)
    assert result.code != 0
    assert "over SSH" in result.flat and "with --tracked" in result.flat


@pytest.mark.parametrize("task", ["edit", "reuse"])
def test_a_reusable_task_that_turns_on_a_debugger_fails_before_it_starts(server, folder, task):
    seen = server.go("plain", task, cwd=folder)
    assert seen["phase"] == "FAILED"
    assert "DebugUnsupported" in str(seen["root"]) and "running" not in str(seen["root"])
