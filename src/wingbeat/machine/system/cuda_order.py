"""The order in which CUDA numbers GPUs. By default it puts the fastest first, by a rule that only the driver knows."""

from __future__ import annotations

import functools
import logging
import os
import subprocess
import sys

log = logging.getLogger(__name__)

_SECONDS = 30
_PROGRAM = """
import ctypes, sys

def check(status):
    if status:
        sys.exit(f"CUDA error {status}")

cuda = ctypes.CDLL("libcuda.so.1")
count, device, bus_id = ctypes.c_int(), ctypes.c_int(), ctypes.create_string_buffer(32)
check(cuda.cuInit(0))
check(cuda.cuDeviceGetCount(ctypes.byref(count)))
for index in range(count.value):
    check(cuda.cuDeviceGet(ctypes.byref(device), index))
    check(cuda.cuDeviceGetPCIBusId(bus_id, len(bus_id), device))
    print(bus_id.value.decode())
"""
"""It runs in a process of its own, because CUDA cannot be used after a fork once it has been initialized."""


@functools.cache
def bus_ids() -> tuple[str, ...]:
    """The PCI addresses of all accessible GPUs by index, such as `0000:0a:00.0`. Empty if CUDA does not tell."""
    environ = {name: value for name, value in os.environ.items() if name != "CUDA_VISIBLE_DEVICES"}
    command = [sys.executable, "-I", "-S", "-c", _PROGRAM]
    try:
        done = subprocess.run(
            command, env=environ, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=_SECONDS
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        problem = type(error).__name__
    else:
        if done.returncode == 0:
            return tuple(done.stdout.lower().split())
        problem = done.stderr.strip().rpartition("\n")[2]
    log.warning(
        "CUDA did not tell the order of this machine's different GPUs (%s), so sandboxes number them by PCI bus. To "
        "get the same cards outside a sandbox, start the server with CUDA_DEVICE_ORDER=PCI_BUS_ID",
        problem,
    )
    return ()
