"""What a build inherits of the server's environment variables: all that a task does, and the settings of its tools."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from wingbeat.machine.launch.variables import CACHE_FOLDERS, NETWORK, PASSED

_TOOLS = re.compile(
    r"(UV|PIP|GIT|SSL|POETRY|NETRC)(_.*)?|XDG_(CACHE_HOME|CONFIG_HOME|RUNTIME_DIR)|TMPDIR|(DOCKER|CONTAINERS?)_.*|"
    r"REGISTRY_AUTH_FILE",
    re.IGNORECASE,
)
_PROCESS = re.compile(r"PATH|HOME|LANG|LC_.*|TZ")
_INDEXES = re.compile(
    r"(UV|PIP)_((EXTRA_|DEFAULT_|NO_)?INDEX(_.*)?|FIND_LINKS|(TRUSTED|INSECURE)_HOST|(HTTP_|DEFAULT_)?(TIMEOUT|RETRIES))"
)
_HOST_FOLDERS = frozenset({*CACHE_FOLDERS, "HOME", "TMPDIR", "VIRTUAL_ENV"})
"""What a command would store there belongs in the image."""
NAMES_INDEX_FILES = re.compile(
    r"CERT|CA_BUNDLE|CAINFO|CONFIG_FILE|CREDENTIALS|NETRC|FIND_LINKS|INDEX|CONSTRAINT|OVERRIDE"
)
_LOCAL_PATH = re.compile(r"""(?:^|[\s"'=,]|file://)(/[^/\s"',][^\s"',]*)""")


def build_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """What the builder gets of the server's variables, besides those of every launch. Some may be secret, so they are
    never written to disk."""
    return {name: value for name, value in environment.items() if _TOOLS.fullmatch(name) or name in NETWORK}


def for_tools(environment: Mapping[str, str], pass_env: Sequence[str]) -> dict[str, str]:
    """Of the builder's variables, those for uv and container engines. `pass_env` has names, not patterns."""
    wanted = {*PASSED, *pass_env, *build_variables(environment)}
    return {name: value for name, value in environment.items() if name in wanted or _PROCESS.fullmatch(name)}


def for_commands(environment: Mapping[str, str], pass_env: Sequence[str]) -> dict[str, str]:
    """Of the tools' variables, those for an image's commands."""
    wanted = {*PASSED, *pass_env, *filter(_INDEXES.fullmatch, environment)} - _HOST_FOLDERS
    return {name: value for name, value in environment.items() if name in wanted}


def for_interpreter() -> dict[str, str]:
    """The only variables that a helper script needs for its Python to start."""
    return {name: os.environ[name] for name in ("LD_LIBRARY_PATH",) if name in os.environ}


def local_paths(lines: Iterable[str]) -> Iterator[Path]:
    """The absolute paths in settings of uv and pip."""
    return (Path(os.path.normpath(path)) for line in lines for path in _LOCAL_PATH.findall(line))
