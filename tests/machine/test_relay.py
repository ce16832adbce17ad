"""A sandbox's connections to a port of the host on which nothing listens, as while the server restarts."""

import select
import socket
import threading

import pytest

from wingbeat.machine.sandbox import relay


@pytest.fixture
def client(monkeypatch):
    monkeypatch.setattr(threading, "stack_size", lambda _: None)
    with socket.socket() as closed, socket.create_server(("127.0.0.1", 0)) as listener:
        closed.bind(("127.0.0.1", 0))

        def connect(first_bytes_seconds):
            monkeypatch.setattr(relay, "FIRST_BYTES_SECONDS", first_bytes_seconds)
            connection = socket.create_connection(listener.getsockname(), timeout=30)
            relay.Relay(-1, "").forward(listener, (*closed.getsockname(), ""))
            return connection

        yield connect


def test_the_reset_follows_the_request(client):
    """obstore retries a request that is reset, but not one whose new connection was reset before it was sent."""
    with client(60) as connection:
        assert select.select([connection], [], [], 0.3)[0] == []
        connection.sendall(b"PUT")
        with pytest.raises(ConnectionResetError):
            connection.recv(1)


def test_a_client_that_waits_for_a_greeting_is_reset_too(client):
    with client(0.1) as connection, pytest.raises(ConnectionResetError):
        connection.recv(1)
