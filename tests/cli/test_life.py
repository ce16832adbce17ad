"""From `up` to `reset`, each command in a process of its own."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
from tests.support.waiting import until

from wingbeat import __version__
from wingbeat.cli.running import readiness
from wingbeat.server.local.folder import DataFolder, ServerInfo, process_start

from .conftest import Cli, Result


def wait(condition: Callable[[], object], seconds: float = 30) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, "it did not come true in time"
        time.sleep(0.01)


def server(cli: Cli) -> ServerInfo:
    info = cli.folder.server()
    assert info is not None
    return info


def processes_of(marker: str) -> list[str]:
    """The pids of all that carry the marker of a data folder in their environment, the servers themselves excepted."""
    found = []
    for process in Path("/proc").iterdir():
        try:
            if process.name.isdigit() and f"={marker}\0".encode() in (process / "environ").read_bytes() + b"\0":
                found.append(process.name)
        except OSError:
            continue
    return sorted(found)


def ready(cli: Cli) -> bool:
    info = cli.folder.server()
    return info is not None and readiness(info.endpoint)[0]


def test_up_in_the_background_is_ready_when_it_returns_and_says_where(cli: Cli) -> None:
    result = cli("up", "--detach")
    assert result.code == 0, result.err
    info = server(cli)
    assert readiness(info.endpoint) == (True, "")
    for said in (info.endpoint, cli.data, info.python, cli.data / "server.log"):
        assert str(said) in result.out
    assert f"cd {cli.data}/example && wingbeat run --data-dir .. hello.py main --n 3" in result.out
    assert f"wingbeat stop --data-dir {cli.data}" in result.out
    assert cli.data.stat().st_mode & 0o777 == 0o700
    for name in ("flyte.yaml", "server.json", "server.log", "port", "id"):
        assert (cli.data / name).stat().st_mode & 0o077 == 0, name


def test_what_is_printed_can_be_pasted_into_a_shell_that_does_not_find_the_programs(cli: Cli) -> None:
    elsewhere = {"PATH": "/usr/bin:/bin"}
    said = cli("up", "--detach", **elsewhere).out
    first = said.partition("Run a first workflow:\n")[2].splitlines()[0]
    done = subprocess.run(first, shell=True, capture_output=True, text=True, env=cli.environment(**elsewhere))
    assert done.returncode == 0, done.stderr
    run = re.search(r"Run (\w+) succeeded", done.stdout)
    assert run is not None
    for asked, answer in ((run[1], "attempt 1 started"), ("nothing", run[1])):
        told = cli("why", asked, **elsewhere)
        line = re.search("Next: *(.*)", told.out + told.err)
        assert line is not None
        done = subprocess.run(line[1], shell=True, capture_output=True, text=True, env=cli.environment(**elsewhere))
        assert done.returncode == 0, done.stderr
        assert answer in done.stdout


def test_the_flyte_command_reads_the_written_configuration(cli: Cli) -> None:
    assert cli("up", "--detach", "--project", "birds").code == 0
    flyte = Path(sys.executable).with_name("flyte")
    done = subprocess.run(
        [flyte, "--config", cli.data / "flyte.yaml", "--output-format", "json", "get", "project"],
        capture_output=True,
        text=True,
        env=cli.environment(),
    )
    assert done.returncode == 0, done.stderr
    assert "birds" in done.stdout
    program = (
        "import flyte; flyte.init_from_config({!r}); from flyte._initialize import get_init_config as g; c = g()\n"
        "print(c.org, c.project, c.domain, c.client.endpoint, c.image_builder)"
    )
    done = subprocess.run(
        [sys.executable, "-c", program.format(str(cli.data / "flyte.yaml"))],
        capture_output=True,
        text=True,
        env=cli.environment(),
    )
    assert done.stdout.split() == ["local", "birds", "development", server(cli).endpoint, "remote"], done.stderr


def test_a_second_up_names_the_first_ones_endpoint_unless_it_has_other_settings(cli: Cli) -> None:
    same = ["up", "--keep-runs", "30d", "--queues", "db=1"]
    assert cli(*same, "--detach").code == 0
    first = server(cli)
    port = first.endpoint.rpartition(":")[2]
    for arguments in (["up"], same, [*same, "--detach", "--no-auth", "--port", port]):
        result = cli(*arguments)
        assert result.code == 0, result.err
        assert f"is already running (pid {first.pid})" in result.out
        assert first.endpoint in result.out
        assert "installed" not in result.err
    for other in (["--auth"], ["--port", "1"], ["--keep-runs", "31d", "--detach"]):
        result = cli("up", *other)
        assert result.code == 1 and f"(from {other[0]})" in result.err and "wingbeat stop" in result.err
    (file := cli.data / "wingbeat.yaml").write_text("keep_logs: 7d")
    assert "keep_logs (from" in cli("up").err
    file.unlink()
    assert server(cli) == first

    # As the server of an older release says it.
    cli.folder.announce(msgspec.structs.replace(first, version="0.0.9"))
    result = cli("up")
    assert "Wingbeat 0.0.9 is already running" in result.out
    assert f"Wingbeat {__version__} is installed; restart the server to use it" in result.err


def test_several_that_start_at_once_agree_on_one(cli: Cli) -> None:
    started = [cli.start("--detach") for _ in range(3)]
    outputs = [process.communicate(timeout=80) for process in started]
    assert [process.returncode for process in started] == [0, 0, 0], outputs
    endpoint = server(cli).endpoint
    assert all(endpoint in out for out, _ in outputs)


def test_the_port_is_taken_again_and_another_one_only_when_it_must(cli: Cli, unused_port: int) -> None:
    assert cli("up", "--detach", "--port", str(unused_port)).code == 0
    first = server(cli).endpoint
    assert cli("stop").code == 0
    assert cli("up", "--detach").code == 0
    assert server(cli).endpoint == first
    assert cli("stop").code == 0
    with socket.create_server(("127.0.0.1", int(first.rpartition(":")[2]))):
        assert cli("up", "--detach").code == 0
        assert server(cli).endpoint != first
        assert "is in use by another program; using" in (cli.data / "server.log").read_text()
    assert f"endpoint: {server(cli).endpoint}" in (cli.data / "flyte.yaml").read_text()


def test_stop_ends_the_server_and_says_how_it_wants_it(cli: Cli) -> None:
    assert cli("up", "--detach").code == 0
    info = server(cli)
    result = cli("stop")
    assert (result.code, result.out) == (0, f"Stopped the server (pid {info.pid}).\n")
    assert process_start(info.pid) == 0
    assert not cli.folder.is_served()
    assert not (cli.data / "server.json").exists()
    assert not (cli.data / "stop.json").exists()


@pytest.mark.faults
def test_what_a_server_left_running_is_taken_up_by_the_next_or_ended_by_stop_and_reset(cli: Cli) -> None:
    def left() -> list[str]:
        return processes_of(cli.folder.id)

    assert cli("up", "--detach").code == 0
    wait(lambda: left() and "zygote_started" in (cli.data / "server.log").read_text())
    zygote = left()
    assert "Its tasks keep running" in cli("stop", "--keep-tasks").out
    assert left() == zygote
    assert cli("up", "--detach").code == 0
    assert set(zygote) <= set(left())
    assert cli("stop").code == 0
    assert left() == []
    assert cli("up", "--detach").code == 0
    wait(lambda: (cli.data / "server.log").read_text().count("zygote_started") == 2)
    os.kill(server(cli).pid, signal.SIGKILL)
    wait(lambda: not cli.folder.is_served())
    assert left()
    result = cli("stop")
    assert (result.code, "terminated the tasks left by a previous server" in result.out) == (3, True)
    assert left() == []


def test_stop_and_status_without_a_server_say_so(cli: Cli) -> None:
    assert f"wingbeat up --detach --data-dir {cli.data}" in cli("status").out
    for name in ("stop", "status"):
        result = cli(name)
        assert (result.code, "not running" in result.out) == (3, True)
    assert not cli.data.exists()


def test_status_tells_ready_from_stopped(cli: Cli) -> None:
    assert cli("up", "--detach").code == 0
    info = server(cli)
    result = cli("status")
    assert (result.code, info.endpoint in result.out) == (0, True)
    facts = json.loads(cli("status", "--output", "json").out)
    assert (facts["state"], facts["endpoint"], facts["pid"]) == ("ready", info.endpoint, info.pid)
    assert cli("stop").code == 0
    result = cli("status", "--output", "json")
    assert (result.code, json.loads(result.out)["state"]) == (3, "stopped")


@pytest.mark.faults
def test_status_of_a_server_that_hangs_says_so(cli: Cli) -> None:
    assert cli("up", "--detach").code == 0
    info = server(cli)
    os.kill(info.pid, signal.SIGSTOP)
    try:
        result = cli("status", "--output", "json")
    finally:
        os.kill(info.pid, signal.SIGCONT)
    assert (result.code, json.loads(result.out)["state"]) == (1, "not ready")


@pytest.mark.faults
def test_what_a_killed_server_left_behind_harms_nobody(cli: Cli, unused_port: int) -> None:
    assert cli("up", "--detach", "--port", str(unused_port)).code == 0
    info = server(cli)
    # Its record stays. Another process may get the pid: what it says must not be believed.
    os.kill(info.pid, signal.SIGKILL)
    wait(lambda: not cli.folder.is_served())
    assert (cli.data / "server.json").exists()
    assert cli("status").code == 3
    assert cli("stop").code == 3
    assert cli("up", "--detach").code == 0
    assert server(cli).endpoint == info.endpoint


def test_a_record_with_the_pid_of_another_process_is_not_believed(tmp_path: Path) -> None:
    folder = DataFolder(tmp_path)
    folder.prepare()
    held = folder.lock()
    assert held is not None
    with held:
        me = ServerInfo(pid=os.getpid(), started=1, started_at=0, endpoint="http://x", version="0", python="")
        folder.announce(me)
        assert folder.server() is None
        folder.announce(
            ServerInfo(**{f: getattr(me, f) for f in me.__struct_fields__} | {"started": process_start(os.getpid())})
        )
        assert folder.server() is not None
    assert folder.server() is None


def test_in_the_foreground_it_says_where_it_is_and_what_ctrl_c_does(cli: Cli) -> None:
    process = cli.start()
    out = ""
    while "Ctrl-C twice" not in out and (line := process.stdout.readline()):
        out += line
    assert ready(cli)
    process.send_signal(signal.SIGINT)
    _, err = process.communicate(timeout=30)
    assert process.returncode == 0, err
    assert "Ctrl-C once" in out
    assert "Ctrl-C twice" in out
    assert not cli.folder.is_served()


def test_reset_asks_and_keeps_settings_port_and_what_is_outside(cli: Cli) -> None:
    outside = cli.home / "outside"
    outside.mkdir()
    (outside / "kept").write_text("x")
    assert cli("up", "--detach").code == 0
    running = cli("reset", "--yes")
    assert (running.code, "a server is using the data folder" in running.err) == (1, True)
    port = (cli.data / "port").read_text()
    assert cli("stop").code == 0
    (cli.data / "wingbeat.yaml").write_text("project: birds\n")
    (cli.data / "storage").mkdir(exist_ok=True)
    (cli.data / "storage" / "link").symlink_to(outside)
    (cli.data / "top-link").symlink_to(outside)
    refused = cli("reset", answer="n\n")
    assert (refused.code, (cli.data / "wingbeat.db").exists()) == (1, True)
    assert "wingbeat.db" in refused.out
    assert cli("reset", answer="y\n").code == 0
    assert (outside / "kept").read_text() == "x"
    assert {path.name for path in cli.data.iterdir()} == {
        "wingbeat.yaml",
        "lock",
        "id",
        "layout",
        "port",
        "flyte.yaml",
    }
    assert (cli.data / "port").read_text() == port
    assert "already empty" in cli("reset", "--yes").out


def test_reset_removes_nothing_of_a_folder_that_is_not_ours(cli: Cli) -> None:
    cli.data.mkdir()
    (cli.data / "thesis.tex").write_text("x")
    result = cli("reset", "--yes")
    assert (result.code, "not a Wingbeat data folder" in result.err) == (1, True)
    assert (cli.data / "thesis.tex").exists()


def test_status_does_not_pass_for_that_of_the_team_server(cli: Cli) -> None:
    shown = cli("status", WINGBEAT_ENDPOINT="https://team.test").out
    assert "only a local server, not https://team.test" in shown and "wingbeat up" not in shown


def test_reset_without_a_folder_is_fine(cli: Cli) -> None:
    assert cli("reset", "--yes") == Result(0, f"The data folder {cli.data} does not exist: nothing to remove.\n", "")


def test_a_large_log_is_rotated_at_the_next_start_and_while_the_server_runs(cli: Cli) -> None:
    DataFolder(cli.data).prepare()
    (cli.data / "server.log").write_bytes(old := b"old line\n" * (2 << 20))
    assert cli("up", "--detach").code == 0
    assert (cli.data / "server.log.1").read_bytes() == old
    assert "old line" not in (cli.data / "server.log").read_text()
    with (cli.data / "server.log").open("ab") as log:
        log.write(new := b"new line\n" * (2 << 20))
    until(lambda: (cli.data / "server.log").stat().st_size < len(new), 30, "the log is rotated")
    assert new in (cli.data / "server.log.1").read_bytes()
    assert cli("stop").code == 0
    assert (cli.data / "server.log").read_text().startswith("{"), "the server writes on from the start of the file"


DYING_SERVER = """
import ctypes, os, sys, threading, time
from pathlib import Path
from wingbeat.server.local.folder import DataFolder, ServerInfo, listen, process_start

