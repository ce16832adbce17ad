"""Clients that keep long requests, event streams and WebSockets open to apps of programs/slow.py."""

import contextlib
import threading
import time
from collections import Counter

from websockets import CloseCode, ConnectionClosed
from websockets.sync.client import connect

SECONDS = 35
"""Of each request and stream. Kourier drains a connection in 15."""


def request(user, host):
    response = user.app(f"https://{host}/slow?seconds={SECONDS}", **user.bearer)
    assert (response.status_code, response.text) == (200, str(SECONDS))


def events(user, host):
    response = user.app(f"https://{host}/events?seconds={SECONDS}", accept="text/event-stream", **user.bearer)
    assert response.text.endswith(f"data: {SECONDS - 1}\n\n"), (response.status_code, response.text[-200:])


def websocket(user, host):
    how = {"ssl": user.trust, "additional_headers": user.bearer, "proxy": None, "open_timeout": 120}
    with connect(f"wss://{host}/echo", **how) as socket:
        for number in range(SECONDS):
            socket.send(f"ping {number}")
            assert socket.recv(30) == f"PING {number}"
            time.sleep(1)


@contextlib.contextmanager
def uninterrupted(user, hosts, replaced="", evicted=""):
    """Within the block, each kind starts on each host every 12 seconds. All of them must finish.

    Only the host whose own replica is `replaced` may close WebSockets, with the code that asks to reconnect.
    Knative's proxy does not wait for the WebSockets of a replica that is `evicted`, so those may end without a code."""
    stop, threads, failures, finished = threading.Event(), [], [], Counter()

    def call(kind, host):
        began = time.strftime("%T")
        try:
            kind(user, host)
            finished[kind.__name__, host] += 1
        except Exception as error:
            closed = error.rcvd if isinstance(error, ConnectionClosed) else None
            if host == replaced and closed and closed.code == CloseCode.SERVICE_RESTART:
                return
            if host == evicted and isinstance(error, ConnectionClosed):
                return
            failures.append(f"{kind.__name__} to {host}, {began} to {time.strftime('%T')}: {error!r}")

    def start():
        while True:
            for kind in (request, events, websocket):
                for host in hosts:
                    threads.append(thread := threading.Thread(target=call, args=(kind, host)))
                    thread.start()
            if stop.wait(12):
                return

    (starter := threading.Thread(target=start)).start()
    try:
        yield
    finally:
        stop.set()
        starter.join()
        for thread in threads:
            thread.join()
    print("finished:", finished.total(), "failed:", len(failures))
    assert not failures, "\n".join(failures)
    assert len(finished) == 3 * len(hosts)
