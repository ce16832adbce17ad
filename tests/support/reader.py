"""Asks the real SDK what it sees, without a new process for each question."""

from __future__ import annotations

import concurrent.futures
import itertools
import json
import subprocess
import threading
from typing import Any

from .commands import READBACK as READBACK
from .commands import start_command


class NoResponse(AssertionError):
    """A request timed out."""


class Reader:
    """One long-lived client process of the SDK that reads things back; see readback.py."""

    def __init__(self, server: Any, *options: str) -> None:
        command = [*server.readback_command(), "--serve", *options]
        self._errors = open(server.home / "reader.log", "a")  # noqa: SIM115
        self._process = start_command(
            command,
            wrapper=server.client_wrapper,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._errors,
            env=server.env,
            cwd=server.home,
        )
        self._numbers = itertools.count()
        self._waiting: dict[int, concurrent.futures.Future[Any]] = {}
        self._lock = threading.Lock()
        threading.Thread(target=self._listen, daemon=True).start()

    def _listen(self) -> None:
        assert self._process.stdout
        for line in self._process.stdout:
            try:
                reply = json.loads(line)
                future = self._waiting.pop(reply["id"])
            except (ValueError, KeyError, TypeError):
                continue  # the SDK prints to stdout too
            if "error" in reply:
                future.set_exception(AssertionError("the SDK could not read it back:\n" + reply["error"]))
            else:
                future.set_result(reply["value"])
        for future in list(self._waiting.values()):
            future.set_exception(AssertionError("the reading client ended"))

    def ask(self, op: str, timeout: float = 100, **arguments: Any) -> Any:
        future: concurrent.futures.Future[Any] = concurrent.futures.Future()
        with self._lock:
            number = next(self._numbers)
            self._waiting[number] = future
            assert self._process.stdin
            self._process.stdin.write(json.dumps({"id": number, "op": op, **arguments}) + "\n")
            self._process.stdin.flush()
        try:
            return future.result(timeout)
        except concurrent.futures.TimeoutError:
            raise NoResponse(f"no answer to {op} {arguments} within {timeout} s") from None

    def close(self) -> None:
        self._process.kill()  # It holds no state, and the SDK is slow to exit.
        self._process.wait()
        assert self._process.stdin
        self._process.stdin.close()
        self._errors.close()
