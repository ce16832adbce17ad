"""The SDK remembers uploaded bundles in the home folder, which tasks on the host share with the server's user."""

from tests.support.server import Server

PROGRAM = """
import flyte

env = flyte.TaskEnvironment("starter")


@env.task
async def inner() -> str:
    return "ran"


@env.task
async def main() -> str:
    run = await flyte.run.aio(inner)
    await run.wait.aio(quiet=True)
    return (await run.outputs.aio())[0]
"""


def test_a_task_starts_a_run_on_a_later_server_with_the_same_address(tmp_path, starts_processes):
    project = tmp_path / "project"
    project.mkdir()
    (project / "starter.py").write_text(PROGRAM)
    server = Server(tmp_path / "data", tmp_path / "home", "--isolation", "host")
    for folder in ("data", "other"):
        server.data = tmp_path / folder
        server.up()
        try:
            details = server.go("starter", "main", cwd=project)
        finally:
            server.stop()
        assert details["phase"] == "SUCCEEDED", details["actions"]["a0"]["error"]
        server.flyte("delete", "local-cache", cwd=project)
