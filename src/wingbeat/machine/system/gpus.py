"""The NVIDIA GPUs that this process may use, named as `CUDA_VISIBLE_DEVICES` names them."""

from __future__ import annotations

import os
import re
from pathlib import Path

VARIABLE = "CUDA_VISIBLE_DEVICES"


def visible() -> tuple[str, ...]:
    """CUDA numbers the accessible devices from 0, whatever the N of `/dev/nvidiaN`, and reads the variable only up to
    its first invalid entry."""
    nodes = [path for path in Path("/dev").glob("nvidia[0-9]*") if path.name[6:].isdigit()]
    count = sum(os.access(path, os.R_OK | os.W_OK) for path in nodes)
    if VARIABLE not in os.environ:
        return tuple(map(str, range(count)))
    devices: list[str] = []
    for entry in os.environ[VARIABLE].replace(" ", "").split(","):
        # Without device nodes (WSL, or a driver that is not loaded yet) an index cannot be checked.
        valid = (int(entry) < count or not nodes) if entry.isdecimal() else re.fullmatch("(GPU|MIG)-.+", entry)
        if not valid or entry in devices:
            break
        devices.append(entry)
    return tuple(devices)


def select(count: int | None) -> tuple[str, ...]:
    """The first `count` visible GPUs, or all. Raises ValueError if fewer are known to be visible."""
    devices = visible()
    if count is None or count <= len(devices):
        return devices[:count]
    if VARIABLE in os.environ:
        raise ValueError(
            f"--gpus is {count}, but {VARIABLE}={os.environ[VARIABLE]!r} makes {len(devices)} visible; "
            "lower --gpus, or list more devices in the variable"
        )
    if devices:
        raise ValueError(f"--gpus is {count}, but this machine has {len(devices)}; lower --gpus, or leave it out")
    return tuple(map(str, range(count)))
