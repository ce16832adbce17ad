"""The init process of apps on Knative. Its command line is taken from the template, and run in a PID namespace."""

import contextlib
import http.client
import json
import os
import shlex
import signal
import socket
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest
from flyte.app._parameter import SerializableParameterCollection
from flyte.io import Dir, File
from flyteidl2.app.app_definition_pb2 import TimeoutConfig
from flyteidl2.core.literals_pb2 import KeyValuePair
from google.protobuf.duration_pb2 import Duration
from tests.storage.test_bucket_objects import PROGRAM as BUCKET_CHECKS
from tests.support.waiting import until

from wingbeat.apps.knative import launch, objects
from wingbeat.apps.local.ports import free_port
from wingbeat.sdk.bundle import bundle
from wingbeat.sdk.runtime import app_init
from wingbeat.sdk.runtime.freezes import children

from .test_template import container, convert, downloading  # noqa: F401

# ruff: noqa: F811
in_a_container = pytest.mark.needs("user namespaces")

FSERVE = """#!/usr/bin/env python3
import signal, subprocess, sys
shell = subprocess.Popen(sys.argv[-1] + "; true", shell=True)
signal.signal(signal.SIGTERM, lambda number, _: shell.send_signal(number))
sys.exit(shell.wait())
"""
"""Runs its command as the SDK's does."""
SITE = """
import os, time
while os.path.exists("hold"): time.sleep(0.01)
def app(environ, start_response):
    start_response(os.environ.get("STATUS", "404 Not Found"), [])
    return []
"""
GUNICORN = f"{sys.executable} -m gunicorn --bind 127.0.0.1:$PORT --access-logfile - shop:app"


def written(revision, current=None):
    launched = msgspec.structs.replace(revision, template=launch.template(revision, current or {}))
    return objects.service(launched, "flyte", [])["spec"]["template"]


def test_a_service_of_an_earlier_release_keeps_its_template_until_its_next_revision(convert):
    old = objects.service(convert(), "flyte", [])["spec"]["template"]
    assert written(convert(), old) == old
    new = written(convert(number=2), old)
    assert new["spec"]["containers"][0]["args"][0] == "python3" and written(convert(number=2), new) == new
    assert written(convert(), written(convert())) == written(convert())


@pytest.mark.parametrize("name", ["plain", "mounted"])
def test_a_template_of_release_0_4_0_stays_until_the_next_revision(convert, name):
    old = json.loads(Path(__file__).with_name("templates-0.4.0.json").read_text())[name]
    made = convert(container=container(args=old["args"]))
    assert (made.deployment_id, written(made, old["template"])) == (old["deployment_id"], old["template"])
    following = convert(container=container(args=old["args"]), number=2)
    new = written(following, old["template"])
    assert {each["args"][2] for each in new["spec"]["containers"]} == {*bundle(Path(app_init.__file__))}
    assert written(following, new) == new


def test_another_command_is_written_even_under_the_same_number(convert):
    new = written(convert(container=container(args=["fserve", "--", "other"])), written(convert()))
    assert new["spec"]["containers"][0]["args"][-1] == "other"


def test_a_dir_that_is_a_volume_gets_the_final_slash_without_which_the_sdk_tests_its_parent(convert):
    args = downloading((Dir, "/models"), (Dir, "/models/a"), (Dir, "/mnt/b/"), (Dir, "/tmp/c"), (File, "/models/d"))
    words = written(convert(container=container(args=args)))["spec"]["containers"][0]["args"]
    given, sent = (SerializableParameterCollection.from_transport(each[-2]).parameters for each in (args, words))
    given[0].dest = "/models/"
    assert sent == given


def test_one_that_hides_files_of_its_image_does_not(convert):
    made = convert(container=container(args=downloading((File, "/models/"))))
    new = written(made, objects.service(made, "flyte", [])["spec"]["template"])
    assert [each["name"] for each in new["spec"]["containers"]] == ["app", launch.SIDECAR]


def test_another_command_and_an_apps_own_probe_are_left_alone(convert):
    made = convert(container=container(args=["nginx"]))
    assert launch.template(made, {}) == made.template
    made = convert(container=container(env=[KeyValuePair(key="WINGBEAT_READINESS_PATH", value="/up")]))
    assert written(made)["spec"]["containers"][0]["readinessProbe"] == {"httpGet": {"path": "/up"}}


