"""Commands on a data folder from before 0.4 mean what they meant in 0.3, until its owner opts in."""

import base64
import functools
import json
import os
import shutil
import tempfile
from pathlib import Path

import pytest
from click.testing import CliRunner
from tests.support.server import Server

from wingbeat.backup.tables import connect
from wingbeat.cli.root import cli
from wingbeat.cli.server import Server as Connection
from wingbeat.database.migrate import load
from wingbeat.server.local.folder import DataFolder

from .test_target import home, requests, serve, write  # noqa: F401

LOCAL = "http://127.0.0.1:9"
HISTORIES = {"0.2": [19], "0.3": [23], "0.3, then 0.4": [23, 27], "0.4": [27]}
"""The schemas of the releases that have used a folder."""
MODEL = "task: {project: churn, domain: tabular}\n"
COMMANDS = ["apps", "apps stop a", "why r", "triggers", "backfill", "usage", "pause --server", "resume r", "runs"]
COMMANDS += ["watch r"]


def used_by(history, path):
    DataFolder(path).prepare()
    (path / "wingbeat.db").write_bytes(database_after(history))


@functools.cache
def database_after(history):
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "wingbeat.db")
        migrate_in_use(str(path), HISTORIES[history])
        return path.read_bytes()


def migrate_in_use(database, schemas):
    with connect(database) as tables:
        for schema in schemas:
            tables.migrate([each for each in load() if each.number <= schema])
            tables.session.execute("INSERT INTO projects VALUES ('local', ?, '', '', ?, 0, 0, 0)", (f"p{schema}", b""))


@pytest.fixture
def data(home):  # noqa: F811
    return home / ".local/share/wingbeat"


@pytest.fixture
def sent(requests):  # noqa: F811
    return requests


def invoke(line, **variables):
    return CliRunner().invoke(cli, line.split(), env=variables)


def stopped(sent):
    endpoint, _, body = sent[-1]
    return endpoint, f"{body['project']}/{body['domain']}"


@pytest.mark.parametrize("line", COMMANDS)
@pytest.mark.parametrize("history", HISTORIES)
def test_a_configuration_of_another_server_is_followed_only_since_0_4(history, line, data, sent):
    used_by(history, data)
    write(".flyte/config.yaml", "team")
    with serve(data, LOCAL):
        result = invoke(line)
    old = history != "0.4"
    assert {each[0] for each in sent} == {LOCAL if old else "https://team"}
    assert result.stderr.count("https://team in .flyte/config.yaml") == old
    assert (f"`follow_flyte: on` to {data}/wingbeat.yaml" in result.stderr) == old
    assert "follow_flyte" not in result.stdout


@pytest.mark.parametrize("line", ["pause --server", "run hello"])
@pytest.mark.parametrize("history", ["0.3", "0.3, then 0.4"])
def test_a_stopped_server_is_not_replaced_by_the_configured_one_or_started_in_its_place(history, line, data, sent):
    used_by(history, data)
    write(".flyte/config.yaml", "team")
    result = invoke(line)
    assert not sent and f"no server is running for the data folder {data}" in result.exception.message
    assert "https://team" in result.stderr


@pytest.mark.parametrize("line", ["apps stop a", "apps stop a --data-dir ~/.local/share/wingbeat"])
@pytest.mark.parametrize("config", [MODEL, MODEL + "admin: {endpoint: '127.0.0.1:9'}", "admin: ["])
def test_no_configuration_changes_the_login_or_the_project_of_an_old_folder(config, line, data, sent):
    used_by("0.3, then 0.4", data)
    Path(".flyte").mkdir()
    Path(".flyte/config.yaml").write_text(config)
    with serve(data, LOCAL):
        invoke(line)
    assert stopped(sent) == (LOCAL, "default/development")


@pytest.mark.parametrize(("activated", "scope"), [(False, "default/development"), (True, "shop/staging")])
def test_at_an_endpoint_only_the_activated_configuration_chooses_the_project(activated, scope, data, sent):
    used_by("0.3", data)
    Path("config.yaml").write_text(MODEL)
    write("ada.yaml", "https://team")
    invoke("apps stop a", WINGBEAT_ENDPOINT="https://team", FLYTECTL_CONFIG="ada.yaml" if activated else None)
    assert stopped(sent) == ("https://team", scope)


@pytest.mark.parametrize(
    ("history", "setting", "target"),
    [("0.3", "on", ("https://team", "shop/staging")), *((x, "off", (LOCAL, "default/development")) for x in HISTORIES)],
)
def test_the_setting_decides_and_ends_the_notice(history, setting, target, data, sent):
    used_by(history, data)
    write(".flyte/config.yaml", "team")
    (data / "wingbeat.yaml").write_text(f"follow_flyte: {setting}\n")
    with serve(data, LOCAL):
        assert "follow_flyte" not in invoke("apps stop a").stderr
    assert stopped(sent) == target


