"""Container tasks that see only the system, their image and their own files: all under `--isolation sandbox`, and
in every mode `flyte.sandbox` code and those with a built image."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec
from flyteidl2.core import tasks_pb2

from wingbeat.machine.launch.variables import DEFAULT_PATH
from wingbeat.machine.sandbox import bubblewrap
from wingbeat.machine.sandbox.bubblewrap import Entry
from wingbeat.machine.sandbox.layout import SYSTEM
from wingbeat.plugins.container.engines import Container, scratch_mounts
from wingbeat.plugins.process import Pending, Place, Places
from wingbeat.resources import ActionId
from wingbeat.sdk.client.code_sandbox import MARK
from wingbeat.storage.layout import is_within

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
    built_images: bool = True
    """Whether every task with a built image is confined, because no other engine can run an environment."""
    bucket_variables: tuple[str, ...] = ()
    """What a sandbox may get for the bucket. They are for the runner, not for the command."""

    def applies_to(self, template: Any) -> bool:
        return self.sandboxed or is_code_sandbox(template) or (self.built_images and has_built_image(template))


def is_code_sandbox(template: Any) -> bool:
    """Whether `flyte.sandbox.create` made this task. Without the client plugin, only the SDK's names show that."""
    if any(variable.key == MARK for variable in template.container.env):
        return True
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
    mounts = [*bubblewrap.mirror(SYSTEM), Entry("proc", "/proc"), *scratch_mounts(container)]
    for source, target in place.launch.get("view", ()):
        if not is_within(target, SYSTEM) or Path(target).is_dir():
            mounts.append(Entry("ro-bind", target, source))
    programs = [x for x in (*confined.programs(), os.path.realpath("/etc/resolv.conf")) if not is_within(x, SYSTEM)]
    of_host = {path: Entry("ro-bind-try", path, path) for path in programs}
    for path in confined.hidden:
        if is_within(path, [*SYSTEM, *programs]) and Path(path).exists():
            of_host[path] = Entry("tmpfs", path) if Path(path).is_dir() else Entry("ro-bind", path, os.devnull)
    mounts += [of_host[path] for path in sorted(of_host)]
    if container.image.startswith("env:"):
        mounts += [Entry("ro-bind", target, commands.parent) for target in (commands.parent, "/opt/venv")]
    mounts += [Entry("bind", target, placeholder) for placeholder, target in container.mounts]
    options = ("--new-session", "--cap-drop", "ALL", "--chdir", "/tmp")
    words = bubblewrap.command(mounts, *options, unshare="pid ipc uts" if network else "pid ipc uts net")
    variables = {"HOME": "/tmp", "TMPDIR": "/tmp"}
    variables |= {name: value.replace(place.home or "/tmp", "/tmp") for name, value in place.variables.items()}
    variables = {name: value for name, value in variables.items() if name not in own}
    variables["PATH"] = f"{commands}:{own.get('PATH') or variables.get('PATH') or DEFAULT_PATH}"
    words += [word for name, value in variables.items() for word in ("--setenv", name, value)]
    return [*words, "--", *container.command, *container.args]
