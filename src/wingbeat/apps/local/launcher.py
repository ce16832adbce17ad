"""From a revision to a process: where it runs, its variables and secrets, its share of the machine.

An app is charged the memory and the GPUs that it asks for, as long as a replica lives, and no CPU: it waits for
requests most of the time, and when it computes the operating system shares the CPUs between it and the tasks. So an app
at rest keeps no task from starting, and a request can wake an app while tasks keep every CPU busy.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Mapping

import msgspec
from flyteidl2.app.app_definition_pb2 import Spec
from flyteidl2.core.identifier_pb2 import Identifier
from flyteidl2.core.security_pb2 import Secret
from flyteidl2.core.tasks_pb2 import Container, RuntimeMetadata, TaskTemplate

from wingbeat.apps.backend import AppId, Revision, Secrets, SecretVariable
from wingbeat.apps.local.commands import at_port, checks_port, with_main_command
from wingbeat.apps.local.mounts import downloaded_paths, parameter_view, with_relative_model_folder
from wingbeat.apps.local.state import Instance
from wingbeat.images.resolve import sdk_too_old
from wingbeat.machine import APP_TOKEN, LaunchError, LaunchSpec, Machine
from wingbeat.machine.protocol import Service
from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.common.secrets import deliver
from wingbeat.plugins.process import Pending, Places
from wingbeat.plugins.process.mounts import granted_mounts
from wingbeat.resources import ActionId
from wingbeat.sdk.filesystem.roots import LINKED_VARIABLE, STORAGE_VARIABLE
from wingbeat.sdk.modules import APP_PRELOAD
from wingbeat.storage import task_variables
from wingbeat.storage.access import secret_variables

PRELOAD = (
    *APP_PRELOAD,
    "fastapi",
    "fastapi.responses",
    "fastapi.staticfiles",
    "starlette.websockets",
    "uvicorn",
    "uvicorn.lifespan.on",
    "uvicorn.loops.auto",
    "uvicorn.protocols.http.auto",
    "uvicorn.protocols.websockets.auto",
)
"""What many apps import. Those that are not installed are left out."""


class LaunchSettings(msgspec.Struct, frozen=True, kw_only=True):
    interpreter: str
    """The Python that most apps run in; its zygote is started ahead of them."""
    places: Places
    """Where apps run, by their image."""
    storage_access: Mapping[str, str] = {}
    """Variables by which apps reach the storage. They may hold keys, so no launch writes them down."""
    log_limit: int = 64 * 1024 * 1024
    open_ports: bool = False
    """Protected apps run also where other users could reach their ports."""


def token_of(name: str) -> str:
    """The name of a replica's launch."""
    return f"{APP_TOKEN}{name}"


def action_of(app: AppId, name: str) -> ActionId:
    """The identity under which the machine knows a replica: no run can be called like that."""
    return ActionId(app.org, app.project, app.domain, f"app:{app.name}", name)


def _template(revision: Revision) -> TaskTemplate:
    """What decides where an app runs: its image, and the SDK that deployed it if that can be installed."""
    template = TaskTemplate(id=Identifier(name=revision.app.name), container=Container(image=revision.image))
    runtime = Spec.FromString(revision.spec).runtime_metadata
    if not sdk_too_old(runtime.version, preinstalled=False):
        template.metadata.runtime.CopyFrom(
            RuntimeMetadata(type=RuntimeMetadata.FLYTE_SDK, flavor=runtime.flavor, version=runtime.version)
        )
    return template


