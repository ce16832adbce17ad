"""Commands that say which port they listen at, and so can be told another one. That is how an app gets several replicas
where the kernel does not redirect ports."""

from __future__ import annotations

import re

from wingbeat.apps.backend import Revision
from wingbeat.machine.system.shells import MAIN_COMMAND

_VARIABLE = re.compile(r"\$(PORT\b|\{PORT\})")
_ABOUT_PORTS = re.compile(r"-[pbP]|--?[\w.-]*(port|bind|listen|addr|host)[\w.-]*")
_BOKEH = re.compile(r"(^|[\0\s/])(panel|bokeh)[\0\s]+serve\b")
_BETWEEN = re.compile(r"([\0\s]+)")


def at_port(revision: Revision, port: int) -> tuple[str, ...] | None:
    """Its command for another port than the declared one; None where it does not say the port, or not clearly. A
    command that reads `$PORT` stays as it is."""
    argv = revision.argv
    # What the SDK's `fserve` runs stands behind the two dashes.
    start = argv.index("--") + 1 if argv and argv[0].rpartition("/")[2] == "fserve" and "--" in argv else 0
    text = "\0".join(argv[start:])
    if _VARIABLE.search(text):
        return argv
    parts = _BETWEEN.split(text)
    found = []
    for at in range(0, len(parts), 2):
        name, equals, value = parts[at].rpartition("=")
        before, colon, number = value.rpartition(":")
        option = name if equals else parts[at - 2] if at and parts[at - 2].startswith("-") else ""
        if number == str(revision.port) and (colon or not option or _ABOUT_PORTS.fullmatch(option)):
            found.append((at, f"{name}{equals}{before}{colon}{port}"))
    if len(found) != 1:
        return None
    [(at, moved)] = found
    parts[at] = moved
    return (*argv[:start], *"".join(parts).split("\0"))


def with_main_command(argv: tuple[str, ...]) -> tuple[str, ...]:
    """`fserve` forwards SIGTERM only to the shell that runs its command. Mark that shell, so the command gets it."""
    if not argv or argv[0].rpartition("/")[2] != "fserve" or "--" not in argv[:-1]:
        return argv
    start = argv.index("--") + 1
    return (*argv[:start], MAIN_COMMAND, *argv[start:])


def is_fixed(revision: Revision) -> bool:
    """It listens where it declares to, whatever it is told."""
    return at_port(revision, revision.port) is None


def is_function(revision: Revision) -> bool:
    """It is served by a function in the SDK's own process, where the sockets that Python makes can be moved. gRPC makes
    its own."""
    argv = revision.argv
    return bool(argv) and argv[0].rpartition("/")[2] == "fserve" and argv[-1] == "--" and not revision.h2c


def checks_port(revision: Revision) -> bool:
    """It asks the kernel where it listens, and ends when that is not the port that it was told: a redirected port would
    not do."""
    return _BOKEH.search("\0".join(revision.argv)) is not None
