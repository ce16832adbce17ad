"""The process that launches are forked from. It runs in the project's sandbox, and never sees a launch's request."""

from __future__ import annotations

import contextlib
import gc
import os
import signal
import socket
from typing import Any

from ..forkserver.runtime import Runtime
from ..system import host, kernel
from . import init
from .channel import LAUNCH, Channel


class Template(Runtime):
    def __init__(self, configuration: dict[str, Any]) -> None:
        super().__init__(configuration)
        os.dup2(0, 1)

    def run(self) -> None:
        host.set_process_name("wingbeat-templ")
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)
        own = os.open("/proc/self/ns/pid", os.O_RDONLY)
        requests = socket.socket(fileno=self.configuration["requests"])
        gc.collect()
        gc.freeze()
        while (received := socket.recv_fds(requests, 1, 1))[0]:
            with socket.socket(fileno=received[1][0]) as end:
                if received[0] != LAUNCH:
                    self._answer(Channel(end))
                    continue
                no_fork = self.fork_problem()
                kernel.unshare(kernel.PID)
                with contextlib.suppress(OSError):  # Out of processes: only this launch fails.
                    if os.fork() == 0:
                        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
                        requests.close()
                        os.close(own)
                        init.run(self, Channel(end), self.configuration["nested"], no_fork)
                kernel.join(own)

    def _answer(self, supervisor: Channel) -> None:
        request, _ = supervisor.receive()
        ignored = signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # Imports wait for their subprocesses.
        try:
            supervisor.send(self.do_preload(request) if "steps" in request else self.describe())
        except Exception as error:
            supervisor.send({"error": f"{type(error).__name__}: {error}".removeprefix("Unforkable: ")})
        signal.signal(signal.SIGCHLD, ignored)
