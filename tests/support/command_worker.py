"""`command_worker.py flyte|wingbeat` imports that command once, then runs it in a fork for each line of input.

A line is a JSON request from `commands.py`; the response is a line with the exit code.
"""

import atexit
import gc
import importlib
import json
import os
import signal
import sys
import traceback
from importlib.metadata import entry_points
from pathlib import Path

from wingbeat.machine import zygote

PRELOAD = {
    "flyte": [
        *(f"flyte.cli.{name}" for name in ("_run", "_get", "_deploy", "_rerun", "_delete", "_common", "_params")),
        *(name for name in zygote.PRELOAD if name != "flyte._bin.runtime"),
        *("flyte.io", "httpx", "httpcore", "sentry_sdk"),
    ],
    "wingbeat": [f"wingbeat.{name}" for name in ("cli.root", "cli.up", "server.app", "server.serving")],
}


def stop_sdk_threads():
    """The SDK starts event loop threads on import. They do not survive a fork, so each child starts its own."""
    loops = [each for each in gc.get_objects() if type(each).__name__ == "_BackgroundLoop"]
    for each in loops:
        atexit.unregister(each.stop)
        each.stop()
        each.thread.join()
        each.loop.close()
    return loops


def run(main, loops, request):
    signal.alarm(request["timeout"])
    for number in range(3):
        os.dup2(os.open(Path(request["streams"], str(number)), os.O_RDWR | os.O_APPEND), number)
    os.chdir(request["cwd"])
    os.environ.clear()
    os.environ.update(request["env"])
    sys.argv = request["argv"]
    for each in loops:
        each.__init__(each.thread.name)
    try:
        main()
    except SystemExit as end:
        if isinstance(end.code, int | None):
            return end.code or 0
        print(end.code, file=sys.stderr)
        return 1
    except BaseException:
        sys.excepthook(*sys.exc_info())
        return 1
    finally:
        atexit._run_exitfuncs()
        sys.stdout.flush()
        sys.stderr.flush()
    return 0


def serve(program):
    main = entry_points(group="console_scripts")[program].load()
    for name in PRELOAD[program]:
        importlib.import_module(name)
    loops = stop_sdk_threads()
    gc.freeze()
    for line in sys.stdin:
        child = os.fork()
        if child == 0:
            try:
                os._exit(run(main, loops, json.loads(line)))
            finally:
                traceback.print_exc()
                os._exit(70)
        print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)


if __name__ == "__main__":
    serve(sys.argv[1])
