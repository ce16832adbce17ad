"""An app in a job admits only its user at every port, and the gateway at the declared one."""

import subprocess
import sys

import pytest

from wingbeat.apps.local.certificates import keep_self_signed

PROGRAM = """
import contextlib, os, select, socket, sys, threading
from wingbeat.machine.system import port_guard, redirect
from wingbeat.slurm.node import gateway, tunnel

certificate = sys.stdin.read()
opened = gateway.Gateway("127.0.0.1", certificate, port=8080, private=True, probe="probe")
ours, theirs = socket.socketpair()
if os.fork() == 0:
    ours.close()
    socket.send_fds(theirs, [b"!"], [listener := redirect.enter(guarded=opened.guarded)])
    os.close(listener)  # Otherwise a call would wait for ever once its supervisor has exited.
    declared, further = (socket.create_server(("127.0.0.1", port)) for port in (8080, 0))
    theirs.send(str(further.getsockname()[1]).encode())
    while theirs not in (ready := select.select([declared, further, theirs], [], [])[0]):
        with contextlib.suppress(OSError), ready[0].accept()[0] as connection:
            connection.send(connection.recv(10))
    os._exit(0)
theirs.close()
calls = redirect.Redirect(socket.recv_fds(ours, 1, 1)[1][0], opened.ports, opened.new_socket, guarded=opened.guarded)

def supervise():
    while select.select([calls.descriptor], [], []) and calls.answer():
        pass

def echo(address, wrap=lambda client: client):
    with contextlib.suppress(ConnectionError):
        client = wrap(socket.create_connection(address))
        client.send(b"served")
        return client.recv(10).decode() or "refused"
    return "refused"

threading.Thread(target=supervise, daemon=True).start()
further = ("127.0.0.1", int(ours.recv(10)))
print(echo(("127.0.0.1", opened.port), tunnel.tls_context(certificate).wrap_socket))
print(echo(further))
port_guard.peer_uid = lambda *ends: os.geteuid() + 1
print(echo(further), flush=True)
os._exit(0)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="seccomp is Linux's")
def test_another_user_is_refused_at_a_port_that_the_app_did_not_declare(tmp_path, starts_processes):
    certificate = keep_self_signed(tmp_path / "apps.pem", "apps")
    done = subprocess.run([sys.executable, "-c", PROGRAM], input=certificate, capture_output=True, text=True)
    assert done.stdout.split() == ["served", "served", "refused"], done.stderr
