"""The environments as the rest of the server sees them: can a task run, where does it, what has been built.

A task's image leads to the server's own Python or to an environment of the store (see resolve.py). What is not there
and can be built is built on demand, and whoever asked waits.
"""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Any, Protocol

from flyteidl2.core.tasks_pb2 import RuntimeMetadata

from wingbeat.images.containers import Containers
from wingbeat.images.layout import files_and_view
from wingbeat.images.ondemand import Job, OnDemand
from wingbeat.images.resolve import (
    BUILDER,
    MINIMUM_SDK,
    Base,
    Foreign,
    Here,
    Named,
    Own,
    Refused,
    Rule,
    resolve,
    same_minor,
    sdk_too_old,
)
from wingbeat.images.store import Environment, EnvironmentMissing, EnvironmentStore
from wingbeat.images.variables import expand
from wingbeat.machine.variables import DEFAULT_PATH
from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.process import Pending, Place
from wingbeat.plugins.process.pods import pod_of
from wingbeat.resources import ActionId


class Jobs(Protocol):
    """How what is missing is built."""

    def base(self, base: Base) -> Job: ...

    def again(self, wanted: Named, digest: str) -> Job | None:
        """From the recipe that was kept of it; None where none was."""

    def python_problem(self, base: Base) -> str:
        """Why no environment with this Python can be made here, and which there are; empty when it can."""


def base_name(base: Base) -> str:
    """The name that the environment of a default image has in the store."""
    return f"flyte:py{base.python}-v{base.sdk}"


def stored_name(engine: str, name: str) -> str:
    """The name of an image in the store: what an engine has made of it is another thing than its environment."""
    return f"{engine}/{name}" if engine else name


class Environments:
    """See `control.images.Images` and `plugins.process.Places` for what the methods promise."""

    def __init__(
        self,
        store: EnvironmentStore,
        here: Here,
        builds: OnDemand,
        jobs: Jobs,
        *,
        private: dict[str, str],
        containers: Containers | None = None,
    ) -> None:
        """`private` are the variables that builds get and no launch writes down. With `containers` tasks run in those
        of their images."""
        self._containers = containers
        self._engine = containers.engine if containers else ""
        self._store = store
        self._here = here
        self._builds = builds
        self._jobs = jobs
        self._private = private

    # -- for the control plane ---------------------------------------------------------------------------------------

    async def problem(self, template: Any) -> str:
        """Why no task with this template can run here, with what to do; empty when it can."""
        if not template.HasField("container") and not template.HasField("k8s_pod"):
            return ""
        rule = resolve(pod_of(template).container.image, self._here)
        if problem := _outdated(template, rule):
            return problem
        if isinstance(rule, Refused):
            return rule.message
        if isinstance(rule, Foreign):
            return ""
        if isinstance(rule, Own):
            if template.container.image == BUILDER:
                return ""
            return _sdk_problem(template, self._here.sdk, f"tasks run with flyte {{}} ({self._here.interpreter})")
        if isinstance(rule, Base):
            return await asyncio.to_thread(self._jobs.python_problem, rule)
        found = await asyncio.to_thread(self._known, rule)
        if found is not None:
            return _sdk_problem(template, found.sdk_version, f"its image {rule.name} has flyte {{}}")
        if await asyncio.to_thread(self._jobs.again, rule, rule.digest) is not None:
            return ""
        return _unknown(template, rule)

    async def built(self, name: str) -> Environment | None:
        """The environment of that name, if it is ready."""
        return await asyncio.to_thread(self._store.by_name, stored_name(self._engine, name))

    # -- for the process plugin --------------------------------------------------------------------------------------

    async def find(self, id: ActionId, template: Any, token: str) -> Place | Pending:
        image = pod_of(template).container.image
        rule = resolve(image, self._here)
        if problem := _outdated(template, rule):
            raise PermanentPluginError("SdkTooOld", problem)
        if isinstance(rule, Own):
            private = self._private if image == BUILDER else {}
            launch = {"private_tmp": False} if image == BUILDER else {}
            return Place(interpreter=self._here.interpreter, reason=rule.reason, private=private, launch=launch)
        if isinstance(rule, Refused):
            raise PermanentPluginError("ImageRefused", rule.message)
        if isinstance(rule, Foreign):
            assert self._containers is not None
            return self._containers.place(image, f"image {image}: in a {self._engine} container")
        place = await asyncio.to_thread(self._take, rule, image, token)
        if place is not None:
            return place
        job = await asyncio.to_thread(self._job, rule)
        if job is None:
            assert isinstance(rule, Named)
            raise PermanentPluginError("ImageNotFound", _unknown(template, rule))
        if failure := self._builds.failure(job.key, id):
            raise PermanentPluginError(
                "ImageBuildFailed",
                f"{job.title} could not be built: {failure}\nFull log: {self._builds.log_path(job.key)}",
            )
        if isinstance(rule, Base) and (problem := await asyncio.to_thread(self._jobs.python_problem, rule)):
            raise PermanentPluginError("PythonNotFound", problem)
        self._builds.start(job, id)
        return Pending(f"{job.title} is being built; its log: {self._builds.log_path(job.key)}")

    async def release(self, token: str) -> None:
        if self._store.leased:
            await asyncio.to_thread(self._store.release, token)
        if self._containers is not None:
            await self._containers.remove(token)

    async def held(self) -> list[str]:
        return await asyncio.to_thread(self._held)

    # -- in threads --------------------------------------------------------------------------------------------------

    def _held(self) -> list[str]:
        return sorted({token for info in self._store.list() for token in info.leases})

    def _known(self, rule: Named | Base) -> Environment | None:
        """The ready environment of a rule. A name stands for what the image says, so another digest of the same name
        (the Python of this computer is another one by now) is as good."""
        if isinstance(rule, Base):
            return self._store.by_name(base_name(rule))
        found = self._store.get(rule.digest) if rule.digest else None
        if found is not None and found.engine == self._engine:
            return found
        return self._store.by_name(stored_name(self._engine, rule.name))

    def _take(self, rule: Named | Base, image: str, token: str) -> Place | None:
        found = self._known(rule)
        if found is None:
            return None
        try:
            found = self._store.acquire(found.digest, token)
        except EnvironmentMissing:
            return None  # removed since
        if self._containers is not None:
            what = f"Python {found.python_version}, flyte {found.sdk_version}"
            return self._containers.place(found.container, f"image {found.container}: in a container, {what}")
        return place_of(found, image)

    def _job(self, rule: Named | Base) -> Job | None:
        return self._jobs.base(rule) if isinstance(rule, Base) else self._jobs.again(rule, rule.digest)


