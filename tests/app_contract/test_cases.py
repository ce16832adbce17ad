"""What an app can rely on while its replicas change. The same cases run on every back end."""

import contextlib
import signal
from concurrent.futures import ThreadPoolExecutor
from socket import create_connection

import httpx
import pytest

from .back_ends import PATIENCE, UNVERIFIED, Knative, OneMachine, Slurm, seen
from .conftest import on
from .differences import expected, keeps_sessions

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]
STICKY = {"WINGBEAT_STICKY": "1"}
behind_our_proxy = pytest.mark.parametrize("back_end", [on(OneMachine.name), on(Slurm.name)], indirect=True)


def test_an_idle_app_wakes_for_a_request(deploy):
    app = deploy(replicas=(0, 1), idle=6)
    first = app.get()["replica"]
    app.until(lambda: app.status()["state"] == "idle")
    assert app.get()["replica"] != first


def test_a_rollout_loses_no_request_and_a_revision_that_only_listens_gets_none(deploy):
    app = deploy()
    with app.steady() as answers:
        app.deploy(version=2)
        app.until(lambda: 2 in seen(answers, "version"))
        assert app.deploy(version=3, env={"MODE": "unloadable"}, check=False).code != 0
        assert app.status()["state"] == "failed"
    assert (seen(answers, "failed"), seen(answers, "version")) == ([], [1, 2])


def test_a_busy_replica_is_not_killed(deploy):
    app = deploy(env={"MODE": "serial"})
    replica = app.get()["replica"]
    assert [app.get(seconds=seconds)["replica"] for seconds in (50, 0)] == [replica, replica]


def test_a_frozen_replica_is_replaced(back_end, deploy):
    app = deploy()
    frozen = app.get()["replica"]
    back_end.freeze(app)

    def is_replaced():
        with app.client() as client, contextlib.suppress(httpx.TimeoutException):
            return (response := client.get("/who", timeout=5)).is_success and response.json()["replica"] != frozen
        return False

    app.until(is_replaced)
    if back_end.name == OneMachine.name:  # Elsewhere its job is cancelled, or its container restarted.
        app.until(lambda: app.statistics()["restarts"] == {"Frozen": 1})


def test_sessions_stay_through_a_scale_up(back_end, deploy):
    if not keeps_sessions(back_end):
        with pytest.raises(AssertionError, match="WINGBEAT_STICKY"):
            deploy(replicas=(1, 2), env=STICKY)
        return
    app = deploy(replicas=(1, 2), env=STICKY)
    with contextlib.ExitStack() as stack:
        visitors = [stack.enter_context(app.client()) for _ in range(20)]
        (first,) = {app.get(client=each)["replica"] for each in visitors}
        with app.steady([2] * 12) as answers:
            app.until(lambda: len(seen(answers, "replica")) == 2)
            assert {app.get(client=each)["replica"] for each in visitors} == {first}
    assert seen(answers, "failed") == []


def test_a_session_with_an_open_websocket_during_a_rollout(back_end, deploy):
    app = deploy(env=STICKY)
    with app.client() as visitor:
        old = app.get(client=visitor)["replica"]
        with app.websocket(visitor) as socket:
            app.deploy(version=2)
            app.until(lambda: app.get()["version"] == 2)
            socket.send("?")
            assert socket.recv(PATIENCE) == old
            assert (app.get(client=visitor)["replica"] == old) == expected(back_end, "rollout").startswith("Stay")
        app.until(lambda: app.get(client=visitor)["version"] == 2)


def test_a_concurrency_limit_when_clients_wait_and_when_they_give_up(back_end, deploy):
    app = deploy(env={"WINGBEAT_MAX_CONCURRENCY": "1"})
    with ThreadPoolExecutor() as threads:
        list(threads.map(lambda _: app.get(seconds=0.5), range(4)))
    assert app.get()["most_in_flight"] == 1
    with app.client() as client, pytest.raises(httpx.TimeoutException):
        client.get("/who", params={"seconds": 30}, timeout=5)
    assert {1: "When the replica answers", 2: "At once"}[app.get()["most_in_flight"]] == expected(back_end, "slot")


@pytest.mark.parametrize(("work", "line"), [(15, "background work is done"), (600, "its shutdown timed out")])
def test_a_replica_has_its_request_timeout_to_shut_down(back_end, deploy, work, line):
    app = deploy(timeout=25)
    app.get("/background", seconds=work)
    with back_end.kept_log(app) as log:
        app.deploy(version=2)
        app.until(lambda: line in log().partition("finishing background work")[2])


def test_a_mounted_parameter_is_beside_the_files_of_the_image(back_end, deploy):
    back_end.server.flyte("run", "--follow", "mounted.py", "train", timeout=PATIENCE)
    app = deploy(program="mounted", image=back_end.image_with("streamlit"))
    assert app.get()["models"] == {"vocabulary.txt": "wren\n", "weights.txt": "trained"}


def test_a_directory_is_mounted_without_a_final_slash(back_end, deploy):
    back_end.server.flyte("run", "--follow", "mounted.py", "export", timeout=PATIENCE)
    app = deploy(program="mounted", image=back_end.image_with("streamlit"), directory=True)
    assert app.get()["models"]["weights.txt"] == "exported"


@pytest.mark.parametrize("back_end", [on(Knative.name)], indirect=True)
def test_an_app_that_exceeds_its_memory_request_fails_and_the_status_says_so(deploy):
    app = deploy()
    assert app.deploy(version=2, env={"MODE": "greedy"}, check=False).code != 0
    assert "memory" in app.status()["message"] and app.get()["version"] == 1


