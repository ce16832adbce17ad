"""Starts a bundled script in place of `a0` or `fserve`, in a pod: `python3 -ISc PRELUDE BUNDLE... a0 ...`.

An image's `python3` need not be the interpreter of its `a0`. It may be old or minimal, so this file is valid in Python
3.4 and imports very little. Where the script cannot start, a task fails, and an app starts plain `fserve`.
"""

# ruff: noqa: PTH113, PTH118, PTH120, RUF005
import os
import re
import signal
import sys

_GENERATED = re.compile(
    r"(#.*|import (re|sys)|from flyte\._bin\.(runtime|serve) import main|if __name__ == .__main__.:"
    r"|((el)?if )?sys\.argv\[0\].*|sys\.exit\(main\(\)\)|)$"
)
"""A line of the script that pip, uv or conda generates. The bundle replaces only such a script."""
_SHELL_HEADER = re.compile(r"#!/bin/sh\n'''exec' (.*) \"\$0\" \"\$@\".*\n' '''\n")
"""What installers write where a `#!` line cannot name the interpreter."""
_OWN_FOLDER = '"$(dirname -- "$(realpath -- "$0")")"'
_LIKE_A_SCRIPT = """\
import sys
__file__ = {!r}
if sys.path[0] == "":
    sys.path[0] = {!r}
"""


def _find(program: str) -> str:
    for folder in os.get_exec_path():
        path = os.path.join(folder, program)
        if os.path.isfile(path) and os.access(path, os.X_OK):
            return path
    raise LookupError(program + " is not on the PATH of python3")


def _interpreter(script: str, folder: str) -> "list[str]":
    """The command that runs `script`, which is in `folder`. Raises LookupError."""
    with open(script, "rb") as file:
        text = os.fsdecode(file.read(4096))
    header = _SHELL_HEADER.match(text)
    if header:
        path = re.sub("['\"]", "", header.group(1).replace(_OWN_FOLDER, folder))
        command, text = [path], text[header.end() :]
    else:
        command = text.partition("\n")[0][2:].strip().split(None, 1)
    if not (command and "import main" in text and all(_GENERATED.match(x.strip()) for x in text.splitlines())):
        raise LookupError(script + " is a wrapper, not the script that the SDK installs")
    return command


def _environment() -> "dict[bytes, bytes]":
    """As this process received it: Python adds LC_CTYPE in the C locale."""
    try:
        with open("/proc/self/environ", "rb") as file:
            return dict(each.partition(b"=")[::2] for each in file.read().split(b"\0") if each.find(b"=") > 0)
    except OSError:
        return dict(os.environb)


def main(bundle: str, *words: str) -> None:
    start = next(index for index, word in enumerate(words) if word in ("a0", "fserve"))
    parts, program, arguments = list(words[:start]), words[start], words[start + 1 :]
    environment = _environment()
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores these, and `exec` would keep that.
        signal.signal(number, signal.SIG_DFL)
    try:
        if os.environ.get("_F_EXEC_WRAPPER") and not os.environ.get("_F_EXEC_WRAPPED"):
            raise LookupError("_F_EXEC_WRAPPER starts a0 again in a new process")
        script = _find(program)
        folder = os.path.dirname(os.path.realpath(script))
        command = _interpreter(script, folder)
        command += ["-c", _LIKE_A_SCRIPT.format(script, folder) + bundle] + parts + [script]
        os.execve(command[0], command + list(arguments), environment)
    except Exception as error:
        if program == "a0":
            print("wingbeat: python3 cannot execute a0 with the hooks:", error, file=sys.stderr)
            sys.exit(127)
        loss = "this app reaches no bucket but the server's, and that only with S3:"
        print("wingbeat:", loss, error, file=sys.stderr, flush=True)
    try:
        os.execvpe(program, [program] + list(arguments), environment)
    except OSError as error:
        print("wingbeat: python3 cannot execute " + program + ":", error, file=sys.stderr)
        sys.exit(127)


if __name__ == "__main__":
    main(*sys.argv[1:])
