"""The secrets that this process has received. It is small, because every pod's specification carries it."""

# Importing pathlib would delay the start of every pod.
from __future__ import annotations

import contextlib
import json
import os

SOURCES_VARIABLE = "_WINGBEAT_SECRET_SOURCES"
"""A JSON list of the variable names and absolute file paths that hold the task's secrets."""
_values: set[bytes] = set()


def _read(source: str) -> bytes:
    if not source.startswith("/"):
        return os.fsencode(os.environ[source])
    with open(source, "rb") as file:
        return file.read()


def read_secrets() -> set[bytes]:
    """The values of this and every earlier call, since the task's code may remove them."""
    for source in json.loads(os.environ.get(SOURCES_VARIABLE, "[]")):
        with contextlib.suppress(OSError, KeyError):
            _values.add(_read(source))
    return _values
