"""Runs tasks and apps as local processes: launches, zygotes and resource limits.

Its names are imported on first use, because commands need only `system.host` and must start quickly.

A launch is a pure state machine, like an action. `LocalMachine` turns calls and zygote messages into events, and an
executor performs the instructions that they produce.

- `local.py` has `LocalMachine`, which assembles the other parts.
- `launch/lifecycle.py` has the transitions and the recovery table. The rest of `launch/` has the executor, admission,
  the request to the zygote, memory limits and the files on disk.
- `pool/` has the server's connections to zygotes, and the preloading policy.
- `zygote.py` and `forkserver/` are the zygote, which runs in the task's interpreter.
- `sandbox/` is the zygote for sandboxes; `server/local/sandboxes.py` decides what they see. `sandbox/bubblewrap.py`
  renders the mounts of image builds and container tasks.
- `system/` has processes, cgroups, GPUs and namespaces, with the system calls in `system/kernel.py`.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from wingbeat.machine import zygote as zygote
    from wingbeat.machine.budget import BudgetSettings as BudgetSettings
    from wingbeat.machine.local import LocalMachine as LocalMachine
    from wingbeat.machine.protocol import APP_TOKEN as APP_TOKEN
    from wingbeat.machine.protocol import SCRIPT as SCRIPT
    from wingbeat.machine.protocol import SECRETS_FOLDER as SECRETS_FOLDER
    from wingbeat.machine.protocol import SHARED as SHARED
    from wingbeat.machine.protocol import LaunchError as LaunchError
    from wingbeat.machine.protocol import LaunchSpec as LaunchSpec
    from wingbeat.machine.protocol import Machine as Machine
    from wingbeat.machine.protocol import Mount as Mount
    from wingbeat.machine.protocol import ProcessState as ProcessState
    from wingbeat.machine.protocol import ProcessStatus as ProcessStatus
    from wingbeat.machine.protocol import impossible as impossible
    from wingbeat.machine.system.processes import DATA_VARIABLE as DATA_VARIABLE
    from wingbeat.machine.system.processes import TOKEN_VARIABLE as TOKEN_VARIABLE

_SOURCES = {
    "BudgetSettings": ".budget",
    "LocalMachine": ".local",
    "APP_TOKEN": ".protocol",
    "SCRIPT": ".protocol",
    "SECRETS_FOLDER": ".protocol",
    "SHARED": ".protocol",
    "LaunchError": ".protocol",
    "LaunchSpec": ".protocol",
    "Machine": ".protocol",
    "Mount": ".protocol",
    "ProcessState": ".protocol",
    "ProcessStatus": ".protocol",
    "impossible": ".protocol",
    "DATA_VARIABLE": ".system.processes",
    "TOKEN_VARIABLE": ".system.processes",
}
_SUBMODULES = ("budget", "forkserver", "launch", "local", "pool", "protocol", "sandbox", "system", "zygote")


def _attribute(name: str) -> object:
    if name in _SOURCES:
        return getattr(import_module(_SOURCES[name], __name__), name)
    if name in _SUBMODULES:
        return import_module(f".{name}", __name__)
    if name == "__all__":
        return [*_SOURCES, *_SUBMODULES]
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    return sorted({*globals(), *_SOURCES, *_SUBMODULES})


globals()["__getattr__"] = _attribute
