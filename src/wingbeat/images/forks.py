"""Shares work among forks of this process. Threads would contend for the interpreter at each of many system calls."""

from __future__ import annotations

import gc
import os
import signal
import struct
import warnings
from collections.abc import Callable, Generator, Iterator, Sequence
from multiprocessing.connection import Connection, Pipe, wait
from typing import Any, NoReturn, TypeVar

from wingbeat.machine.system import host

B = TypeVar("B")
R = TypeVar("R")
MAX_BATCHES = 2048
"""Their numbers must fit into the smallest pipe."""
_NUMBER = struct.Struct("H")


def map_in_forks(function: Callable[[B], R], batches: Sequence[B], forks: int) -> Generator[R, None, None]:
    """The result for each batch, in any order. This process works too, and alone if it cannot fork.

    Other threads may hold locks during a fork, so `function` must take none: it cannot log, print or import. Its
    results and exceptions are pickled. No fork is left once the iterator has ended or is closed."""
    queue, writer = os.pipe()
    with open(writer, "wb") as numbers:
        numbers.write(b"".join(map(_NUMBER.pack, range(len(batches)))))

    def work() -> Iterator[R]:
        while number := os.read(queue, _NUMBER.size):
            yield function(batches[_NUMBER.unpack(number)[0]])

    running: dict[Connection, int] = {}
    try:
        for _ in range(forks):
            if started := _fork(work):
                running[started[0]] = started[1]
        for result in work():
            yield result
            yield from _receive(running, timeout=0)
        yield from _receive(running, timeout=None)
    finally:
        os.close(queue)
        for connection in list(running):
            os.kill(running[connection], signal.SIGKILL)
            _reap(running, connection)


def _fork(work: Callable[[], Iterator[Any]]) -> tuple[Connection, int] | None:
    reader, writer = Pipe(duplex=False)
    with writer, warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # about the other threads
        try:
            pid = os.fork()
        except OSError:
            reader.close()
            return None
        if pid == 0:
            reader.close()
            _serve(work, writer)
    return reader, pid


def _serve(work: Callable[[], Iterator[Any]], parent: Connection) -> NoReturn:
    code = 1
    try:
        gc.disable()  # Finalizers would run a second time.
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        if host.LINUX:
            host.die_with_parent()
        try:
            for result in work():
                parent.send(result)
        except Exception as error:
            parent.send(error)
        code = 0
    finally:
        os._exit(code)


def _receive(running: dict[Connection, int], timeout: float | None) -> Iterator[Any]:
    while running and (ready := wait(running, timeout)):
        connection: Any = ready[0]
        try:
            result = connection.recv()
        except (EOFError, OSError):
            if code := _reap(running, connection):
                raise ChildProcessError(f"a process of the build exited with code {code}; run again") from None
            continue
        if isinstance(result, Exception):
            raise result
        yield result


def _reap(running: dict[Connection, int], connection: Connection) -> int:
    pid = running.pop(connection)
    connection.close()
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