def test_there_is_no_notice_if_flyte_means_the_same(data, sent):
    used_by("0.3", data)
    with serve(data, LOCAL):
        assert invoke("init").exit_code == 0
        assert invoke("apps stop a").stderr == f"Server: {LOCAL}\n"


def test_the_sdk_does_not_get_the_api_key_of_the_server_that_was_not_chosen(data, monkeypatch):
    used_by("0.3", data)
    monkeypatch.setenv("FLYTE_API_KEY", base64.b64encode(b"team:ada:wbk_secret:wingbeat").decode())
    with serve(data, LOCAL):
        Connection({}, follow_flyte=True).unset_other_login()
    assert "FLYTE_API_KEY" not in os.environ


def test_a_reset_does_not_opt_in(data, sent):
    used_by("0.3", data)
    write(".flyte/config.yaml", "team")
    assert invoke("reset --yes").exit_code == invoke("reset --yes").exit_code == 0
    with serve(data, LOCAL):
        invoke("apps stop a")
    assert stopped(sent) == (LOCAL, "default/development")


def test_a_folder_of_unknown_age_is_refused_only_where_its_age_matters(data, sent):
    with serve(data, LOCAL):
        DataFolder(data).keep_port(9)
        (data / "locations.json").write_text(
            json.dumps({"database": "postgresql://a:***@127.0.0.1:9/b", "storage": ""})
        )
        assert invoke("init").exit_code == 0
        invoke("apps stop a")
        assert stopped(sent) == (LOCAL, "default/development")
        write(".flyte/config.yaml", "team")
        error = invoke("pause --server").exception
    assert len(sent) == 1 and error.exit_code == 2 and "follow_flyte" in error.message


@pytest.mark.postgresql
@pytest.mark.parametrize(("schemas", "endpoint"), [([23, 27], LOCAL), ([27], "https://team")])
def test_the_age_is_read_from_postgresql_too(schemas, endpoint, postgresql_url, data, sent):
    migrate_in_use(postgresql_url, schemas)
    write(".flyte/config.yaml", "team")
    with serve(data, LOCAL):
        DataFolder(data).keep_port(9)
        invoke("apps stop a", WINGBEAT_DATABASE=postgresql_url)
    assert stopped(sent)[0] == endpoint


@pytest.mark.parametrize(("option", "scope"), [(True, "default/development"), (False, "churn/tabular")])
def test_with_data_dir_a_configuration_without_that_server_chooses_nothing(option, scope, data, sent):
    used_by("0.4", data)
    Path("config.yaml").write_text(MODEL)
    with serve(data, LOCAL):
        invoke("apps stop a" + f" --data-dir {data}" * option)
    assert stopped(sent) == (LOCAL, scope)


@pytest.mark.parametrize("options", [(), ("--auth", "--isolation", "host")], ids=["open", "auth"])
def test_an_upgraded_server_before_and_after_its_owner_opts_in(options, data, home, unused_port, starts_processes):  # noqa: F811
    used_by("0.3", data)
    running, project = Server(data, home, *options), Path.cwd()
    other = f"127.0.0.1:{unused_port}"

    def wingbeat(line, **variables):
        return running.run("wingbeat", *line.split(), cwd=project, check=False, **variables)

    try:
        running.up()
        write(".flyte/config.yaml", other, insecure=True)
        paused = wingbeat("pause --server")
        assert paused.code == 0 and f"Server: {running.url}\n" in paused.err and f"http://{other} in" in paused.err
        assert wingbeat("resume --server").out.startswith("Resumed")
        write(".flyte/config.yaml", f"127.0.0.1:{running.port}")  # TLS, without the certificate authority
        assert wingbeat("apps").code == 0
        shutil.copy(DataFolder(data).example, project)
        assert wingbeat("run hello.py main --n 1", FLYTE_ADMIN_ENDPOINT=other).code == 0
        Path("config.yaml").write_text(MODEL)
        assert "not found in default/development" in wingbeat("why absent").err

        (data / "wingbeat.yaml").write_text("follow_flyte: on\n")
        for line in ("why absent", "watch absent", "apps stop web", "pause absent", "triggers", "runs", "backfill"):
            text = wingbeat(line).text
            assert "churn" in text and "The project and domain are set in config.yaml." in text, line
        assert "not found in default/development" in wingbeat(f"apps stop web --data-dir {data}").err
        if options:
            Path("config.yaml").unlink()
            assert "set admin.caCertFilePath" in wingbeat("apps").err
    finally:
        running.stop()
