"""A process tree under a `PortGuard` gets its owner's connections as the kernel would give them, and no others."""

import contextlib
import os
import select
import signal
import socket
import subprocess
import sys
import threading

import pytest

from wingbeat.machine.system import port_guard, socket_owners

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="seccomp is Linux's"),
    pytest.mark.usefixtures("starts_processes"),
]

ENTER = """
import os, socket, sys
from wingbeat.machine.system import port_guard
with socket.socket(fileno=int(sys.argv[1])) as supervisor:
    socket.send_fds(supervisor, [b"!"], [listener := port_guard.enter()])
os.close(listener)
os.execv(sys.executable, [sys.executable, "-u", "-c", sys.argv[2]])
"""
LISTEN = """
import contextlib, os, select, signal, socket
listener = socket.create_server(("", 0), family=socket.AF_INET6, dualstack_ipv6=True, backlog=4096)
print(listener.getsockname()[1])
def serve(connection, address):
    with connection, contextlib.suppress(ConnectionResetError):
        print(connection.recv(100).decode())
        connection.sendall(f"{address[0]} {address[1]} {connection.get_inheritable()}".encode())
"""
BLOCKING = LISTEN + "while True: serve(*listener.accept())"
EDGE_TRIGGERED = (
    LISTEN
    + """
listener.setblocking(False)
events = select.epoll()
events.register(listener, select.EPOLLIN | select.EPOLLET)
input()
while events.poll():
    try:
        while True: serve(*listener.accept())
    except BlockingIOError:
        pass
"""
)


@pytest.fixture
def strangers(monkeypatch):
    """Source ports that count as another user's."""
    ports = set()

    def peer_uid(source, destination):
        return os.geteuid() + 1 if source[1] in ports else socket_owners.peer_uid(source, destination)

    monkeypatch.setattr(port_guard, "peer_uid", peer_uid)
    return ports


@contextlib.contextmanager
def guarded(program):
    ours, theirs = socket.socketpair()
    command = [sys.executable, "-c", ENTER, str(theirs.fileno()), program]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with ours, theirs, subprocess.Popen(command, pass_fds=[theirs.fileno()], **pipes) as process:
        guard = port_guard.PortGuard(socket.recv_fds(ours, 1, 1)[1][0])

        def supervise():
            poll = select.poll()
            poll.register(guard.descriptor, select.POLLIN)
            with contextlib.closing(guard):
                while poll.poll() and guard.answer():
                    pass

        supervisor = threading.Thread(target=supervise)
        supervisor.start()
        try:
            yield process, int(process.stdout.readline())
        finally:
            process.kill()
            process.wait()
            supervisor.join()


def connect(port, text, strangers=None):
    client = socket.socket()
    client.settimeout(30)
    client.bind(("127.0.0.1", 0))
    if strangers is not None:
        strangers.add(client.getsockname()[1])
    client.connect(("127.0.0.1", port))
    client.sendall(text.encode())
    return client


def answer(client):
    with client, contextlib.suppress(ConnectionResetError):
        return client.recv(100).decode()
    return ""


def test_this_machine_can_guard_ports():
    assert port_guard.why_not() == ""


def test_a_blocking_server_gets_only_its_owners_data_with_the_right_address(strangers):
    with guarded(BLOCKING) as (process, port):
        assert answer(connect(port, "stranger", strangers)) == ""
        strangers.clear()
        client = connect(port, "owner")
        expected = f"::ffff:127.0.0.1 {client.getsockname()[1]} False"
        assert answer(client) == expected
        assert process.stdout.readline() == "owner\n"


def test_a_queue_of_strangers_does_not_hide_the_owner_from_an_edge_triggered_server(strangers):
    with guarded(EDGE_TRIGGERED) as (process, port):
        refused = [connect(port, "stranger", strangers) for _ in range(500)]
        client = connect(port, "owner")
        print(file=process.stdin, flush=True)
        assert answer(client)
        assert process.stdout.readline() == "owner\n"
        assert {answer(each) for each in refused} == {""}


def test_a_client_that_has_hung_up_is_not_taken_for_the_owner():
    with guarded(EDGE_TRIGGERED) as (process, port):
        connect(port, "unknown").close()
        client = connect(port, "owner")
        print(file=process.stdin, flush=True)
        assert answer(client)
        assert process.stdout.readline() == "owner\n"


def test_the_trees_own_clients_may_hang_up_before_they_are_accepted():
    program = """
import socket
listener = socket.create_server(("127.0.0.1", 0), backlog=1000)
for number in range(500):
    with socket.create_connection(listener.getsockname()) as client:
        client.sendall(str(number).encode())
print(sum(int(listener.accept()[0].makefile().read()) for _ in range(500)))
"""
    with guarded(program) as (_, printed):
        assert printed == sum(range(500))


def test_no_connection_is_lost_while_signals_interrupt_the_calls():
    timer = "signal.signal(signal.SIGALRM, lambda *_: None)\nsignal.setitimer(signal.ITIMER_REAL, 0.0005, 0.0005)\n"
    with guarded(BLOCKING.replace("while True", timer + "while True")) as (_, port):
        assert all(answer(connect(port, "owner")) for _ in range(300))


def test_a_signal_handler_runs_during_a_blocking_accept_and_the_port_can_be_bound_again():
    program = (
        LISTEN
        + """
signal.signal(signal.SIGINT, signal.default_int_handler)
try:
    print("waiting")
    listener.accept()
except KeyboardInterrupt:
    port = listener.getsockname()[1]
    listener.close()
    print(socket.create_server(("127.0.0.1", port)).getsockname()[1])
"""
    )
    with guarded(program) as (
        process,
        port,
    ):
        assert process.stdout.readline() == "waiting\n"
        threading.Timer(0.2, process.send_signal, [signal.SIGINT]).start()
        assert process.stdout.readline() == f"{port}\n"


def test_unix_sockets_are_left_alone():
    program = """
import socket
listener, client = socket.socket(socket.AF_UNIX), socket.socket(socket.AF_UNIX)
listener.bind("")
listener.listen()
client.connect(listener.getsockname())
client.sendall(b"7")
print(listener.accept()[0].recv(1).decode())
"""
    with guarded(program) as (_, printed):
        assert printed == 7


def test_a_listener_at_the_peers_port_is_not_taken_for_the_peer():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert socket_owners.peer_uid(listener.getsockname(), ("127.0.0.1", 9)) is None
