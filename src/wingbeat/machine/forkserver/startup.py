"""What the start-up hooks of an interpreter (`.pth` files and `sitecustomize`) mean for its forks.

They ran once, in the zygote, with its environment variables instead of the task's.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from ast import literal_eval

from . import variables

PATHS_HOOK = "_wingbeat_paths"
"""The module name of `images/paths_hook.py` in an environment."""
WORK_VARIABLE = "_WINGBEAT_WORK"
_OURS = ("WINGBEAT_", "_WINGBEAT_")
_PROGRAM = """
import os, site, sys
del sys.path[:sys.path[:1] == [""]]
report = os.dup(1)
os.dup2(2, 1)
module, read, before = {}, set(), dict(os.environ)
exec(sys.argv.pop(), module)
module["watch_reads"](read.add)
site.main()
written = {name: value for name, value in dict(os.environ).items() if before.get(name) != value}
os.write(report, ascii((list(read), written)).encode() + b"\\n")
os._exit(0)
"""


class StartupHooks:
    """The variables that the hooks read and set, as seen in a second interpreter that starts beside the zygote.

    A launch is forked only if the hooks would do the same with its variables."""

    def __init__(self) -> None:
        self.read: set[str] = set()
        self.written: dict[str, str] = {}
        with open(variables.__file__) as file:
            argv = [sys.executable, "-S", "-c", _PROGRAM, file.read()]
        nothing = subprocess.DEVNULL
        self._probe = subprocess.Popen(
            argv, stdin=nothing, stdout=subprocess.PIPE, stderr=nothing, env=initial_variables()
        )

    def wait(self) -> None:
        assert self._probe.stdout is not None
        with self._probe, contextlib.suppress(SyntaxError, ValueError):  # A hook has ended the interpreter.
            read, self.written = literal_eval(self._probe.stdout.readline().decode())
            self.read = {name for name in read if not name.startswith(_OURS)}


def initial_variables() -> dict[bytes, bytes]:
    """This process's variables before the hooks ran, where the system shows them."""
    try:
        with open("/proc/self/environ", "rb") as file:
            return dict(entry.partition(b"=")[::2] for entry in file.read().split(b"\0") if entry)
    except OSError:
        return dict(os.environb)


def relocate_image_paths() -> None:
    """In a fork, once it has the task's variables and mounts."""
    if hook := sys.modules.get(PATHS_HOOK):
        hook.apply()
