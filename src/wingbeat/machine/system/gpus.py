"""The NVIDIA GPUs that this process may use, named as `CUDA_VISIBLE_DEVICES` names them."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import NamedTuple

from wingbeat.machine.system import cuda_order

VARIABLE = "CUDA_VISIBLE_DEVICES"
_LOADERS = (("nvidia-modprobe", "-u", "-c", "0"), ("nvidia-smi", "-L"))
"""The first creates `/dev/nvidia-uvm`, the second the node of every GPU."""
_LOAD_SECONDS = 30


class _Card(NamedTuple):
    """A GPU as the driver describes it in /proc. `minor` is the N of `/dev/nvidiaN`."""

    bus_id: str
    uuid: str
    model: str
    minor: int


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
        _in_cuda_order(_cards(Path("/")))  # It may take seconds, and is remembered for the launches.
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
    cards = _in_cuda_order([card for card in _cards(root) if card.minor in usable])
    minors = {card.uuid: card.minor for card in cards}
    minors |= {str(index): minor for index, minor in enumerate([card.minor for card in cards] or usable)}
    # CUDA accepts any unique prefix of a UUID.
    chosen = [minors.get(name, next((minors[x] for x in minors if x.startswith(name)), None)) for name in assigned]
    if None in chosen:
        return [*map(str, (*control, *nodes.values()))], assigned
    own = [nodes[minor] for minor in chosen if minor is not None]
    return [*map(str, (*control, *own))], tuple(map(str, range(len(own))))


def _cards(root: Path) -> list[_Card]:
    """In the order of the PCI bus."""
    cards = []
    for file in sorted(root.glob("proc/driver/nvidia/gpus/*/information")):
        try:
            fields = dict(re.findall(r"^([^:]+):\s*(.*)$", file.read_text(), re.MULTILINE))
        except OSError:  # A card that has fallen off the bus
            continue
        if (minor := fields.get("Device Minor", "")).isdigit():
            cards.append(_Card(file.parent.name, fields.get("GPU UUID", ""), fields.get("Model", ""), int(minor)))
    return cards


def _in_cuda_order(cards: list[_Card]) -> list[_Card]:
    """Equal cards stay in the order of the bus, so CUDA is asked only about different ones."""
    if len({card.model for card in cards}) < 2:
        return cards
    indexes = {bus_id: index for index, bus_id in enumerate(cuda_order.bus_ids())}
    return sorted(cards, key=lambda card: indexes.get(card.bus_id, len(indexes)))
