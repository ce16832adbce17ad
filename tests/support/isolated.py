"""`isolated.py DATA [FOLDER...] -- COMMAND...` runs a client as if on another machine.

It gets its own network namespace, into which the server's public ports are forwarded, and sees the folders as empty
except for DATA/flyte.yaml.
"""

import contextlib
import os
import socket
import subprocess
import sys
import threading
from pathlib import Path


def background(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def copy(source, target):
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)


def connect(client):
    with client, contextlib.suppress(OSError), socket.create_connection(client.getsockname()) as server:
        background(copy, client, server)
        copy(server, client)


def forward(listener):
    while True:
        background(connect, listener.accept()[0])


def inside(channel, ports, *command):
    listeners = [socket.create_server(("127.0.0.1", int(port))) for port in ports.split()]
    with socket.socket(fileno=int(channel)) as parent:
        socket.send_fds(parent, [b"."], [listener.fileno() for listener in listeners])
    os.execvp(command[0], command)


def outside(folders, command):
    data = Path(folders[0])
    ports = " ".join((data / name).read_text() for name in ("port", "transfer/port", "apps-port"))
    sandbox = ["bwrap", "--dev-bind", "/", "/", "--unshare-net", "--die-with-parent"]
    sandbox += [word for folder in folders for word in ("--tmpfs", folder)]
    ours, theirs = socket.socketpair()
    with theirs, open(data / "flyte.yaml") as config:
        sandbox += ["--file", str(config.fileno()), config.name]
        client = subprocess.Popen(
            [*sandbox, sys.executable, "-I", __file__, "--inside", str(theirs.fileno()), ports, *command],
            pass_fds=[theirs.fileno(), config.fileno()],
        )
    for descriptor in socket.recv_fds(ours, 1, 3)[1]:
        background(forward, socket.socket(fileno=descriptor))
    return client.wait()


if __name__ == "__main__":
    if sys.argv[1] == "--inside":
        inside(*sys.argv[2:])
    split = sys.argv.index("--")
    sys.exit(outside(sys.argv[1:split], sys.argv[split + 1 :]))
