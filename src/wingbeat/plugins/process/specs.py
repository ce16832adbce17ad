"""What a launch is made of: the command line, variables, secrets and resources of a task's template."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Mapping

import msgspec

from wingbeat.execution import Contract, TaskExecutionContext
from wingbeat.execution.debugging import DEBUG_REFUSED, DEBUG_VARIABLES, EDITOR_VARIABLE, debug_variable
from wingbeat.machine import LaunchSpec
from wingbeat.plugins.attempt.description import Attempt, describe
from wingbeat.plugins.attempt.pods import pod_of, with_container
from wingbeat.plugins.common.secrets import Secrets, placement, secret_sources, secrets_of
from wingbeat.plugins.process.editor import with_editor
from wingbeat.plugins.process.frameworks import local_job
from wingbeat.plugins.process.mounts import granted_mounts
from wingbeat.plugins.process.observing import observing
from wingbeat.plugins.process.places import Place, Places
from wingbeat.plugins.protocol import PermanentPluginError
from wingbeat.resources import ActionId
from wingbeat.resources.grants import ANNOTATION_DATA_GRANT
from wingbeat.storage import task_variables
from wingbeat.storage.access import secret_variables

DEFAULT_CPUS = 0.5
"""What a task that asks for nothing is charged: most tasks wait as much as they compute."""


class ProcessSettings(msgspec.Struct, frozen=True, kw_only=True):
    contract: Contract
    places: Places
    """Where tasks run, by their image."""
    log_path: Callable[[ActionId, int], str]
    """Identity and attempt -> path of the log file."""
    log_tail: Callable[[str, int], Awaitable[list[str]]]
    """Path and count -> the last lines, oldest first."""
    log_limit: int = 64 * 1024 * 1024
    storage_access: dict[str, str] = {}
    """Variables by which tasks reach the storage. They may hold keys, so no launch writes them down."""
    namespace: str = "flyte"
    grace: float = 5.0
    """Seconds between SIGTERM and SIGKILL."""
    report_usage: bool = False
    """Record peak memory and CPU time. Not for containers, where the launched process is only the runtime's client."""
    free_port: Callable[[], int] | None = None
    editor_key: Callable[[], bytes] | None = None
    """For the port and the password of a debug session's editor."""
    adapt: Callable[[TaskExecutionContext, LaunchSpec], Awaitable[LaunchSpec]] | None = None
    """Adds what another `Machine` needs to know of a launch. Raises PermanentPluginError."""
    allocates: bool = False
    """Its `Machine` is a batch scheduler, which gives a framework's task the nodes and workers that it declares."""
    data_port: Callable[[], int] | None = None
    """The server's. Without it, no task is observed."""
    private_framework_ports: bool = False
    """Whether a framework's ports must be closed to other users. A sandbox has a network of its own."""
    setup: str = ""
    """A digest of what this server gives to every launch. An adopted worker with another one takes no new actions."""


class Specs:
    def __init__(
        self, settings: ProcessSettings, secrets: Secrets, *, frameworks: bool = False, root: str = ""
    ) -> None:
        """With `frameworks`, Dask, Ray, Spark and PyTorch tasks get their single-machine set-up, and others can be
        observed. That needs the `root` of the storage."""
        self._root = root
        self._frameworks = frameworks
        self._settings = settings
        self._secrets = secrets

    async def spec(self, context: TaskExecutionContext, token: str, place: Place) -> LaunchSpec:
        """The launch of one attempt, under the name `token`. Raises PermanentPluginError."""
        context = with_container(context)
        attempt = self._describe(context, place.variables)
        environment = attempt.variables | secret_sources(context.template)
        variables, files = await secrets_of(context, self._secrets)
        editor_port = (context.state or {}).get("editor", 0)
        if EDITOR_VARIABLE in environment and (editor_port or context.id.action != "a0"):
            environment[EDITOR_VARIABLE] = "0"  # sdk/runtime/editor.py turns it on, once the editor has a password.
        _refuse_debugger(context, environment | variables)
        if place.within:
            # The variables of a container's image are unknown here, so they are overridden.
            environment |= dict.fromkeys(DEBUG_VARIABLES, "0")
        spec = LaunchSpec(
            token=token,
            action=context.id,
            attempt=context.attempt,
            interpreter=place.interpreter,
            argv=attempt.argv,
            env=environment,
            cpus=DEFAULT_CPUS if attempt.cpus is None else attempt.cpus,
            threads=math.ceil(attempt.cpus or 0),
            memory=attempt.memory,
            gpus=attempt.gpus,
            memory_limit=attempt.memory_limit,
            depth=context.depth,
            queue=context.queue,
            run_limit=context.run_limit,
            user=context.user,
            log_path=self._settings.log_path(context.id, context.attempt),
            log_limit=self._settings.log_limit,
            secret_env={
                **task_variables(self._settings.storage_access, environment),
                **place.private,
                **variables,
            },
            secret_files=files,
            masked=(
                *(name for each in attempt.secrets for name in placement(each).variables),
                *secret_variables(self._settings.storage_access),
            ),
            **place.launch,
        )
        if grant := context.action.metadata.annotations.get(ANNOTATION_DATA_GRANT):
            mounts = granted_mounts(grant, self._settings.storage_access)
            spec = msgspec.structs.replace(spec, mounts=(*spec.mounts, *mounts), data_grant=grant)
        if editor_port and (key := self._settings.editor_key):
            spec = with_editor(spec, key(), editor_port, in_container=bool(place.within))
        if self._frameworks and (job := local_job(context.template, allocated=self._settings.allocates)):
            spec = job.launch(
                spec, "python" if place.within else place.interpreter, self._settings.private_framework_ports
            )
        if self._frameworks and self._settings.data_port and not place.within:
            spec = msgspec.structs.replace(
                spec, observe=observing(context, spec, self._root, self._settings.data_port())
            )
        spec = place.within(spec) if place.within else spec
        return await self._settings.adapt(context, spec) if self._settings.adapt else spec

    def _describe(self, context: TaskExecutionContext, image_variables: Mapping[str, str] | None = None) -> Attempt:
        settings = self._settings
        return describe(context, settings.contract, namespace=settings.namespace, image_variables=image_variables)

    def environment(self, context: TaskExecutionContext, place: Place) -> dict[str, str]:
        return self._describe(context, place.variables).variables

    def arguments(self, context: TaskExecutionContext) -> tuple[str, ...]:
        """The task's own command line, with its variables replaced."""
        return self._describe(context).argv


def check_command(context: TaskExecutionContext, *, editor: bool = False) -> None:
    """Raises PermanentPluginError for a task without a command line, or whose pod needs a cluster."""
    pod_of(context.template).check(context.template.id.name)
    template = with_container(context).template
    if not template.HasField("container"):
        raise PermanentPluginError(
            "BadTaskSpecification",
            f"action {context.id} has no container in its task template; only tasks with a command line run as "
            "processes",
        )
    if not [*template.container.command, *template.container.args]:
        raise PermanentPluginError("BadTaskSpecification", f"the task of action {context.id} has no command line")
    variables = {**{pair.key: pair.value for pair in template.container.env}, **context.environment}
    _refuse_debugger(context, variables | ({EDITOR_VARIABLE: "0"} if editor or context.id.action != "a0" else {}))


def _refuse_debugger(context: TaskExecutionContext, variables: Mapping[str, str]) -> None:
    if name := debug_variable(variables):
        raise PermanentPluginError(
            "DebugUnsupported",
            f"task {context.template.id.name} turns on remote debugging with {name}; remove that variable from the "
            f"run, the task or its image: {DEBUG_REFUSED}",
        )
