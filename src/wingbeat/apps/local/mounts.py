"""`Parameter(mount=...)`: the folders that `fserve` downloads into, which each replica must have to itself."""

from __future__ import annotations

import base64
import gzip
import os
import tempfile
import zlib
from collections.abc import Mapping, Sequence
from io import BytesIO
from itertools import pairwise
from pathlib import Path

import msgspec

from wingbeat.machine import LaunchError
from wingbeat.sdk.roots import LAUNCHES_VARIABLE, STORAGE_VARIABLE, local_path

_MAX_BYTES = 16 << 20
_SYSTEM = {
    Path(top, name)
    for top in ("/", "/usr", "/usr/local")
    for name in ("", "bin", "dev", "etc", "lib", "lib64", "proc", "run", "sbin", "share", "sys", "var")
    if top != "/" or name != "share"
}
"""No program runs once these are replaced with an empty folder."""


class _Parameter(msgspec.Struct):
    name: str
    value: str = ""
    type: str = "string"
    download: bool = False
    dest: str | None = None


class _Parameters(msgspec.Struct):
    parameters: list[_Parameter] = []


def parameter_view(
    argv: Sequence[str], interpreter: str, storage_access: Mapping[str, str]
) -> tuple[tuple[str, str], ...]:
    """The entries of `LaunchSpec.view` for an app's command. Raises LaunchError."""
    storage, launches = (storage_access.get(name) for name in (STORAGE_VARIABLE, LAUNCHES_VARIABLE))
    reserved = [Path(interpreter).parent.parent.resolve()]
    reserved = [path for path in reserved if path not in _SYSTEM]
    data = [Path(launches).parent.resolve()] if launches else []
    reserved += data + ([Path(storage).resolve()] if storage else [])
    folders = set()
    for parameter in _parameters(argv):
        mount = parameter.dest or ""
        if not parameter.download or not mount.startswith("/") or "\0" in mount:
            continue  # A relative path is in the replica's own working folder.
        is_folder = parameter.type == "directory" or mount.endswith("/") or os.path.isdir(mount)  # noqa: PTH112 (never raises)
        folder = Path(os.path.realpath(mount if is_folder else Path(mount).parent))
        if folder in _SYSTEM or any(map(folder.is_relative_to, reserved)):
            raise LaunchError(
                "InvalidMount",
                f"its parameter {parameter.name!r} is mounted at {mount}, but a replica cannot have its own {folder}, "
                "which the system or the server needs. Mount it in a folder of its own: mount='/models/'",
            )
        folders.add(folder)
    # The data folder and the interpreter stay visible without an entry.
    needed = [Path(path) for path in (storage, tempfile.gettempdir()) if path]
    needed = [path for path in needed if not any(map(path.resolve().is_relative_to, data))]
    kept = [path for path in needed if not folders.isdisjoint({*path.parents, *path.resolve().parents})]
    return (*(("", str(folder)) for folder in sorted(folders)), *((str(path), "") for path in kept))


def downloaded_paths(argv: Sequence[str]) -> list[str]:
    """The stored files and folders that an app's command downloads. Raises LaunchError."""
    return [os.path.normpath(local_path(each.value)) for each in _parameters(argv) if each.download]


def _parameters(argv: Sequence[str]) -> list[_Parameter]:
    if not argv or Path(argv[0]).name != "fserve":
        return []
    options = argv[: argv.index("--")] if "--" in argv else argv
    given = [value for name, value in pairwise(options) if name in ("--parameters", "-p")]
    given += [word.partition("=")[2] for word in options if word.startswith("--parameters=")]
    if not given or not given[-1]:
        return []
    try:
        with gzip.GzipFile(fileobj=BytesIO(base64.b64decode(given[-1]))) as file:
            return msgspec.json.decode(file.read(_MAX_BYTES), type=_Parameters).parameters
    except (ValueError, OSError, EOFError, zlib.error, msgspec.MsgspecError) as error:
        raise LaunchError(
            "InvalidCommand", f"the --parameters of its command cannot be read ({error}); deploy it with the Flyte SDK"
        ) from None
