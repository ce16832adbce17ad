"""Mounts as data, and the bubblewrap command that applies them in order."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Literal, NamedTuple


class Entry(NamedTuple):
    kind: Literal["bind", "ro-bind", "ro-bind-try", "dev-bind-try", "symlink", "file", "tmpfs", "proc", "dev"]
    """bubblewrap's option. A `file` is a secret, whose source is a descriptor."""
    target: str | Path
    source: str | Path = ""


def mirror(paths: Iterable[str | Path]) -> list[Entry]:
    """Those of the host's paths that exist, read-only. Links stay links."""
    return [Entry("symlink", x, os.readlink(x)) if os.path.islink(x) else Entry("ro-bind-try", x, x) for x in paths]


def gpu_devices(folder: Path = Path("/dev")) -> list[Entry]:
    """All of them, so that the indices in CUDA_VISIBLE_DEVICES mean the same as outside."""
    return [Entry("dev-bind-try", path, path) for path in (*folder.glob("nvidia*"), *folder.glob("dxg"))]


def command(entries: Iterable[Entry], *options: str, unshare: str = "", program: str = "") -> list[str]:
    """The words before `--`. `unshare` names namespaces. The program has its full path, as a task chooses PATH."""
    words = [program or shutil.which("bwrap") or "bwrap", "--die-with-parent", *options]
    words += [f"--unshare-{name}" for name in unshare.split()]
    for kind, target, source in entries:
        words += ["--perms", "0400"] if kind == "file" else []
        words += [f"--{kind}", *([str(source)] if source else []), str(target)]
    return words