def test_a_preflight_reaches_a_protected_app_that_asks_for_it_and_nothing_else_does(deploy):
    app = deploy(env={"WINGBEAT_CORS_PREFLIGHTS": "1"})
    origin, method = {"origin": "https://page.example.org"}, {"access-control-request-method": "GET"}
    with app.client(key=False) as stranger:
        preflight = stranger.options("/who", headers=origin | method)
        assert preflight.headers["access-control-allow-origin"] == origin["origin"]
        assert preflight.content == b""
        assert stranger.options("/who", headers=origin).status_code == 401
        assert stranger.get("/who", headers=origin | method).status_code == 401


def test_a_key_goes_beside_the_apps_own_authorization(back_end, deploy):
    with deploy().client(key=False) as caller:
        response = caller.get("/who", headers={"x-wingbeat-key": back_end.key, "authorization": "Bearer its-own"})
    received = response.json()["headers"]
    assert received["authorization"] == "Bearer its-own" and back_end.key not in str(received)


def test_a_client_cannot_claim_another_address(deploy):
    claims = {"x-forwarded-for": "192.0.2.1", "x-real-ip": "192.0.2.1", "forwarded": "for=192.0.2.1"}
    with deploy().client() as caller:
        received = caller.get("/who", headers=claims).json()["headers"]
    assert "192.0.2.1" not in str(received) and received["x-forwarded-proto"] == "https"


def test_a_restart_brings_a_rotated_secret_and_loses_no_request(back_end, deploy):
    back_end.server.flyte("create", "secret", "rotated", "--value", "first value")
    app = deploy(secret="rotated")
    before = app.get()
    with app.steady() as answers:
        back_end.server.flyte("delete", "secret", "rotated")
        back_end.server.flyte("create", "secret", "rotated", "--value", "second value")
        app.command("restart", app.name)
        after = app.until(lambda: (now := app.get())["replica"] != before["replica"] and now)
    assert seen(answers, "failed") == []
    assert (before["secret"], after["secret"]) == ("first value", "second value")


def test_status_codes_and_a_crash_are_shown_for_their_revision(back_end, deploy):
    app = deploy()
    crashed = app.get()["replica"]
    with app.client() as client:
        assert [client.get("/who", params={"status": 500}).status_code for _ in range(3)] == [500] * 3
    app.get("/signal", number=signal.SIGKILL.value)
    app.until(lambda: app.statistics()["restarts"] == {"Crashed": 1})
    assert app.get()["replica"] != crashed
    counted = (3,) if expected(back_end, "counted") == "All" else (1, 2, 3)
    app.until(lambda: app.statistics()["responses"].get("500") in counted)
    app.until(lambda: "1 restart" in app.command().flat)


@behind_our_proxy
def test_each_operation_completes_after_a_crash_and_can_be_repeated(back_end, deploy):
    """tests/kubernetes/test_app_rules.py interrupts them on Knative."""
    app, flyte = deploy(), back_end.server.flyte

    def version():
        with app.client() as client:
            response = client.get("/who")
        return response.json()["version"] if response.is_success else response.status_code

    for operation, result in (
        (lambda: app.deploy(version=2, wait=False), 2),
        (lambda: flyte("update", "app", app.name, "--deactivate"), 404),
        (lambda: flyte("update", "app", app.name, "--activate"), 2),
        (app.delete, 404),
    ):
        operation()
        back_end.crash()
        app.until(lambda result=result: version() == result)
        operation()
        assert version() == result
    if back_end.name == Slurm.name:
        app.until(lambda: not [job for job in back_end.server.cluster.jobs() if app.name in job["name"]])


@behind_our_proxy
def test_a_scale_down_lets_requests_finish(deploy):
    app = deploy(replicas=(1, 2), idle=6)
    with app.steady([10, 10]) as long:
        with app.steady([1] * 12) as short:
            app.until(lambda: len(seen(short, "replica")) == 2)
        app.until(lambda: app.status()["replicas"] == 1)
    assert seen(long + short, "failed") == []


@behind_our_proxy
def test_a_request_that_kills_its_replica_is_not_sent_to_another(deploy):
    app = deploy(replicas=(2, 2))
    with app.steady() as answers:
        app.until(lambda: len(seen(answers, "replica")) == 2)
    with app.client() as client:
        assert client.get("/crash").is_server_error
    with app.steady() as later:
        app.until(lambda: set(seen(later, "replica")) - set(seen(answers, "replica")))
    assert app.log().count("crashing") == 1


@behind_our_proxy
def test_a_request_with_two_lengths_is_refused(back_end, deploy):
    app = deploy()
    hidden = "GET /crash HTTP/1.1\r\nHost: x\r\n\r\n"
    head = f"GET /who HTTP/1.1\r\nHost: {app.authority}\r\nAuthorization: Bearer {back_end.key}\r\n"
    replica, name = app.get()["replica"], app.authority.partition(":")[0]
    for lengths in (
        f"Content-Length: 0\r\nContent-Length: {len(hidden)}",
        "Content-Length: 4\r\nTransfer-Encoding: chunked",
    ):
        with UNVERIFIED.wrap_socket(create_connection(back_end.address), server_hostname=name) as connection:
            connection.sendall(f"{head}{lengths}\r\n\r\n0\r\n\r\n{hidden}".encode())
            assert connection.recv(100).startswith(b"HTTP/1.1 400")
    assert app.get()["replica"] == replica
