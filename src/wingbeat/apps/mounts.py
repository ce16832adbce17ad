"""The paths that an app's replica downloads into, which must be writable and its own. Pure; back ends render them."""

from __future__ import annotations

import base64
import gzip
import zlib
from collections.abc import Collection, Mapping, Sequence
from io import BytesIO
from itertools import pairwise
from pathlib import PurePosixPath
from typing import TypeVar

import msgspec

MODEL_FOLDER, _MODEL_SOURCE = "FLYTE_MODEL_LOADER_LOCAL_MODEL_PATH", "FLYTE_MODEL_LOADER_REMOTE_MODEL_PATH"
"""The launchers of the vLLM and SGLang plugins copy all of a streamed model but its weights into this folder."""
_MAX_BYTES = 16 << 20
_Decoded = TypeVar("_Decoded")


class Parameter(msgspec.Struct):
    name: str
    value: str = ""
    type: str = "string"
    download: bool = False
    dest: str | None = None
    env_var: str | None = None


class _Parameters(msgspec.Struct):
    parameters: list[Parameter] = []


class PrivateMount(msgspec.Struct, frozen=True):
    path: str
    """Absolute."""
    is_folder: bool
    """Otherwise the replica writes a file at `path`, and needs its parent."""
    origin: str
    """What asks for it, for messages."""


def private_mounts(argv: Sequence[str], env: Mapping[str, str]) -> list[PrivateMount]:
    """Relative paths are left out: they are in the replica's own working folder. Raises ValueError."""
    given = parameters(argv)
    mounts = [
        PrivateMount(each.dest, each.type == "directory" or each.dest.endswith("/"), f"parameter {each.name!r}")
        for each in given
        if each.download and each.dest
    ]
    if env.get(_MODEL_SOURCE) or any(each.env_var == _MODEL_SOURCE for each in given):
        mounts.append(PrivateMount(env.get(MODEL_FOLDER, ""), True, f"model ({MODEL_FOLDER})"))
    return [mount for mount in mounts if mount.path.startswith("/") and "\0" not in mount.path]


def parameters(argv: Sequence[str]) -> list[Parameter]:
    """Those of an `fserve` command. Raises ValueError."""
    if not argv or PurePosixPath(argv[0]).name != "fserve":
        return []
    encoded = _encoded_parameters(argv)
    return _decode(encoded, _Parameters).parameters if encoded else []


def with_final_slashes(argv: Sequence[str], volumes: Collection[str]) -> list[str]:
    """An `fserve` command in which each `Dir` that is mounted at one of `volumes` ends with a slash. Without one, the
    SDK requires write permission for the parent folder, which is the image's.

    Commands that differ only in those slashes, or in their compression, give the same result."""
    encoded = _encoded_parameters(argv)
    try:
        given = _decode(encoded, _Parameters).parameters
    except ValueError:
        return list(argv)  # It has none, or the image's `fserve` reports the problem.
    folders = {PurePosixPath(each) for each in volumes}
    changes = {
        index: each.dest.rstrip("/") + "/"
        for index, each in enumerate(given)
        if each.type == "directory" and each.dest and PurePosixPath(each.dest) in folders
    }
    if not changes:
        return list(argv)
    document = _decode(encoded, dict)  # With the fields that `Parameter` leaves out.
    for index, dest in changes.items():
        document["parameters"][index]["dest"] = dest
    changed = base64.b64encode(gzip.compress(msgspec.json.encode(document), mtime=0)).decode()
    return [word.replace(encoded, changed) for word in argv]


def _encoded_parameters(argv: Sequence[str]) -> str:
    options = argv[: argv.index("--")] if "--" in argv else argv
    given = [value for name, value in pairwise(options) if name in ("--parameters", "-p")]
    given += [word.partition("=")[2] for word in options if word.startswith("--parameters=")]
    return given[-1] if given else ""


def _decode(encoded: str, kind: type[_Decoded]) -> _Decoded:
    try:
        with gzip.GzipFile(fileobj=BytesIO(base64.b64decode(encoded))) as file:
            return msgspec.json.decode(file.read(_MAX_BYTES), type=kind)
    except (ValueError, OSError, EOFError, zlib.error, msgspec.MsgspecError) as error:
        raise ValueError(
            f"the --parameters of its command cannot be read ({error}); deploy it with the Flyte SDK"
        ) from None
