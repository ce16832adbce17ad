"""Each check has a case in which it is not content, and says what to do."""

import contextlib
import datetime as dt
import json
import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from tests.support.permissions import OBEY_MODES

from wingbeat.apps.local.certificates import LEAF_DAYS, Authority
from wingbeat.cli.disk import file_system_type
from wingbeat.cli.doctor import checks
from wingbeat.cli.doctor.checks import Finding, Level, run_checks
from wingbeat.cli.doctor.server_checks import check_server, check_storage
from wingbeat.cli.served_settings import as_served, option_values
from wingbeat.images.store import Environment, EnvironmentStore
from wingbeat.server.local.folder import DataFolder, ServerInfo, process_start
from wingbeat.settings.model import Settings, load_settings

from .conftest import Cli


@pytest.fixture
def settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Settings:
    monkeypatch.setenv("WINGBEAT_DATA_DIR", str(tmp_path / "data"))
    return load_settings()


def find(settings: Settings, check: str) -> Finding:
    return next(finding for finding in run_checks(settings) if finding.check == check)


def test_a_good_computer_has_no_failure_and_every_finding_is_told(cli: Cli) -> None:
    result = cli("doctor", "-o", "json")
    findings = json.loads(result.out)
    assert result.code == 0, result.out
    names = [finding["check"] for finding in findings]
    for name in ("port", "data folder", "file system", "disk space", "task Python", "task SDK", "tar", "open files"):
        assert name in names
    for name in ("processes", "pid_max", "memory limits", "localhost", "proxy", "user", "server"):
        assert name in names
    assert not cli.data.exists(), "looking changes nothing"
    text = cli("doctor")
    assert text.code == 0
    assert all(name in text.out for name in names)


@pytest.mark.usefixtures("starts_processes")
def test_whatever_is_not_right_comes_with_what_to_do(
    settings: Settings, monkeypatch: pytest.MonkeyPatch, unused_port: int
) -> None:
    monkeypatch.setenv("http_proxy", "http://proxy:1")
    monkeypatch.setenv("no_proxy", "localhost")
    monkeypatch.setattr(checks, "file_system_type", lambda path: "nfs")
    monkeypatch.setattr(checks, "free_space", lambda path: 1 << 20)
    monkeypatch.setattr(checks.shutil, "which", lambda name: None)
    monkeypatch.setattr(checks.socket, "getaddrinfo", lambda *_, **__: [(0, 0, 0, "", ("10.0.0.1", 0))])
    monkeypatch.setattr(checks, "_number", lambda path: 7)
    settings = settings.model_copy(update={"python": Path("/no/such/python"), "port": unused_port})
    findings = {finding.check: finding for finding in run_checks(settings) if finding.level is not Level.OK}
    assert {
        name: finding.level for name, finding in findings.items() if name not in ("inodes", "mount namespaces")
    } == {
        "server": Level.WARN,
        "file system": Level.FAIL,
        "disk space": Level.FAIL,
        "task Python": Level.FAIL,
        "tar": Level.FAIL,
        "pid_max": Level.WARN,
        "inotify watches": Level.WARN,
        "processes (cgroup)": Level.WARN,
        "localhost": Level.FAIL,
        "proxy": Level.WARN,
    }
    assert all(finding.todo for finding in findings.values())
    assert "127.0.0.1" in findings["proxy"].detail
    assert "localhost" not in findings["proxy"].detail


@pytest.mark.usefixtures("starts_processes")
def test_a_storage_that_is_no_absolute_path_fails(settings):
    assert find(settings.model_copy(update={"storage": "$HOME/data"}), "storage").level is Level.FAIL


