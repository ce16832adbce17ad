"""Marks that tasks leave in a folder, to count what really ran. Imported by programs, so it rides in their bundle."""

import os
import pathlib
import socket
import time
import zlib


def stamp(folder: str, label: str) -> None:
    path = pathlib.Path(folder) / f"{label}.{os.getpid()}.{time.time_ns()}"
    path.touch()


def process() -> int:
    """Identifies this process. Its pid does not, because each sandbox and pod numbers its own."""
    return zlib.crc32(f"{socket.gethostname()} {os.getpid()}".encode())


def count(folder: str, label: str) -> int:
    return len(list(pathlib.Path(folder).glob(f"{label}.*")))