class Containers:
    def __init__(self, folder, stack):
        self.folder, self._stack = folder, stack
        (folder / "shop.py").write_text(SITE)
        (folder / "fserve").write_text(FSERVE)
        (folder / "fserve").chmod(0o755)

    def start(self, arguments, before="true", **env):
        env |= {"PATH": f"{self.folder}:{Path(sys.executable).parent}:{os.defpath}", "PORT": str(free_port())}
        env["TMPDIR"] = str(self.folder)
        unshare = ["unshare", "-Urpf", "--mount-proc", "--kill-child", "sh", "-ec", f'{before}; exec "$@"', "sh"]
        with (self.folder / "log").open("a") as log:
            process = subprocess.Popen([*unshare, *arguments], env=env, cwd=self.folder, stdout=log, stderr=log)
        self._stack.callback(process.wait)
        self._stack.callback(process.kill)
        return process

    def log(self):
        return (self.folder / "log").read_text()

    def probe(self):
        with contextlib.suppress(OSError), contextlib.closing(self._connect()) as connection:
            connection.request("GET", "/")
            return connection.getresponse().status

    def _connect(self):
        return http.client.HTTPConnection("127.0.0.1", launch.READINESS_PORT)


@pytest.fixture
def containers(tmp_path, monkeypatch, starts_processes):
    monkeypatch.setattr(launch, "READINESS_PORT", free_port())
    with contextlib.ExitStack() as stack:
        yield Containers(tmp_path, stack)


def running(convert, command, current=None, **fields):
    made = convert(container=container(args=["fserve", "--", command]), number=2, **fields)
    return written(made, current)["spec"]["containers"][0]["args"]


def descendants(pid):
    return [each for child in children(pid) for each in (child, *descendants(child))]


@in_a_container
def test_it_is_ready_once_a_worker_has_responded_and_not_while_that_is_stopped(containers, convert, tmp_path):
    (tmp_path / "hold").touch()
    process = containers.start(running(convert, GUNICORN))
    until(lambda: "Booting worker" in containers.log(), 60, containers.log)
    assert containers.probe() == 503
    (tmp_path / "hold").unlink()
    until(lambda: containers.probe() == 200, 60, containers.log)
    assert [containers.probe() for _ in range(3)] == [200] * 3
    worker = descendants(process.pid)[-1]
    os.kill(worker, signal.SIGSTOP)
    until(lambda: containers.probe() == 503, 60, containers.log)
    os.kill(worker, signal.SIGCONT)
    until(lambda: containers.probe() == 200, 60, containers.log)


@in_a_container
def test_a_gateway_error_does_not_replace_another_revision(containers, convert):
    containers.start(running(convert, GUNICORN, written(convert())), STATUS="502 Bad Gateway")
    until(lambda: "it responds with status 502" in containers.log(), 60, containers.log)
    assert containers.probe() == 503


@in_a_container
@pytest.mark.parametrize(("work", "said"), [(0.5, "the work is done"), (600, "raise the request timeout")])
def test_the_command_behind_fserve_gets_sigterm_and_the_request_timeout(
    containers, convert, tmp_path, monkeypatch, work, said
):
    monkeypatch.setattr(launch.shutdown.exit_seconds, "__defaults__", (0,))
    (tmp_path / "worker.py").write_text(
        "import signal, time\nsignal.pthread_sigmask(signal.SIG_BLOCK, [15])\nprint('up', flush=True)\n"
        f"signal.sigwait([15])\ntime.sleep({work})\nprint('the work is done')"
    )
    timeouts = TimeoutConfig(request_timeout=Duration(seconds=1 if work > 1 else 300))
    process = containers.start(running(convert, "python3 worker.py", timeouts=timeouts))
    until(lambda: "up" in containers.log(), 60, containers.log)
    os.kill(children(process.pid)[0], signal.SIGTERM)
    process.wait(60)
    assert said in containers.log()


class QueueProxy:
    """The sockets of Knative's sidecar: its listeners, and one client's connection."""

    def __init__(self, stack):
        self.listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(3)]
        self.ports = [each.getsockname()[1] for each in self.listeners]
        stack.enter_context(socket.create_connection(("127.0.0.1", self.ports[0])))
        self.connection = stack.enter_context(self.listeners[0].accept()[0])


@pytest.fixture
def proxy(monkeypatch):
    with contextlib.ExitStack() as stack:
        made = QueueProxy(stack)
        monkeypatch.setattr(launch, "PROXY_PORTS", {"serving": made.ports[:1], "other": made.ports[1:]}, raising=False)
        yield made


