"""Raw containers (`flyte.extras.ContainerTask`, shell tasks): any command, with files for inputs and outputs.

Each attempt is a process like that of any other task: sdk/runner.py, which lays out the inputs, has an engine of
this computer run the command, and takes what it has left. So limits, logs, aborts and restarts are those of all tasks.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec

from wingbeat.execution import TaskExecutionContext
from wingbeat.machine import SCRIPT, LaunchSpec, Machine, Mount
from wingbeat.machine.launch.confinement import CREDENTIAL_VARIABLE
from wingbeat.machine.launch.variables import FOR_CONTAINERS
from wingbeat.plugins.attempt.outcome import Exit, exit_outcome
from wingbeat.plugins.common.secrets import Secrets
from wingbeat.plugins.container import apptainer
from wingbeat.plugins.container.confined import (
    Confined,
    ContainerPlaces,
    confined_command,
    has_built_image,
    is_code_sandbox,
)
from wingbeat.plugins.container.engines import (
    INPUTS,
    OUTPUTS,
    Choice,
    Container,
    NoEngine,
    choose,
    client_variables,
    ending,
    literal_variables,
    memory_check,
    words,
    works,
)
from wingbeat.plugins.container.pulling import AfterPull, Pulls
from wingbeat.plugins.container.requests import data_request, with_inputs
from wingbeat.plugins.process import Place, ProcessPlugin, ProcessSettings
from wingbeat.plugins.process.specs import Specs
from wingbeat.plugins.protocol import PermanentPluginError
from wingbeat.sdk import runner
from wingbeat.storage import COPYING_SCRIPT, Storage

RUNNER = Path(runner.__file__)


class ContainerSpecs(Specs):
    """Wraps the command of a task into its runner."""

    def __init__(
        self,
        settings: ProcessSettings,
        secrets: Secrets,
        storage: Storage,
        choice: Choice,
        hidden: Sequence[str],
        confined: Confined | None = None,
        is_prebuilt: Callable[[str], bool] | None = None,
    ) -> None:
        super().__init__(settings, secrets)
        self._is_prebuilt = is_prebuilt
        self._confined = confined
        self._bubblewrap_works = False
        self._storage = storage
        self._choice: Choice = "sandbox" if choice == "auto" and confined and confined.sandboxed else choice
        self._hidden = tuple(hidden)
        self._engine = ""
        self._lock = asyncio.Lock()

    async def find_engine(self) -> str:
        """The engine of this computer, found once it is needed. Raises NoEngine."""
        async with self._lock:
            if not self._engine:
                self._engine = await choose(self._choice)
        return self._engine

    async def engine(self, context: TaskExecutionContext) -> str:
        """Raises PermanentPluginError."""
        try:
            return await self.find_engine()
        except NoEngine as error:
            raise PermanentPluginError(
                "NoContainerEngine", f"no container runtime is available for {context.id}: {error}"
            ) from error

    async def _confinement(self, context: TaskExecutionContext) -> Confined | None:
        """None where the task runs with the server's engine instead. Raises PermanentPluginError."""
        confined, template = self._confined, context.template
        if confined is None or not confined.applies_to(template):
            return None
        if confined.sandboxed and not is_code_sandbox(template):
            return confined if await self.engine(context) == "sandbox" else None
        with contextlib.suppress(PermanentPluginError):
            if not has_built_image(template) and await self.engine(context) in runner.ENGINES:
                return None
        if not self._bubblewrap_works and (problem := await works("sandbox")):
            if not is_code_sandbox(template):
                raise PermanentPluginError(
                    "SandboxUnavailable",
                    f"the image of {context.id} is built as an environment, in which a container task needs "
                    f"bubblewrap: {problem}. Install it, or name a prebuilt image",
                )
            raise PermanentPluginError(
                "SandboxUnavailable",
                f"the flyte.sandbox code of {context.id} is not run without isolation: {problem}. It needs bubblewrap "
                "(apt-get install bubblewrap), and for network access the server options --auth --isolation sandbox",
            )
        self._bubblewrap_works = True
        return confined

    async def spec(self, context: TaskExecutionContext, token: str, place: Place) -> LaunchSpec:
        # The runner holds the credentials, so it never runs in the image's environment.
        runner_place = (
            await self._settings.places.find(context.id, context.template, token) if self._confined else place
        )
        assert isinstance(runner_place, Place)
        spec = await super().spec(context, token, runner_place)
        confined = await self._confinement(context)
        engine = "sandbox" if confined else await self.engine(context)
        template = context.template.container
        if engine == "sandbox" and self._is_prebuilt and self._is_prebuilt(template.image):
            raise PermanentPluginError(
                "NoContainerEngine",
                f"the container task {context.id} needs the image {template.image[:200]!r}, which this server cannot "
                "run. Have Wingbeat build the image from flyte.Image.from_debian_base(). On a server without "
                "sandboxes, you can also install Podman or Docker, or set the server option --images apptainer. "
                "To use the host's programs instead, set the server option --containers sandbox",
            )
        data = template.data_config
        command = await with_inputs(self._storage, context, [*spec.argv])
        split = len(template.command)
        told = data_request(context, data)
        own = {pair.key for pair in template.env} | set(context.environment)
        secret = {name for name in spec.secret_env if name not in self._settings.storage_access}
        if spec.gpus:
            own.discard("CUDA_VISIBLE_DEVICES")  # a container numbers its devices from 0
        # The engine gives the container a cgroup of its own, in which the machine counts no kills.
        check = memory_check(engine, token)
        container = Container(
            name=token,
            image=place.image or template.image,
            command=tuple(command[:split]),
            args=tuple(command[split:]),
            variables=tuple(
                sorted({*own, *secret, *FOR_CONTAINERS, "ACTION_NAME", "RUN_NAME", "FLYTE_ATTEMPT_NUMBER"})
            ),
            mounts=((INPUTS, told["input_path"]), (OUTPUTS, told["output_path"])),
            hidden=self._hidden,
            cpus=spec.cpus if template.resources.limits else 0.0,
            memory=spec.memory_limit,
            gpus=spec.gpus,
            keep=bool(check),
        )
        request = {
            **told,
            "engine": engine,
            "image": template.image,
            "command": [] if confined else self._words(engine, container, spec),
            "end": ending(engine, token),
            "data": data.enabled,
            "withheld": sorted(self._settings.storage_access),
            "adapter": str(COPYING_SCRIPT),
        }
        if check and (error := exit_outcome(Exit(out_of_memory=True, memory_limit=spec.memory_limit)).error):
            request["memory_check"] = {"command": check, "code": error.code, "message": error.message}
        if confined:
            request["command"] = await asyncio.to_thread(
                confined_command,
                container,
                place,
                confined,
                own={name: spec.env.get(name, "") for name in (*own, *secret)},
                network=confined.network or not is_code_sandbox(context.template),
            )
            others = {*client_variables(), *spec.env, *confined.bucket_variables, "PYTHONPATH"} - {*container.variables}
            request["withheld"] = sorted({*request["withheld"], *others, "_U_EP_OVERRIDE", CREDENTIAL_VARIABLE})
            if has_built_image(context.template):
                request["image_used"] = True
                folder = str(Path(place.interpreter).parent.parent)
                files = tuple((source, "scratch") for source, _ in place.launch.get("files", ()))
                spec = msgspec.structs.replace(spec, files=files, mounts=(Mount(os.path.realpath(folder), folder),))
        argv = (SCRIPT, str(RUNNER), json.dumps(request))
        env = {**client_variables(), **spec.env}
        return msgspec.structs.replace(spec, argv=argv, env=env, private_tmp=engine == "apptainer")

    def _words(self, engine: str, container: Container, spec: LaunchSpec) -> list[str]:
        if engine != "apptainer":
            return words(engine, container)
        return apptainer.words(
            spec.interpreter,
            container.image,
            (*container.command, *container.args),
            variables=container.variables,
            literal=literal_variables(spec.env),
            volumes=(f"{placeholder}:{path}" for placeholder, path in container.mounts),
            entrypoint=not container.command,
        )