folder = DataFolder(Path(sys.argv[1]))
folder.prepare()
lock, listener, pid = folder.lock(), listen("127.0.0.1", int(sys.argv[2])), os.getpid()
about = {"endpoint": f"http://127.0.0.1:{sys.argv[2]}", "version": "1", "python": ""}
folder.announce(ServerInfo(pid=pid, started=process_start(pid), started_at=0, **about))

def exit_after_a_request():
    listener.setblocking(True)
    listener.accept()
    os._exit(7)

threading.Thread(target=exit_after_a_request).start()
ctypes.CDLL(None).pthread_exit(0)
"""


def test_up_replaces_a_server_that_is_still_dying(cli: Cli, unused_tcp_port: int) -> None:
    """After SIGKILL, its main thread can be a zombie while another still holds the port."""
    with subprocess.Popen([sys.executable, "-c", DYING_SERVER, cli.data, str(unused_tcp_port)]) as dying:
        try:
            wait(lambda: ") Z " in Path(f"/proc/{dying.pid}/stat").read_text())
            result = cli("up", "--detach", "--port", str(unused_tcp_port))
        finally:
            dying.kill()
    assert result.code == 0 and "is ready" in result.out, result.err
    assert dying.returncode == 7


def test_reset_all_leaves_nothing_of_a_data_folder(cli: Cli) -> None:
    cli.folder.prepare()
    sealed, sockets = cli.data / "storage" / "sealed", cli.folder.runtime_dir
    for folder in (sealed, sockets):
        folder.mkdir(parents=True)
        (folder / "file").touch()
    sealed.chmod(0o500)
    assert cli("reset", "--all", "--yes").code == 0
    assert not cli.data.exists() and not sockets.exists()


def test_a_slow_start_is_reported_and_waited_for(cli):
    program = "import wingbeat.cli.up as up; up.SLOW_START_SECONDS = 0; from wingbeat.cli import main; main()"
    command = [sys.executable, "-c", program, "up", "--detach", "--port", "0"]
    done = subprocess.run(command, env=cli.environment(), cwd=cli.home, capture_output=True, text=True, timeout=90)
    assert f"The server is still starting. Its log is {cli.data / 'server.log'}" in done.stderr
    assert done.returncode == 0 and "is ready" in done.stdout, done.stderr
