"""Warnings about keys and passwords in places where tasks can read them."""

from __future__ import annotations

import re
from pathlib import Path

from wingbeat.cli.terminal import echo

_PASSWORD = re.compile(r"://[^/]*:[^/]*@|[?&]password=")


def warn_of_keys(path: Path, remedy: str) -> None:
    """`path` holds keys. The command may run anywhere, so it does not know how a server on this machine isolates."""
    echo(
        f"Warning: if a server runs on this machine as a user who can read {path}, then so can every task and app "
        f"under `--isolation host`. Under `--isolation sandbox`, they can only if its folder is shared. {remedy}",
        err=True,
    )


def warn_of_passwords(arguments: list[str]) -> None:
    """`arguments` are the options on this process's command line, each as `--name=value`."""
    for name, _, value in (argument.partition("=") for argument in arguments):
        if _PASSWORD.search(value):
            echo(
                f"Warning: the password in {name} is in the process list, where other users of this machine, and tasks "
                "under `--isolation host`, can read it. Set it in wingbeat.yaml in the data folder instead.",
                err=True,
            )