class ContainerPlugin(ProcessPlugin):
    id = "container"
    task_types: tuple[str, ...] = ("raw-container",)

    def __init__(
        self,
        machine: Machine,
        storage: Storage,
        secrets: Secrets,
        settings: ProcessSettings,
        *,
        choice: Choice = "auto",
        hidden: Sequence[str] = (),
        confined: Confined | None = None,
        pulls: Pulls | None = None,
        is_prebuilt: Callable[[str], bool] | None = None,
    ) -> None:
        """`choice` is the engine that runs commands; Apptainer needs `pulls`. What runs on this computer itself does
        not see `hidden`. An image that `is_prebuilt` is refused where bubblewrap would run the command without it."""
        places = ContainerPlaces(settings.places, confined) if confined else settings.places
        specs = ContainerSpecs(settings, secrets, storage, choice, hidden, confined, is_prebuilt)
        if pulls:
            places = AfterPull(places, pulls, specs.find_engine)
        super().__init__(machine, storage, secrets, msgspec.structs.replace(settings, places=places))
        self._specs: ContainerSpecs = specs

    async def finalize(self, context: TaskExecutionContext) -> None:
        token = str((context.state or {}).get("token", ""))
        end = ending(self._specs._engine, token) if token else []
        if end:
            # It goes by itself, except where its runner was killed and had no time to say so.
            process = await asyncio.create_subprocess_exec(
                *end, stdout=asyncio.subprocess.DEVNULL, stderr=asyncio.subprocess.DEVNULL
            )
            await process.wait()
        await super().finalize(context)
