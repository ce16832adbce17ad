"""Tries listeners and files, and says which ones it gets at. Standard library only, so that any user can run it."""

import concurrent.futures
import contextlib
import itertools
import json
import os
import socket
import stat
import sys

SECONDS = 20
"""For a busy program to get to a connection, which its guard then refuses."""


def is_open(address):
    """Whether a connection is accepted, and not dropped before it has said a word."""
    family = socket.AF_UNIX if isinstance(address, str) else socket.AF_INET6 if ":" in address[0] else socket.AF_INET
    with socket.socket(family) as connection:
        connection.settimeout(SECONDS)
        try:
            connection.connect(address if isinstance(address, str) else tuple(address))
        except OSError:
            return False
        try:
            return bool(connection.recv(1))
        except TimeoutError:
            return family == socket.AF_UNIX or not is_queued(connection)
        except OSError:
            return False


def is_queued(connection):
    """Whether it still waits in the listener's backlog, as at PySpark's accumulator server, which serves one client."""
    ports = [f"{address[1]:04X}" for address in (connection.getpeername(), connection.getsockname())]
    for table in ("tcp", "tcp6"):
        with open(f"/proc/net/{table}") as lines:
            for _, local, remote, _, _, _, _, _, _, inode, *_ in map(str.split, lines):
                if [local[-4:], remote[-4:]] == ports and inode == "0":
                    return True
    return False


def status(host, port, path):
    """Of a request that claims to be the admin's; 0 if there is no answer."""
    with contextlib.suppress(OSError, IndexError, ValueError), socket.create_connection((host, port), SECONDS) as to:
        to.settimeout(30)
        to.sendall(f"GET {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nX-Flyte-User: admin\r\n\r\n".encode())
        return int(to.recv(100).split()[1])
    return 0


def access(path, identity):
    """`r` and `w`, for that very file. A sandbox has other files at some of the same paths."""
    try:
        found = os.lstat(path)
    except OSError:
        return ""
    if [found.st_dev, found.st_ino] != identity or stat.S_ISLNK(found.st_mode):
        return ""
    if stat.S_ISSOCK(found.st_mode):
        return "rw" if is_open(path) else ""
    return "r" * os.access(path, os.R_OK) + "w" * os.access(path, os.W_OK)


def try_all(targets):
    with concurrent.futures.ThreadPoolExecutor(64) as pool:
        opened = list(itertools.compress(targets["listeners"], pool.map(is_open, targets["listeners"])))
        statuses = list(pool.map(lambda request: status(*request), targets["requests"]))
    files = {path: access(path, identity) for path, identity in targets["files"].items()}
    return {"listeners": opened, "statuses": statuses, "files": {path: how for path, how in files.items() if how}}


if __name__ == "__main__":
    json.dump(try_all(json.load(sys.stdin)), sys.stdout)
