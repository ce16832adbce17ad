"""Starts a process as a fork of `command_worker.py`. Tests use it through `commands.py`, and so do forked servers."""

import asyncio
import contextlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path


def channel():
    return socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)


class Fork:
    """The part of `subprocess.Popen` that callers use, for a process whose parent is a worker.

    The worker sends two messages on a socket of this process's own: its pid, and then its exit code. `argv` starts with
    the worker's program, or with `-m MODULE`. Pipes are in text mode."""

    def __init__(
        self,
        worker,
        argv,
        *,
        env=None,
        cwd=None,
        stdin=subprocess.DEVNULL,
        stdout=1,
        stderr=2,
        start_new_session=False,
        fork_servers=True,
    ):
        self.args = [str(word) for word in argv]
        self.returncode = self.stdin = self.stdout = self.stderr = None
        self._lock = threading.Lock()
        request = {
            "argv": self.args,
            "env": {name: str(value) for name, value in (os.environ if env is None else env).items()},
            "cwd": str(Path(cwd or ".").absolute()),
            "new_session": start_new_session,
            "fork_servers": fork_servers,
        }
        self.status, theirs = channel()
        sys.audit("tests.fork", self.args[0], self.args)
        with theirs, contextlib.ExitStack() as stack:
            streams = [self._descriptor("stdin", stdin, stack), self._descriptor("stdout", stdout, stack)]
            streams.append(streams[1] if stderr == subprocess.STDOUT else self._descriptor("stderr", stderr, stack))
            socket.send_fds(worker, [json.dumps(request).encode()], [theirs.fileno(), *streams])
        self.pid = self._receive()

    def _descriptor(self, name, stream, stack):
        if stream == subprocess.PIPE:
            ours, theirs = reversed(os.pipe()) if name == "stdin" else os.pipe()
            setattr(self, name, os.fdopen(ours, "w" if name == "stdin" else "r"))
        elif stream == subprocess.DEVNULL:
            theirs = os.open(os.devnull, os.O_RDWR)
        else:
            return stream if isinstance(stream, int) else stream.fileno()
        stack.callback(os.close, theirs)
        return theirs

    def _receive(self):
        if not (message := self.status.recv(32)):
            raise ChildProcessError(f"the worker of {self.args} has exited; its error is in the captured stderr")
        return int(message)

    def _has_status(self, timeout):
        poller = select.poll()
        poller.register(self.status, select.POLLIN)
        return bool(poller.poll(None if timeout is None else timeout * 1000))

    def poll(self):
        with self._lock:
            if self.returncode is None and self._has_status(0):
                self.returncode = self._receive()
        return self.returncode

    def wait(self, timeout=None):
        if not self._has_status(timeout):
            raise subprocess.TimeoutExpired(self.args, timeout)
        return self.poll()

    def send_signal(self, number):
        if self.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self):
        self.send_signal(signal.SIGTERM)

    def kill(self):
        self.send_signal(signal.SIGKILL)

    def __del__(self):
        self.status.close()


class AsyncFork(Fork):
    """The same in place of `asyncio.subprocess.Process`. Its stdout must be a pipe."""

    @classmethod
    async def start(cls, worker, argv, **options):
        self, loop = cls(worker, argv, **options), asyncio.get_running_loop()
        pipe, self.stdout, self._ended = self.stdout, asyncio.StreamReader(), asyncio.Event()
        await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(self.stdout), pipe)

        def ended():
            loop.remove_reader(self.status.fileno())
            self._ended.set()
            self.poll()

        loop.add_reader(self.status.fileno(), ended)
        return self

    async def wait(self):
        await self._ended.wait()
        return self.returncode
