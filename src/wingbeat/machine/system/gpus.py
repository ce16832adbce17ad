"""The NVIDIA GPUs that this process may use, named as `CUDA_VISIBLE_DEVICES` names them."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
from pathlib import Path

VARIABLE = "CUDA_VISIBLE_DEVICES"
_LOADERS = (("nvidia-modprobe", "-u", "-c", "0"), ("nvidia-smi", "-L"))
"""The first creates `/dev/nvidia-uvm`, the second the node of every GPU."""
_LOAD_SECONDS = 30


def load_driver() -> bool:
    """Create the device nodes that the driver leaves to its first user after a reboot. That takes a setuid program,
    which tasks cannot run in a sandbox or user namespace. False if a driver is installed and CUDA still lacks nodes."""
    if os.environ.get(VARIABLE) == "" or Path("/dev/dxg").exists():  # WSL has no other node.
        return True
    nodes, cards = list(Path("/dev").glob("nvidia[0-9]*")), list(Path("/proc/driver/nvidia/gpus").glob("*"))
    if Path("/dev/nvidia-uvm").exists() and len(nodes) >= max(1, len(cards)):
        return True  # `nvidia-smi` can take seconds.
    commands = [command for command in _LOADERS if shutil.which(command[0])]
    for command in commands:
        with contextlib.suppress(OSError, subprocess.TimeoutExpired):
            subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=_LOAD_SECONDS)
    return Path("/dev/nvidia-uvm").exists() or not (commands or Path("/dev/nvidiactl").exists())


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
    if count != 0:
        load_driver()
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


def isolate(assigned: tuple[str, ...], root: Path = Path("/")) -> tuple[list[str], tuple[str, ...]]:
    """The device nodes that a sandbox needs for these GPUs, and their names for CUDA when it sees only those nodes.
    A MIG instance or a WSL device has no node of its own: then the sandbox gets all, and the names stay."""
    if not assigned:
        return [], ()
    nodes = {int(path.name[6:]): path for path in root.glob("dev/nvidia[0-9]*") if path.name[6:].isdigit()}
    control = sorted({*root.glob("dev/nvidia*"), *root.glob("dev/dxg")} - {*nodes.values()})
    usable = [minor for minor in sorted(nodes) if os.access(nodes[minor], os.R_OK | os.W_OK)]
    minors, in_bus_order = {}, []
    for file in sorted(root.glob("proc/driver/nvidia/gpus/*/information")):
        fields = dict(re.findall(r"^([^:]+):\s*(.*)$", file.read_text(), re.MULTILINE))
        if (minor := fields.get("Device Minor", "")).isdigit() and int(minor) in usable:
            minors[fields.get("GPU UUID", "")] = int(minor)
            in_bus_order.append(int(minor))
    minors |= {str(index): minor for index, minor in enumerate(in_bus_order or usable)}
    # CUDA accepts any unique prefix of a UUID.
    chosen = [minors.get(name, next((minors[x] for x in minors if x.startswith(name)), None)) for name in assigned]
    if None in chosen:
        return [*map(str, (*control, *nodes.values()))], assigned
    own = [nodes[minor] for minor in chosen if minor is not None]
    return [*map(str, (*control, *own))], tuple(map(str, range(len(own))))
