"""Plugins of other packages: the examples, installed beside Wingbeat."""

import hashlib
import pathlib
import tomllib

import pytest
from tests.support.server import Server
from tests.support.waiting import until

EXAMPLE = pathlib.Path(__file__).parents[2] / "examples" / "plugin"
BATCH = EXAMPLE.with_name("batch_plugin")


def install(folder: pathlib.Path, example: pathlib.Path = EXAMPLE) -> str:
    """As an installation does: the package and its entry points on the path. Returns that path."""
    project = tomllib.loads((example / "pyproject.toml").read_text())["project"]
    info = folder / f"{project['name'].replace('-', '_')}-{project['version']}.dist-info"
    info.mkdir()
    (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {project['name']}\nVersion: {project['version']}\n")
    groups = project["entry-points"].items()
    lines = [
        f"[{group}]\n" + "".join(f"{name} = {what}\n" for name, what in entries.items()) for group, entries in groups
    ]
    (info / "entry_points.txt").write_text("\n".join(lines))
    return f"{example}:{folder}"


def test_an_installed_plugin_does_the_tasks_of_its_type(server_with, tmp_path):
    (tmp_path / "site").mkdir()
    server = server_with(PYTHONPATH=install(tmp_path / "site"))
    letter = tmp_path / "letter.txt"
    run = server.start("workflow", "main", "--path", str(letter), cwd=EXAMPLE)
    server.until(run, lambda actions: [a["phase"] for a in actions] == ["RUNNING"] * 2)
    letter.write_text("dear owl")
    assert server.finish(run)["outputs"] == ["DEAR OWL"]


@pytest.mark.slow
def test_a_plugin_runs_a_fan_out_with_secrets_and_logs_under_authentication(tmp_path):
    (tmp_path / "site").mkdir()
    server = Server(tmp_path / "data", tmp_path / "home", "--auth", "--isolation", "host")
    server.env["PYTHONPATH"] = install(tmp_path / "site", BATCH)
    server.up()
    try:
        server.wingbeat("users", "add", "admin", "--role", "admin", "--folder", tmp_path / "admin")
        (server.data / "flyte.yaml").write_text((tmp_path / "admin" / "config.yaml").read_text())
        server.env["SSL_CERT_FILE"] = str(tmp_path / "admin" / "ca-bundle.pem")
        server.flyte("create", "secret", "salt", "--value", "pa$$word")
        done = server.go("workflow", "main", cwd=BATCH, timeout=200)
        digests = [hashlib.sha256(f"pa$$word{word}".encode()).hexdigest()[:8] for word in ("oak", "elm", "ash")]
        assert done["outputs"] == [digests], done["root"]
        logs = "".join(server.logs(done["run"], action) for action in done["actions"])
        assert "hashing elm with ***" in logs and "pa$$word" not in logs and "wbt_" not in logs

        failed = server.go("workflow", "digest", "--word", "", cwd=BATCH, timeout=200)
        assert "there is nothing to hash" in failed["root"]["error"]["message"]
        assert "raise ValueError" in server.logs(failed["run"])
        until(lambda: not list((server.data / "batch").iterdir()), 60, "the jobs' folders are removed")
    finally:
        server.stop()