def terminated(containers, convert, **fields):
    """A container that has got SIGTERM. Its app has no handler, and echoes what it gets on a kept connection."""
    port = free_port()
    (containers.folder / "echo.py").write_text(
        f"import socket\nserver = socket.create_server(('127.0.0.1', {port}))\nprint('listening', flush=True)\n"
        "client = server.accept()[0]\nwhile True: client.sendall(client.recv(9))"
    )
    process = containers.start(running(convert, "python3 echo.py", **fields))
    until(lambda: "listening" in containers.log(), 60, containers.log)
    connection = socket.create_connection(("127.0.0.1", port), 60)
    os.kill(children(process.pid)[0], signal.SIGTERM)
    return process, connection


@in_a_container
@pytest.mark.parametrize("closed", [0, 1], ids=["serving port first", "another port first"])
def test_sigterm_waits_for_the_requests_that_the_proxy_is_draining(containers, convert, proxy, closed):
    proxy.listeners[closed].close()
    process, connection = terminated(containers, convert)
    with connection:
        until(lambda: "open requests" in containers.log() or process.poll() is not None, 60, containers.log)
        connection.sendall(b"alive?")
        assert connection.recv(9) == b"alive?"
        proxy.connection.close()
        process.wait(60)


@in_a_container
def test_idle_connections_do_not_delay_it(containers, convert, proxy):
    """A stop or a failed liveness probe signals the app while the proxy still listens and keeps its connections."""
    process, connection = terminated(containers, convert)
    with connection:
        process.wait(60)
    assert "open requests" not in containers.log()


@in_a_container
def test_a_stream_delays_it_by_the_request_timeout_at_most(containers, convert, proxy, monkeypatch):
    monkeypatch.setattr(launch, "drain_seconds", lambda *_: 0.1, raising=False)
    proxy.listeners[0].close()
    process, connection = terminated(containers, convert)
    with connection:
        process.wait(60)
    assert "requests are still open" in containers.log()


@pytest.mark.parametrize(("request_timeout", "grace", "seconds"), [(300, 600, 300), (300, 300, 260), (20, 20, 0)])
def test_the_wait_leaves_the_app_time_to_exit_within_the_grace_period(request_timeout, grace, seconds):
    assert launch.drain_seconds(request_timeout, grace) == seconds


@in_a_container
def test_a_mounted_folder_has_the_files_of_the_image_and_is_writable(containers, convert, tmp_path, monkeypatch):
    image, volumes = tmp_path / "models", tmp_path / "volumes"
    monkeypatch.setattr(launch, "_VOLUMES", str(volumes))
    monkeypatch.setattr("wingbeat.apps.knative.template._IMAGE_FOLDERS", "")
    (image / "base").mkdir(parents=True)
    (image / "base" / "vocabulary").write_text("from the image\n")
    (image / "latest").symlink_to("base")
    for path in (image / "base" / "vocabulary", image / "base"):
        path.chmod(0o555)
    command = (
        f"cat {image}/latest/vocabulary && echo downloaded | tee {image}/base/vocabulary {image}/base/new && echo ok"
    )
    made = convert(container=container(args=[*downloading((File, f"{image}/")), command]))
    app, sidecar = written(made)["spec"]["containers"]
    for mount in sidecar["volumeMounts"]:
        Path(mount["mountPath"]).mkdir(parents=True)
    unprivileged = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"]
    covered = f"mount --bind {volumes}/{app['volumeMounts'][0]['name']} {image}"
    process = containers.start([*unprivileged, *app["args"]], covered)
    containers.start([*unprivileged, *sidecar["args"]])
    process.wait(60)
    assert containers.log().splitlines() == ["from the image", "downloaded", "ok"]
    (image / "base").chmod(0o755)


@pytest.mark.parametrize("check", ["names", "unfinished_writes"])
def test_the_apps_processes_keep_objects_whole_without_the_plugin(containers, convert, tmp_path, check):
    without_plugin = "sys.modules['wingbeat'] = sys.modules['wingbeat_client'] = None"
    arguments = running(convert, shlex.join([sys.executable, str(BUCKET_CHECKS), without_plugin, check]) + " && >whole")
    env = {"PATH": f"{tmp_path}:{Path(sys.executable).parent}:{os.defpath}", "PORT": str(free_port())}
    env |= {"TMPDIR": str(tmp_path), "HOME": str(tmp_path)}
    done = subprocess.run(arguments, env=env, cwd=tmp_path, capture_output=True, text=True)
    assert (tmp_path / "whole").exists(), done.stderr