def place_of(environment: Environment, image: str) -> Place:
    """What a launch takes from an environment."""
    venv = str(Path(environment.interpreter).parent.parent)
    name = image.partition("@")[0].removeprefix("env:")
    variables = expand(
        environment.variables,
        {"PATH": DEFAULT_PATH, "LD_LIBRARY_PATH": os.environ.get("LD_LIBRARY_PATH", "")},
        venv=venv,
    )
    launch: dict[str, Any] = {}
    if environment.has_tree:
        tree = Path(venv) / "tree"
        files, view = files_and_view(tree, environment.workdir)
        launch = {"files": files, "view": view}
        # For where no view can be had.
        variables["WINGBEAT_IMAGE_ROOT"] = str(tree)
    return Place(
        interpreter=environment.interpreter,
        variables=variables,
        launch=launch,
        reason=f"image {name}: environment {environment.digest[:12]}, Python {environment.python_version}, "
        f"flyte {environment.sdk_version}",
    )


def _outdated(template: Any, rule: Rule) -> str:
    runtime = template.metadata.runtime
    if runtime.type != RuntimeMetadata.FLYTE_SDK or runtime.flavor != "python":
        return ""
    if not sdk_too_old(runtime.version, preinstalled=not isinstance(rule, Base | Named)):
        return ""
    return (
        f"task {template.id.name} was created with flyte {runtime.version}, but Wingbeat needs flyte {MINIMUM_SDK} or "
        f"newer. Upgrade it, then run or deploy the task again: python -m pip install 'flyte>={MINIMUM_SDK}'"
    )


def _sdk_problem(template: Any, ours: str, where: str) -> str:
    """What one minor version of the SDK writes into a task (its arguments, its pickles) another may not read."""
    runtime = template.metadata.runtime
    if runtime.type != RuntimeMetadata.FLYTE_SDK or runtime.flavor != "python" or same_minor(runtime.version, ours):
        return ""
    return (
        f"task {template.id.name} was created with flyte {runtime.version}, but {where.format(ours)}. Install the same "
        f"version where you submit or deploy it, and try again: python -m pip install 'flyte=={ours}'"
    )


def _unknown(template: Any, rule: Named) -> str:
    return (
        f"the image {rule.name} of task {template.id.name} is unknown to this server: it was built by another server, "
        "or before the data folder was reset, and the client has cached it. Clear the client's cache, then run or "
        "deploy again: flyte delete local-cache"
    )
