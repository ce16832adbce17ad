"""Runs a command of the SDK under one of our patches, in an image that does not have Wingbeat."""

from __future__ import annotations

import inspect
import shlex
from pathlib import Path
from types import ModuleType
from typing import Any

from wingbeat.plugins.common.references import escape
from wingbeat.plugins.common.secrets import secret_sources
from wingbeat.plugins.pod.settings import Json
from wingbeat.sdk.bundle import bundle
from wingbeat.sdk.runtime import output_masking

_WRAPPER_VARIABLE = "_F_EXEC_WRAPPER"
"""A command under which the SDK starts itself again, before it does anything else."""


def run_patched(container: Json, program: str, patch: ModuleType) -> bool:
    """False if the container runs something other than `program`. The image's entry point stays in front."""
    part = "command" if container.get("command") else "args"
    if (container.get(part) or [""])[0] != program:
        return False
    container[part] = ["python", "-c", *bundle(Path(inspect.getfile(patch))), *container[part]]
    return True


def name_secrets(container: Json, template: Any) -> None:
    """Tell our patches which variables and files hold the secrets of a `core.TaskTemplate`, or of an app's `Spec`."""
    sources = secret_sources(template)
    kept = [each for each in container["env"] if each["name"] not in sources]
    container["env"] = [*kept, *({"name": name, "value": escape(value)} for name, value in sources.items())]


def mask_output(container: Json, template: Any) -> None:
    """For a container of a job, which gets no hooks. Ray runs the command of one container in another."""
    name_secrets(container, template)
    part = "command" if container.get("command") else "args"
    if (container.get(part) or [""])[0] in ("a0", "clustered"):
        container[part] = [*_masking_command(), *container[part]]


def mask_through_sdk(container: Json, python: str) -> None:
    """After `mask_output`, where the operator takes only the arguments, and runs the SDK's script with `python`."""
    masking = _masking_command()
    if container["args"][: len(masking)] != masking:
        return
    del container["args"][: len(masking)]
    interpreter = escape(shlex.quote(python))
    own = [each.get("value", "") for each in container["env"] if each["name"] == _WRAPPER_VARIABLE]
    wrapper = " ".join([interpreter, shlex.join(masking[1:]), *own[-1:], interpreter])
    kept = [each for each in container["env"] if each["name"] != _WRAPPER_VARIABLE]
    container["env"] = [*kept, {"name": _WRAPPER_VARIABLE, "value": wrapper}]


def _masking_command() -> list[str]:
    (program,) = bundle(Path(output_masking.__file__))
    return ["python", "-ISc", f"{program} "]  # Ray passes it to a shell, and quotes only words that have a space.
