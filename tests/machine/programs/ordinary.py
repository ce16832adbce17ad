"""Tasks for test_fork_parity.py. Each prints what it observes and leaves files in its working folder."""

import atexit
import ctypes
import json
import locale
import os
import resource
import signal
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

import flyte

env = flyte.TaskEnvironment(name="ordinary")
kept = []


def square(number):
    return number * number


@env.task
def state() -> None:
    import gc
    import warnings

    before = locale.getpreferredencoding(False), locale.setlocale(locale.LC_CTYPE)
    streams = [(each.encoding, each.errors, each.isatty(), each.write_through) for each in (sys.stdout, sys.stderr)]
    found = {
        "env": dict(os.environ),
        "path": sys.path,
        "argv": sys.argv,
        "locale": [*before, sys.getfilesystemencoding()],
        "streams": [streams, type(sys.stdout.buffer).__name__, sys.stdin.read()],
        "tmp": tempfile.gettempdir() == os.environ["TMPDIR"],
        "time": time.strftime("%H %Z", time.localtime(0)),
        "interpreter": [sys.dont_write_bytecode, sys.getrecursionlimit(), gc.isenabled(), gc.get_threshold()],
        "warnings": sorted(map(str, warnings.filters)),
        "signals": {each.name: repr(signal.getsignal(each))[:18] for each in signal.Signals},
        "kernel": [
            line
            for line in Path("/proc/self/status").read_text().splitlines()
            if line.startswith(("Umask", "SigIgn", "Cpus_allowed:", "NoNewPrivs"))
        ],
        "limits": {name: resource.getrlimit(value) for name, value in vars(resource).items() if "RLIMIT_" in name},
        "inherited": subprocess.check_output(["ls", "/dev/fd"], close_fds=False, text=True),
    }
    print(json.dumps(found, indent=0, sort_keys=True))


@env.task
def text() -> None:
    locale.setlocale(locale.LC_ALL, "")
    Path("größe.out").write_text("Größe")
    print(subprocess.check_output(["wc", "-m", "größe.out"], text=True))


@env.task
def unclosed_file() -> None:
    kept.append(open("plain.out", "w"))  # noqa: SIM115
    kept[0].write("loss,0.25\n")


@env.task
def reconfigured() -> None:
    for stream in (sys.stdout, sys.stderr):
        stream.reconfigure(encoding="utf-8")
        print(stream.name, stream.mode, stream.seekable(), file=stream)


@env.task
def finalizer() -> None:
    class Batch:
        def __del__(self, write=os.write):
            write(1, b"finalized\n")

    kept.append(Batch())


@env.task
def c_streams() -> None:
    libc = ctypes.CDLL(None)
    libc.fopen.restype = ctypes.c_void_p
    libc.fputs(b"written by C\n", ctypes.c_void_p(libc.fopen(b"c.out", b"w")))
    libc.printf(b"said by C\n")
    sys.stdout.buffer.write(b"bytes\n")
    os.write(1, b"last\n")


@env.task
def exit_order() -> None:
    atexit.register(print, "atexit")
    threading.Thread(target=lambda: (threading.main_thread().join(), print("thread")), daemon=False).start()
    threading.Thread(target=time.sleep, args=(600,), daemon=True).start()
    kept.append(tempfile.NamedTemporaryFile(dir=".", suffix=".out"))  # noqa: SIM115


@env.task
def pools() -> None:
    import multiprocessing

    for method in ("fork", "forkserver"):
        with multiprocessing.get_context(method).Pool(1) as pool:
            print(pool.map(square, [2, 3]))


@env.task
def crash() -> None:
    ctypes.CDLL(None).printf(b"before the crash\n")
    os.kill(os.getpid(), signal.SIGKILL)
