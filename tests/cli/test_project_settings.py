"""`flyte edit settings` against `wingbeat up`."""

from pathlib import Path

from tests.support.commands import run_command

SETTINGS = """
task_resource.min.cpu: 1
task_resource.max.cpu: 2
task_resource.max.gpu: 0
task_resource.max.memory: 400Mi
security.service_account: team
"""


def test_resources_apply_to_processes_and_pod_settings_are_reported(cli, unused_port):
    def flyte(*arguments):
        command = ["flyte", "--config", cli.folder.client_config, *arguments]
        done = run_command(
            command, env=cli.environment(COLUMNS="400"), cwd=Path(__file__).parent / "programs", timeout=90
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    assert cli("up", "--detach", "--port", str(unused_port), "--cpus", "4").code == 0
    (cli.home / "settings.yaml").write_text(SETTINGS)
    flyte("edit", "settings", "--domain", "development", "--from-file", cli.home / "settings.yaml")
    flyte("run", "--follow", "--name", "sized", "sized.py", "main")
    outputs = flyte("get", "io", "sized")
    assert "['1', '2', " in outputs and "400 MiB" in outputs
    story = cli("why", "sized").out
    assert "security.service_account is ignored" in story and "task_resource.max.memory=400Mi" in story
