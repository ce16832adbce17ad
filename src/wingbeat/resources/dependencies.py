"""What the process of a Python task used besides its code bundle and its inputs."""

from __future__ import annotations

import enum
from functools import lru_cache

import msgspec

DEPENDENCIES_FILE = "dependencies.json"
"""In the folder of an action, above those of its attempts."""


class Read(enum.StrEnum):
    """A part of its run that a task's code has read."""

    CONTEXT = "context"
    PROJECT = "project"
    DOMAIN = "domain"
    VERSION = "version"
    RUN = "run"
    """Whatever differs in every run, such as its name, its start time and its paths."""


class Dependencies(msgspec.Struct, frozen=True):
    """The task writes this record, so it is not trusted. It covers all launches of the action so far."""

    reads: frozenset[Read] = frozenset()
    trace_reads: frozenset[Read] = frozenset()
    """Those of `reads` that happened inside a trace."""
    python: str = ""
    """As in `3.12.4`."""
    packages: tuple[tuple[str, str], ...] = ()
    """The name and the `Distribution.state` of those that it imported, or of all if it started a process."""
    modules: tuple[tuple[str, str], ...] = ()
    """The path and the digest of each imported file that is in no distribution, and is neither Python's nor bundled.
    If it started a process, also of those that the process could have imported."""
    missing: tuple[str, ...] = ()
    """The modules that it looked for in vain."""
    in_worker: bool = False
    """Reusable workers run on the host even where other tasks run in containers."""


@lru_cache(maxsize=256)
def parse_dependencies(data: bytes) -> Dependencies | None:
    """None for a missing or damaged record."""
    try:
        return msgspec.json.decode(data, type=Dependencies)
    except msgspec.MsgspecError:
        return None
