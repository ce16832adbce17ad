"""The paths that an app's replica downloads into, which must be writable and its own. Pure; back ends render them."""

from __future__ import annotations

import base64
import gzip
import zlib
from collections.abc import Mapping, Sequence
from io import BytesIO
from itertools import pairwise
from pathlib import PurePosixPath

import msgspec

MODEL_FOLDER, _MODEL_SOURCE = "FLYTE_MODEL_LOADER_LOCAL_MODEL_PATH", "FLYTE_MODEL_LOADER_REMOTE_MODEL_PATH"
"""The launchers of the vLLM and SGLang plugins copy all of a streamed model but its weights into this folder."""
_MAX_BYTES = 16 << 20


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
    options = argv[: argv.index("--")] if "--" in argv else argv
    given = [value for name, value in pairwise(options) if name in ("--parameters", "-p")]
    given += [word.partition("=")[2] for word in options if word.startswith("--parameters=")]
    if not given or not given[-1]:
        return []
    try:
        with gzip.GzipFile(fileobj=BytesIO(base64.b64decode(given[-1]))) as file:
            return msgspec.json.decode(file.read(_MAX_BYTES), type=_Parameters).parameters
    except (ValueError, OSError, EOFError, zlib.error, msgspec.MsgspecError) as error:
        raise ValueError(
            f"the --parameters of its command cannot be read ({error}); deploy it with the Flyte SDK"
        ) from None