@pytest.mark.usefixtures("starts_processes")
def test_a_taken_port_fails_only_when_it_was_asked_for(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        assert find(settings.model_copy(update={"port": port}), "port").level is Level.FAIL
        monkeypatch.setattr(checks, "DEFAULT_PORT", port)
        assert find(settings, "port").level is Level.WARN


@pytest.mark.usefixtures("starts_processes")
def test_another_version_of_the_client_is_noticed(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checks, "package_version", lambda name: "1.2.3")
    finding = find(settings, "client SDK")
    assert (finding.level, finding.todo) == (Level.WARN, f"{sys.executable} -m pip install flyte==1.2.3")


@pytest.mark.parametrize(("auth", "expected"), [("true", {"isolation", "user"}), ("false", set())])
@pytest.mark.usefixtures("starts_processes")
def test_a_shared_server_as_root_without_sandboxes_gets_warnings(settings, monkeypatch, auth, expected):
    monkeypatch.setenv("WINGBEAT_AUTH", auth)
    monkeypatch.setenv("WINGBEAT_ISOLATION", "host")
    monkeypatch.setattr("os.geteuid", lambda: 0)
    warned = {finding.check for finding in run_checks(load_settings()) if finding.level is Level.WARN and finding.todo}
    assert warned & {"isolation", "user"} == expected


def warnings_of(cli):
    findings = json.loads(cli("doctor", "-o", "json").out)
    return {finding["check"]: finding["detail"] for finding in findings if finding["level"] == "WARN"}


def test_the_options_of_the_running_server_are_checked(cli, tmp_path):
    issued = dt.datetime.now(dt.UTC) - dt.timedelta(days=LEAF_DAYS - 5)
    (tmp_path / "api.pem").write_text("".join(Authority(tmp_path).certificate(["localhost"], issued)))
    with contextlib.chdir(tmp_path):
        assert cli("up", "--detach", "--auth", "--isolation", "host", "--tls", "api.pem").code == 0
    warnings = warnings_of(cli)
    assert f"{tmp_path / 'api.pem'} expires on" in warnings["certificate"]
    assert "sandboxes are off" in warnings["isolation"] and "settings" not in warnings

    (cli.data / "wingbeat.yaml").write_text("isolation: sandbox\nauth: true")
    warnings = warnings_of(cli)
    assert "sandboxes are off" in warnings["isolation"]
    assert warnings["settings"] == f"isolation is sandbox in {cli.data}/wingbeat.yaml, but the running server has host"


def test_an_option_of_doctor_overrides_the_running_server(cli, tmp_path):
    assert cli("up", "--detach").code == 0
    assert cli("doctor", "--python", tmp_path / "missing").code == 1


def test_a_running_server_is_found_and_its_port_is_no_problem(cli: Cli) -> None:
    assert cli("up", "--detach").code == 0
    findings = {finding["check"]: finding for finding in json.loads(cli("doctor", "-o", "json").out)}
    assert "ready at" in findings["server"]["detail"]
    assert "port" not in findings
    assert findings["RPC"]["level"] == "OK"
    assert findings["app proxy"]["detail"].startswith("Envoy 1.")


def test_a_server_that_is_ready_but_fails_rpcs_is_reported_with_its_own_proxy(cli, tmp_path):
    # Only the server's process gets the broken library, and lacks Envoy.
    (tmp_path / "sitecustomize.py").write_text(
        "import sys, connectrpc.method, wingbeat.sdk.client.protocol\n"
        "connectrpc.method.MethodInfo.__init__ = None\nsys.modules['envoy'] = None\n"
    )
    assert "built-in fallback" in cli("up", "--detach", PYTHONPATH=str(tmp_path)).out
    result = cli("doctor", "-o", "json")
    levels = {finding["check"]: finding["level"] for finding in json.loads(result.out)}
    assert (result.code, levels["server"], levels["RPC"], levels["app proxy"]) == (1, "OK", "FAIL", "WARN")


def test_the_file_system_is_that_of_the_nearest_folder_that_exists() -> None:
    assert file_system_type(Path("/proc/self/no/such/folder")) == "proc"
    root_is_mounted = "/" in [line.split()[1] for line in Path("/proc/mounts").read_text().splitlines()]
    assert (file_system_type(Path("/")) != "unknown") is root_is_mounted  # in a chroot it is not


@pytest.mark.usefixtures("starts_processes")
def test_each_environment_is_probed_in_its_own_interpreter(settings: Settings, tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text("import flyte._internal.runtime.rusty as it; del it.create_controller")
    changed = tmp_path / "python"
    changed.write_text(f'#!/bin/sh\nPYTHONPATH={tmp_path} exec {sys.executable} "$@"\n')
    changed.chmod(0o755)
    store = EnvironmentStore(settings.data_dir / "images")
    for digest, interpreter in (("a" * 24, changed), ("b" * 24, tmp_path / "gone")):
        with store.build(digest, lambda: None) as stage:
            versions = {"python_version": "3.11.0", "sdk_version": "2.99.0"}
            now = dt.datetime.now(dt.UTC)
            stage.commit(Environment(digest=digest, interpreter=str(interpreter), created_at=now, **versions))
    own, rest, unfit, gone = (finding for finding in run_checks(settings) if finding.check == "SDK features")
    assert (own.level, rest.level, unfit.level, gone.level) == (Level.OK, Level.OK, Level.WARN, Level.WARN)
    assert "task Python" in own.detail and "supports all" in own.detail
    assert "storage folder" in rest.detail and "reusable" not in rest.detail
    assert unfit.detail.startswith(
        "environment aaaaaaaaaaaa (flyte 2.99.0) does not support reusable environments, so their tasks fail: "
    )
    assert "could not be probed" in gone.detail and unfit.todo and gone.todo


def announce(settings: Settings, **options: str) -> None:
    """Leave what a server with these options leaves in the data folder."""
    folder, pid = DataFolder(settings.data_dir), os.getpid()
    folder.prepare()
    facts = {"started": process_start(pid), "started_at": 0, "version": "", "python": sys.executable}
    folder.announce(ServerInfo(pid=pid, endpoint="", settings=option_values(load_settings(options)), **facts))


def test_a_folder_without_a_server_gets_a_warning_and_fails_if_the_server_died(settings: Settings) -> None:
    (unused,) = check_server(settings)
    assert unused.level is Level.WARN and "--data-dir" in unused.todo
    announce(settings)
    (died,) = check_server(settings)
    assert died.level is Level.FAIL and "wingbeat up" in died.todo


@pytest.mark.parametrize(
    ("readyz", "level"), [(b"OK\n", Level.OK), (b"OK\ndegraded: storage: AccessDenied\n", Level.FAIL)]
)
def test_the_bucket_of_the_running_server_is_checked_with_its_credentials(settings, monkeypatch, readyz, level):
    announce(settings, storage="s3://bucket/prefix")
    monkeypatch.setattr("wingbeat.cli.client.request", lambda *_, **__: (200, readyz))
    monkeypatch.setattr("wingbeat.storage.open_storage", None)
    with DataFolder(settings.data_dir).lock():
        (finding,) = check_storage(as_served(settings)[0])
    assert finding.level is level and "s3://bucket/prefix" in finding.detail
    assert ("AccessDenied" in finding.detail) is (level is Level.FAIL)


def test_the_configured_budget_is_shown(settings: Settings) -> None:
    *_, finding = checks._budget(load_settings({"cpus": "0.5", "memory": "300MiB", "gpus": "0"}))
    assert finding.detail.startswith("CPUs: 0.5, memory: 300 MiB, GPUs: 0 (detected: CPUs: ")


def test_up_and_doctor_name_the_unknown_projects_of_the_running_servers_options(cli: Cli) -> None:
    quotas = "--quotas", "defualt=cpus:1,default=cpus:1,*=cpus:1"
    started = cli("up", "--detach", "--memory", "1GiB", "--share-port", "beta=5432", *quotas)
    expected = [
        "quotas names the project 'defualt', which does not exist",
        "share_port names the project 'beta', which does not exist",
    ]
    assert [line for line in started.err.splitlines() if "not exist" in line] == [f"Warning: {x}" for x in expected]
    findings = json.loads(cli("doctor", "-o", "json").out)
    assert [each["detail"] for each in findings if each["check"] == "settings"] == expected
    assert "memory: 1 GiB" in next(each["detail"] for each in findings if each["check"] == "resources")


@pytest.mark.needs("bubblewrap")
def test_an_unreadable_working_directory_changes_no_finding(cli: Cli, tmp_path: Path) -> None:
    (closed := tmp_path / "closed").mkdir()
    doctor = [*OBEY_MODES, "sh", "-c", 'chmod 0 . && exec "$@"', "-", sys.executable, "-P", "-m", "wingbeat.cli"]
    done = subprocess.run([*doctor, "doctor", "-o", "json"], cwd=closed, env=cli.environment(), capture_output=True)
    closed.chmod(0o700)
    assert done.returncode == 0, done
    levels = {finding["check"]: finding["level"] for finding in json.loads(done.stdout)}
    assert (levels["mount namespaces"], levels["sandbox"]) == ("OK", "OK")
