"""Runs `flyte` and `wingbeat` for tests without paying for their imports each time, which is most of their cost.

Each command is still its own process, started through its own entry point: a fork of `command_worker.py`. Tasks start
as they do for users. With FRESH_COMMANDS=1 every command and server gets a new interpreter, and nothing is patched.
"""

import atexit
import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

from .forking import Fork, channel

READBACK = Path(__file__).with_name("readback.py")
READ_AT_RUN_TIME = ("PYTEST_", "HOME", "WINGBEAT_", "UV_", "PIP_", "POD_NAME")
"""Environment variables that may differ between forks of one worker. Any other could have been read on import."""
MAX_WORKERS = 8

fork_servers = False
"""Whether servers and their data processes are forks too. tests/conftest.py sets it for each test."""

_sockets = {}
"""Of the workers that take requests, the least recently used first."""
_workers = []
_lock = threading.Lock()


def start_command(command, *, env=None, wrapper=(), **options):
    """Like `subprocess.Popen` in text mode. `wrapper` is a command prefix."""
    command, env = [str(word) for word in command], os.environ if env is None else env
    reads_back = command[:2] == [sys.executable, str(READBACK)] and "--serve" in command
    program = "flyte" if reads_back else command[0]
    if program in ("flyte", "wingbeat") and not _needs_interpreter(command, env):
        with _lock:
            worker = _worker(program, env, tuple(wrapper)).dup()
        with worker:
            return Fork(worker, command[reads_back:], env=env, fork_servers=fork_servers, **options)
    if command[0] in ("flyte", "wingbeat"):
        command[0] = str(Path(sys.executable).with_name(command[0]))
    return subprocess.Popen([*wrapper, *command], env=env, text=True, **options)


def run_command(command, *, env, cwd=None, input="", timeout=120, merge_output=False, wrapper=()):
    """Like `subprocess.run` with captured text output. `merge_output` sends stderr to stdout."""
    with contextlib.ExitStack() as stack:
        stdin, stdout, stderr = (stack.enter_context(tempfile.TemporaryFile("a+")) for _ in range(3))
        stdin.write(input)
        stdin.seek(0)
        streams = {"stdin": stdin, "stdout": stdout, "stderr": stdout if merge_output else stderr}
        process = start_command(command, env=env, cwd=cwd, wrapper=wrapper, **streams)
        try:
            code = process.wait(timeout)
        except subprocess.TimeoutExpired:
            code = None
        finally:
            process.kill()
            process.wait()
        stdout.seek(0)
        stderr.seek(0)
        out, err = stdout.read(), None if merge_output else stderr.read()
    if code is None:
        raise subprocess.TimeoutExpired(command, timeout, out, err)
    return subprocess.CompletedProcess(command, code, out, err)


def _needs_interpreter(command, env):
    is_server = command[:2] in (["wingbeat", "serve"], ["wingbeat", "controller"])
    # A crash point is read on import.
    return os.environ.get("FRESH_COMMANDS") or "WINGBEAT_CRASH_AT" in env or (is_server and not fork_servers)


def _worker(program, env, wrapper):
    fixed = {name: value for name, value in env.items() if not name.startswith(READ_AT_RUN_TIME)}
    key = program, wrapper, frozenset(fixed.items())
    if not (ours := _sockets.pop(key, None)):
        ours, theirs = channel()
        command = [*wrapper, sys.executable, "-P", Path(__file__).with_name("command_worker.py"), program]
        # Nothing can be stored below this home, so a path that is derived on import cannot connect two tests.
        fixed["HOME"] = os.devnull
        with theirs:
            _workers.append(subprocess.Popen(command, stdin=theirs, env=fixed, cwd="/", process_group=0))
    _sockets[key] = ours
    if len(_sockets) > MAX_WORKERS:
        _sockets.pop(next(iter(_sockets))).close()
    return ours


@atexit.register
def _end_workers():
    for worker in _workers:
        os.killpg(worker.pid, signal.SIGKILL)
        worker.wait()
