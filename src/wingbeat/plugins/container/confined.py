"""Container tasks that see only the system, their image and their own files: all under `--isolation sandbox`, and
`flyte.sandbox` code in every mode."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec
from flyteidl2.core import tasks_pb2

from wingbeat.machine.launch.variables import DEFAULT_PATH
from wingbeat.plugins.container.engines import SCRATCH, Container
from wingbeat.plugins.process import Pending, Place, Places
from wingbeat.resources import ActionId
from wingbeat.storage.layout import is_within

_SYSTEM = ("/usr", "/etc", "/sys", "/bin", "/sbin", "/lib", "/lib32", "/lib64", "/libx32", "/nix/store", "/gnu/store")
_SANDBOX_IMAGE = re.compile(r"\bsandbox-[0-9a-f]{12}:")


class Confined(msgspec.Struct, frozen=True, kw_only=True):
    images: Places
    """The built environments."""
    programs: Callable[[], Sequence[str]]
    """Host paths that commands need: Python installations and certificates. Called in a thread."""
    hidden: tuple[str, ...]
    """Host paths that stay hidden even inside those."""
    sandboxed: bool
    """Whether the server uses `--isolation sandbox`."""
    network: bool
    """Whether `flyte.sandbox` code may use the network. Without `--auth`, it would reach all data through the API."""

    def applies_to(self, template: Any) -> bool:
        return self.sandboxed or is_code_sandbox(template)


def is_code_sandbox(template: Any) -> bool:
    """Whether `flyte.sandbox.create` made this task. The SDK does not mark it, so this goes by its own names."""
    inputs = {variable.key for variable in template.interface.inputs.variables}
    return "_script" in inputs or _SANDBOX_IMAGE.search(template.container.image) is not None


def has_built_image(template: Any) -> bool:
    return bool(template.container.image.startswith("env:"))


class ContainerPlaces:
    """The built environment of a confined task's image, and `own` for all others. See `Places`."""

    def __init__(self, own: Places, confined: Confined) -> None:
        self._own = own
        self._confined = confined

    async def find(self, id: ActionId, template: Any, token: str) -> Place | Pending:
        if not (self._confined.applies_to(template) and has_built_image(template)):
            return await self._own.find(id, template, token)
        # Without the task's SDK version, which a command does not need.
        plain = tasks_pb2.TaskTemplate(id=template.id, container=tasks_pb2.Container(image=template.container.image))
        place = await self._confined.images.find(id, plain, token)
        if isinstance(place, Place) and is_code_sandbox(template) and not self._confined.network:
            note = "flyte.sandbox code has no network here; that needs --auth and --isolation sandbox"
            return msgspec.structs.replace(place, reason=f"{place.reason}; {note}")
        return place

    async def release(self, token: str) -> None:
        await self._confined.images.release(token)

    async def held(self) -> list[str]:
        return await self._confined.images.held()


def confined_command(
    container: Container, place: Place, confined: Confined, *, own: Mapping[str, str], network: bool
) -> list[str]:
    """`own` are the task's variables, which win over the image's."""
    commands = Path(place.interpreter).parent
    # By its full path, because the task chooses PATH.
    words = [shutil.which("bwrap") or "bwrap", "--die-with-parent", "--new-session", "--cap-drop", "ALL"]
    words += ["--unshare-pid", "--unshare-ipc", "--unshare-uts", *([] if network else ["--unshare-net"])]
    for path in _SYSTEM:
        link = Path(path)
        words += ["--symlink", str(link.readlink()), path] if link.is_symlink() else ["--ro-bind-try", path, path]
    words += ["--proc", "/proc", "--dev", "/dev", "--bind", SCRATCH, "/tmp", "--chdir", "/tmp"]
    for source, target in place.launch.get("view", ()):
        if not is_within(target, _SYSTEM) or Path(target).is_dir():
            words += ["--ro-bind", source, target]
    programs = [x for x in (*confined.programs(), os.path.realpath("/etc/resolv.conf")) if not is_within(x, _SYSTEM)]
    mounts = {path: ["--ro-bind-try", path, path] for path in programs}
    for path in confined.hidden:
        if is_within(path, [*_SYSTEM, *programs]) and Path(path).exists():
            mounts[path] = ["--tmpfs", path] if Path(path).is_dir() else ["--ro-bind", os.devnull, path]
    words += [word for path in sorted(mounts) for word in mounts[path]]
    if container.image.startswith("env:"):
        words += ["--ro-bind", str(commands.parent), str(commands.parent)]
        words += ["--ro-bind", str(commands.parent), "/opt/venv"]
    for device in (*Path("/dev").glob("nvidia*"), Path("/dev/dxg")) if container.gpus else ():
        words += ["--dev-bind-try", str(device), str(device)]
    for placeholder, target in container.mounts:
        words += ["--bind", placeholder, target]
    variables = {"HOME": "/tmp", "TMPDIR": "/tmp"}
    variables |= {name: value.replace(place.home or "/tmp", "/tmp") for name, value in place.variables.items()}
    variables = {name: value for name, value in variables.items() if name not in own}
    variables["PATH"] = f"{commands}:{own.get('PATH') or variables.get('PATH') or DEFAULT_PATH}"
    words += [word for name, value in variables.items() for word in ("--setenv", name, value)]
    return [*words, "--", *container.command, *container.args]
