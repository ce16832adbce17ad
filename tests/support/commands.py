"""Runs `flyte` and `wingbeat` for tests without paying for their imports each time, which is most of their cost.

Each command is still its own process, started through its own entry point: a fork of `command_worker.py`. Servers and
tasks start as they do for users. With FRESH_COMMANDS=1 (`.ci/run spawn`) every command gets a new interpreter.
"""

import atexit
import json
import math
import os
import signal
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

READ_AT_RUN_TIME = {"flyte": ("PYTEST_",), "wingbeat": ("PYTEST_", "HOME", "WINGBEAT_")}
"""Environment variables that may differ between commands of one worker. Any other could have been read on import."""
MAX_IDLE = 8

_idle = []
_lock = threading.Lock()


def run_command(command, *, env, cwd=None, input="", timeout=120, merge_output=False, wrapper=()):
    """Like `subprocess.run` with captured text output. `merge_output` sends stderr to stdout.
    `wrapper` is a command prefix."""
    command = [str(word) for word in command]
    # A crash point is read on import, so it would stay armed in a worker.
    if command[0] not in READ_AT_RUN_TIME or os.environ.get("FRESH_COMMANDS") or "WINGBEAT_CRASH_AT" in env:
        stderr = subprocess.STDOUT if merge_output else subprocess.PIPE
        if command[0] in READ_AT_RUN_TIME:
            command[0] = str(Path(sys.executable).with_name(command[0]))
        return subprocess.run(
            [*wrapper, *command],
            env=env,
            cwd=cwd,
            input=input,
            timeout=timeout,
            stdout=subprocess.PIPE,
            stderr=stderr,
            text=True,
        )
    with tempfile.TemporaryDirectory() as folder:
        stdin, stdout, stderr = (Path(folder, str(number)) for number in range(3))
        stdin.write_text(input)
        stdout.touch()
        stderr.symlink_to(stdout) if merge_output else stderr.touch()
        request = {"argv": command, "env": env, "cwd": str(cwd or Path.cwd()), "timeout": math.ceil(timeout)}
        code = _in_worker(command[0], env, request | {"streams": folder}, wrapper)
        out, err = stdout.read_text(), None if merge_output else stderr.read_text()
    if code == -signal.SIGALRM:
        raise subprocess.TimeoutExpired(command, timeout, out, err)
    return subprocess.CompletedProcess(command, code, out, err)


def _in_worker(program, env, request, wrapper):
    key = (
        program,
        wrapper,
        {name: value for name, value in env.items() if not name.startswith(READ_AT_RUN_TIME[program])},
    )
    with _lock:
        worker = next((_idle.pop(at)[1] for at, each in enumerate(_idle) if each[0] == key), None)
    worker = worker or subprocess.Popen(
        [*wrapper, sys.executable, "-P", Path(__file__).with_name("command_worker.py"), program],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env=env,
        cwd="/",
        process_group=0,
    )
    try:
        print(json.dumps(request), file=worker.stdin, flush=True)
        code = int(worker.stdout.readline())
    except BaseException:
        _end(worker)
        raise
    with _lock:
        _idle.append((key, worker))
    _trim(MAX_IDLE)
    return code


def _end(worker):
    os.killpg(worker.pid, signal.SIGKILL)
    worker.communicate()


@atexit.register
def _trim(keep=0):
    with _lock:
        while len(_idle) > keep:
            _end(_idle.pop(0)[1])