class Launcher:
    def __init__(
        self,
        machine: Machine,
        secrets: Secrets,
        settings: LaunchSettings,
        adapt: Callable[[Revision, LaunchSpec], LaunchSpec] = lambda revision, spec: spec,
    ) -> None:
        """`adapt` has the last word on each launch, and may raise LaunchError."""
        self._machine, self._adapt = machine, adapt
        self._secrets = secrets
        self._settings = settings
        self.storage_folder = settings.storage_access.get(STORAGE_VARIABLE, "")

    async def launch(self, revision: Revision, instance: Instance, log_path: str) -> str:
        """Have the replica started, or return what it waits for. Raises LaunchError where it never can be, and OSError
        where it cannot now."""
        try:
            return await self._launch(revision, instance, log_path)
        except LaunchError as error:
            if error.code != "MountUnsupported" or (moved := with_relative_model_folder(revision)) is revision:
                raise
        return await self._launch(moved, instance, log_path)

    async def _launch(self, revision: Revision, instance: Instance, log_path: str) -> str:
        template = _template(revision)
        id, token = action_of(revision.app, instance.name), token_of(instance.name)
        try:
            place = await self._settings.places.find(id, template, token)
        except PermanentPluginError as error:
            raise LaunchError(error.code, error.message) from error
        if isinstance(place, Pending):
            return place.reason
        variables, files = await self._secrets_of(revision)
        argv, seen = revision.argv, revision.port
        local = not revision.queue  # A job's node chooses the port.
        ports = {seen: instance.port} if local and instance.port != seen else {}
        told = at_port(revision, instance.port) if local and (instance.by_command or checks_port(revision)) else None
        if told:
            argv, seen = told, instance.port
            # The port stays, and it listens for this computer only.
            ports = {} if instance.by_command else {seen: seen}
        env = {**place.variables, **revision.env, "PORT": str(seen)}
        mounts = parameter_view(argv, place.interpreter, self._settings.storage_access, env)
        if revision.read_only_parameters:
            env[LINKED_VARIABLE] = json.dumps(downloaded_paths(argv))
        launch = {**place.launch, "view": (*place.launch.get("view", ()), *mounts)}
        # It holds what it has for as long as it likes, like a task that waits: nothing may count on its end.
        if local:
            self._machine.set_waiting(id, True)
        spec = LaunchSpec(
            token=token,
            action=id,
            attempt=0,
            interpreter=place.interpreter,
            argv=with_main_command(argv),
            env=env,
            cpus=0.0,
            threads=math.ceil(revision.cpus),
            memory=revision.memory,
            gpus=revision.gpus,
            urgent=bool(revision.gpus and revision.scale.minimum),  # It keeps its GPU across a rollout.
            memory_limit=revision.memory,
            log_path=log_path,
            log_limit=self._settings.log_limit,
            secret_env={
                **task_variables(self._settings.storage_access, env),
                **place.private,
                **variables,
            },
            secret_files=files,
            masked=(
                *(secret.variable for secret in revision.secrets if not secret.as_file),
                *secret_variables(self._settings.storage_access),
            ),
            ports=ports,
            private_ports=local,
            service=Service(port=seen, private=revision.is_protected and not self._settings.open_ports),
            mounts=granted_mounts(revision.grant, self._settings.storage_access),
            data_grant=revision.grant,
            preload=PRELOAD,
            durable=False,  # whoever asks for the app waits, and after a loss of power it is started anew
            **launch,
        )
        await self._machine.launch(self._adapt(revision, spec))
        return ""

    async def release(self, name: str) -> None:
        """Forget the process of a replica that has ended."""
        await self._machine.forget(token_of(name))
        await self._settings.places.release(token_of(name))

    async def prepare(self) -> str:
        """Start what apps are forked from. Returns why replicas cannot have ports of their own on this computer; empty
        when they can."""
        try:
            return await self._machine.no_redirects(self._settings.interpreter, PRELOAD)
        except LaunchError as error:
            return error.message

    async def _secrets_of(self, revision: Revision) -> tuple[dict[str, str], dict[str, str]]:
        """As variables and as files (base64)."""
        app = revision.app
        values = [(_message(each), await self._secrets.value(app, each.group, each.key)) for each in revision.secrets]
        try:
            return deliver(values, project=app.project, domain=app.domain, who="it")
        except PermanentPluginError as error:
            raise LaunchError(error.code, error.message) from error


def _message(secret: SecretVariable) -> Secret:
    kind = Secret.FILE if secret.as_file else Secret.ENV_VAR
    return Secret(group=secret.group, key=secret.key, env_var=secret.variable, mount_requirement=kind)
