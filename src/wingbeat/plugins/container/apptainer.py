"""Apptainer as an engine: its image references, and the command line of apptainer_launcher.py."""

from __future__ import annotations

import functools
import re
import shutil
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from wingbeat.plugins.container.apptainer_launcher import SETTABLE
from wingbeat.plugins.protocol import PermanentPluginError

LAUNCHER = Path(__file__).with_name("apptainer_launcher.py")
OPTIONS = "wingbeat.apptainer_options"
"""A key of a task template's `config`, with a JSON list of further options for `apptainer exec`."""
_REFERENCE = re.compile(r"(?P<scheme>(docker|oras|library)://)?[A-Za-z0-9][-\w.:/@]*", re.ASCII)
_TAG_AND_DIGEST = re.compile(r":[-\w.]+(?=@)")


def source_of(image: str) -> str:
    """An absolute path, or the URI to pull. Raises PermanentPluginError."""
    if (path := image.removeprefix("file://")).startswith("/"):
        return path
    match = _REFERENCE.fullmatch(image)
    if match is None or (not match["scheme"] and ("://" in image or image.endswith((".sif", ".sqsh")))):
        raise PermanentPluginError(
            "InvalidImageName",
            f"Apptainer cannot use the image {image[:200]!r}; name a registry's image such as ghcr.io/org/name:tag, "
            "a docker://, oras:// or library:// URI, or the absolute path of a .sif file",
        )
    # Apptainer refuses a tag beside a digest, which decides anyway.
    return _TAG_AND_DIGEST.sub("", image if match["scheme"] else f"docker://{image}")


@functools.cache
def program() -> str:
    """Launches do not get the server's PATH."""
    return shutil.which("apptainer") or "apptainer"


def has_hanging_fuse() -> bool:
    """Whether it comes with conda-forge's libfuse 3.18, which never answers a `statx` for a file's creation time."""
    return any(Path(program()).resolve().parent.parent.glob("conda-meta/libfuse3-3.18.*"))


def words(
    interpreter: str,
    file: str,
    command: Sequence[str],
    *,
    variables: Sequence[str],
    literal: Mapping[str, str],
    volumes: Iterable[str],
    entrypoint: bool = False,
    options: Iterable[str] = (),
    socket: str = "",
) -> list[str]:
    """`variables` are names, whose values are those of the launch. With `entrypoint`, `command` are its arguments.
    Raises PermanentPluginError."""
    if unsettable := [name for name in variables if not SETTABLE.fullmatch(name)]:
        raise PermanentPluginError(
            "BadTaskSpecification",
            f"Apptainer cannot set the variables {', '.join(unsettable)}; give them names that a shell can set: "
            "letters, digits and _, without a digit first, and not UID, EUID or GID",
        )
    return [
        *(interpreter, "-IS", str(LAUNCHER), "run" if entrypoint else "exec"),
        *(f"--image={file}", f"--program={program()}"),
        *(f"--env={name}" for name in variables),
        *(f"--env={name}={value}" for name, value in literal.items()),
        *(f"--option=--bind={volume}" for volume in volumes),
        *(f"--option={option}" for option in options),
        *(("--socket", socket) if socket else ()),  # A word of its own; see `LaunchSpec.socket`.
        *("--", *command),
    ]
