"""Keeps credentials out of a pod's log, which people without access to Secrets can read. Standard library only.

The SDK prints its endpoint, which ends in the token, whenever it cannot reach the server, and so does `env`. So the
container's program runs in a child process, and its parent copies what the child and its subprocesses print.

As a script, it runs the command in its arguments that way.
"""

# Importing pathlib would delay the start of every pod.
from __future__ import annotations

import contextlib
import os
import select
import signal
import sys
import threading
from collections.abc import Callable, Sequence

from .secret_sources import read_secrets

_FORWARDED = (signal.SIGTERM, signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)
_AWAITED = (*_FORWARDED, signal.SIGCHLD)
"""Blocked in all threads of the parent. A handler would not run if the kernel gave its signal to a copying thread."""
_MIN_LENGTH = 8
"""Of a secret's line. The hooks mask shorter values, and escaped ones, in what Python code prints."""
_LARGEST_PIPE = 1 << 20


def credentials() -> list[bytes]:
    """This container's token and the lines of its secrets, the longest first."""
    found = {line.strip() for value in read_secrets() for line in value.splitlines()}
    if token := os.environb.get(b"_U_EP_OVERRIDE", b"").partition(b"/wbt_")[2]:
        found |= {b"wbt_" + token, token.rpartition(b".")[2]}
    return sorted((each for each in found if len(each) >= _MIN_LENGTH), key=len, reverse=True)


class Masker:
    """Masks a stream that arrives in pieces. It holds back only an end that may be the beginning of a hidden value."""

    def __init__(self, hidden: Sequence[bytes]) -> None:
        self._hidden = hidden
        self.held = b""

    def feed(self, data: bytes) -> bytes:
        data = self.held + data
        for each in self._hidden:
            data = data.replace(each, b"***")
        line = data[data.rfind(b"\n") + 1 :]
        end = len(data) - max((_overlap(line, each) for each in self._hidden), default=0)
        self.held = data[end:]
        return data[:end]


def _overlap(text: bytes, value: bytes) -> int:
    """The length of the longest end of `text` with which `value` begins."""
    start = max(0, len(text) - len(value))
    while (start := text.find(value[:1], start)) >= 0:
        if value.startswith(text[start:]):
            return len(text) - start
        start += 1
    return 0


def write(target: int, data: bytes) -> None:
    with contextlib.suppress(OSError):  # The program must not wait for a log that has failed.
        while data:
            data = data[os.write(target, data) :]


def _copy(source: int, target: int, masker: Masker, ended: int) -> None:
    """Once `ended` is readable, one more read empties the pipe, which other processes may keep open."""
    while ended not in (ready := select.select([source, ended], [], [])[0]) and (data := os.read(source, 1 << 16)):
        write(target, masker.feed(data))
    rest = masker.feed(os.read(source, _LARGEST_PIPE)) if source in ready else b""
    write(target, rest + masker.held)


def _forward(child: int, number: int) -> None:
    """As the first process of a container, the program would get only the signals that it handles or waits for."""
    with contextlib.suppress(OSError), open(f"/proc/{child}/status") as status:
        masks = (int(line.split()[1], 16) for line in status if line.startswith(("SigCgt", "SigBlk")))
        if os.getpid() != 1 or any(mask >> (number - 1) & 1 for mask in masks):
            os.kill(child, number)


def _forward_until_exit(child: int) -> int:
    """The child's wait status. Orphans are reaped too."""
    while True:
        number = signal.sigwait(_AWAITED)
        if number != signal.SIGCHLD:
            _forward(child, number)
            continue
        while (exited := os.waitpid(-1, os.WNOHANG))[0]:
            if exited[0] == child:
                return exited[1]


def supervise(hidden: Sequence[bytes], beside: Callable[[], None] | None = None) -> None:
    """Returns in a child process, so call it before any thread starts. This process forwards signals, runs `beside` in
    a thread, and exits as the child does, once it has copied all of the child's output."""
    pipes = {stream: os.pipe() for stream in (1, 2) if hidden}
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, _AWAITED)
    if not (child := os.fork()):
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
        for stream, (source, sink) in pipes.items():
            os.dup2(sink, stream)
            os.close(source)
            os.close(sink)
        return
    if beside:
        threading.Thread(target=beside, daemon=True).start()
    ended, tell_end = os.pipe()
    copiers = []
    for stream, (source, sink) in pipes.items():
        os.close(sink)
        copiers.append(threading.Thread(target=_copy, args=(source, stream, Masker(hidden), ended)))
        copiers[-1].start()
    status = _forward_until_exit(child)
    os.close(tell_end)
    for copier in copiers:
        copier.join()
    code = os.waitstatus_to_exitcode(status)
    os._exit(code if code >= 0 else 128 - code)


def install() -> None:
    if hidden := credentials():
        supervise(hidden)


def execute(command: Sequence[str]) -> None:
    """Replaces this process, or exits as a shell would."""
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores these, and `exec` would keep that.
        signal.signal(number, signal.SIG_DFL)
    try:
        os.execvp(command[0], list(command))
    except OSError as error:
        write(2, f"wingbeat: cannot execute {command[0]}: {error.strerror}\n".encode())
        os._exit(127)


if __name__ == "__main__":
    install()
    execute(sys.argv[1:])
