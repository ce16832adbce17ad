"""The environments as the rest of the server sees them: can a task run, where does it, what has been built.

A task's image leads to the server's own Python or to an environment of the store (see resolve.py). What is not there
and can be built is built on demand, and whoever asked waits.

A task runs on the minor version of the SDK that created it, since another may not read its arguments or pickles. Where
its interpreter has another version, it gets an overlay: its own SDK in front of that interpreter's packages.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from functools import lru_cache, partial
from pathlib import Path
from typing import Any, Protocol

import msgspec
from cachetools import LRUCache
from flyteidl2.core.tasks_pb2 import RuntimeMetadata, TaskTemplate
from packaging.version import InvalidVersion, Version

from wingbeat.images.builder import this_platform
from wingbeat.images.changes import IMAGE_CHANGED, Installation, Installations, Stamps, module_change, package_change
from wingbeat.images.compiler import Compiler
from wingbeat.images.containers import Containers
from wingbeat.images.contents import is_same_but_packages
from wingbeat.images.failures import BadSpec
from wingbeat.images.home import MergedHome, cache_folders, home_folders, relocated, writes_home
from wingbeat.images.integrity import Checks
from wingbeat.images.isolation import BuildIsolation, is_builder
from wingbeat.images.layout import files_and_view
from wingbeat.images.ondemand import Job, OnDemand
from wingbeat.images.recipe import read_spec
from wingbeat.images.resolve import (
    BUILDER,
    MINIMUM_SDK,
    Base,
    Foreign,
    Here,
    Named,
    Overlay,
    Own,
    Refused,
    Rule,
    resolve,
    same_minor,
    sdk_too_old,
)
from wingbeat.images.store import Environment, EnvironmentMissing, EnvironmentStore
from wingbeat.images.variables import expand
from wingbeat.machine.launch.variables import DEFAULT_PATH, user_home
from wingbeat.machine.sandbox.layout import HOME as SANDBOX_HOME
from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.attempt.pods import pod_of
from wingbeat.plugins.process import Pending, Place, Places, ProcessPlugin
from wingbeat.plugins.process.frameworks import jobs as frameworks
from wingbeat.resources import ActionId
from wingbeat.resources.dependencies import Dependencies
from wingbeat.sdk.runtime.working_copy import SHARED_PYTHON_VARIABLE
from wingbeat.sdk.text import advice

"""Between attempts to build an overlay. Tasks do not wait for any but the first."""
_PYTHON_TASK_TYPES = frozenset({*ProcessPlugin.task_types, *frameworks.TASK_TYPES, frameworks.CLUSTERED})
"""Other types, such as container tasks and those of connectors, make their own use of their image."""


class Jobs(Protocol):
    """How what is missing is built."""

    def of_run(self) -> tuple[str, ...]:
        """The command of a `build-image` run."""

    def base(self, base: Base) -> Job: ...

    def overlay(self, overlay: Overlay) -> Job: ...

    def again(self, wanted: Named, digest: str) -> Job | None:
        """From the recipe that was kept of it; None where none was."""

    def python_problem(self, base: Base) -> str:
        """Why no environment with this Python can be made here, and which there are; empty when it can."""


def base_name(base: Base) -> str:
    """The name that the environment of a default image has in the store."""
    return f"flyte:py{base.python}-v{base.sdk}"


def overlay_name(overlay: Overlay) -> str:
    return f"flyte:py{overlay.python}-v{overlay.sdk}-on-{hashlib.sha256(overlay.interpreter.encode()).hexdigest()[:12]}"


def stored_name(engine: str, name: str, project: str = "") -> str:
    """The name of an image in the store: what an engine has made of it is another thing than its environment, and
    one project's image is not another's."""
    name = f"{project}/{name}" if project else name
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
        isolation: BuildIsolation | None = None,
        compiler: Compiler | None = None,
        home: str = "",
        prebuilt: Places | None = None,
        shows: Callable[[str, str], bool] = lambda project, path: True,
        of_workers: Environments | None = None,
    ) -> None:
        """`private` are the variables that builds get and no launch writes down. With `containers` tasks run in those
        of their images. `home` replaces the user's as HOME of launches. `prebuilt` runs `Foreign` images. `shows`
        is for `is_visible`. `of_workers` is where reusable workers run, if that differs."""
        self._shows = shows
        self._of_workers = of_workers
        self._installations = Installations()
        self._unchanged: LRUCache[tuple[str, str, str, Dependencies], Stamps] = LRUCache(1024)
        self._prebuilt = prebuilt
        self._user_home = home or user_home()
        self._containers = containers
        self._compiler = compiler
        self._engine = containers.engine if containers else ""
        self._store = store
        self._here = here
        self._builds = builds
        self._jobs = jobs
        self._private = private
        self._isolation = isolation
        self._per_project = isolation is not None and isolation.per_project
        self._checks = Checks(store, self._recompile)

    # -- for the control plane ---------------------------------------------------------------------------------------

    async def problem(self, template: Any, project: str = "") -> str:
        """Why no task with this template can run here, with what to do; empty when it can."""
        if not template.HasField("container") and not template.HasField("k8s_pod"):
            return ""
        rule = self._rule(pod_of(template).container.image, project)
        if problem := _outdated(template, rule, self._here):
            return problem
        if isinstance(rule, Refused):
            return self.task_refusal(template) if rule.prebuilt else rule.message
        if isinstance(rule, Foreign | Own) or self._needs_only_sdk(rule):
            return ""
        if isinstance(rule, Base):
            return await asyncio.to_thread(self._jobs.python_problem, rule)
        if (found := await asyncio.to_thread(self._known, rule)) is not None:
            await asyncio.to_thread(self._compile, found)
            return ""
        if await asyncio.to_thread(self._jobs.again, rule, rule.digest) is not None:
            return ""
        return await asyncio.to_thread(self._not_found, template, rule)

    def refusal(self, image: str, *, reusable: bool = False) -> str:
        """Why a Python task or an app cannot have this prebuilt image here. Empty for every other image."""
        here = self._here
        if reusable:  # Its workers do not run in Podman or Docker.
            here = msgspec.structs.replace(here, containers=False)
        rule = resolve(image, here)
        return rule.message if isinstance(rule, Refused) and rule.prebuilt else ""

    def task_refusal(self, template: TaskTemplate) -> str:
        """The `refusal` of a task's image, if the task would run in it."""
        if template.type not in _PYTHON_TASK_TYPES:
            return ""
        refusal = self.refusal(pod_of(template).container.image, reusable=template.type == "actor")
        return f"task {template.id.name}: {refusal}" if refusal else ""

    async def built(self, name: str, project: str = "") -> Environment | None:
        """The environment of that name, if it is ready."""
        if self._per_project and not project:
            return None
        return await asyncio.to_thread(self._known, Named(name, project=project if self._per_project else ""))

    async def change(self, project: str, old: str, new: str, used: Dependencies | None) -> str:
        """Why a Python task that ran in the image `old` and left the record `used` would find something else in the
        image `new` now; empty if it would not."""
        if used is None:
            if old != new:
                return IMAGE_CHANGED
            is_own = self._is_own(self._rule(new, project))
            return "the earlier run did not record its packages" if is_own else ""
        if used.in_worker and self._of_workers is not None:
            return await self._of_workers.change(project, old, new, used)
        key = project, old, new, used
        if (stamps := self._unchanged.get(key)) is not None and stamps.are_current():
            return ""
        stamps = Stamps()
        try:
            reason = await asyncio.to_thread(self._change, *key, stamps)
        except (OSError, ValueError, subprocess.SubprocessError) as error:
            return f"the packages of the image cannot be listed: {error}"
        if not reason:
            self._unchanged[key] = stamps
        return reason

    def is_visible(self, project: str, path: str) -> bool:
        """Whether the tasks of the project see the server's own file at that path, so that it may be inspected."""
        return path.startswith("/") and "\0" not in path and self._shows(project, path)

    def _is_own(self, rule: Rule) -> bool:
        return isinstance(rule, Own) or self._needs_only_sdk(rule)

    def _rule(self, image: str, project: str) -> Rule:
        rule = resolve(image, self._here)
        if self._per_project and isinstance(rule, Named):
            return msgspec.structs.replace(rule, project=project)
        return rule

    # -- for the process plugin --------------------------------------------------------------------------------------

    async def find(self, id: ActionId, template: Any, token: str) -> Place | Pending:
        image = pod_of(template).container.image
        rule = self._rule(image, id.project)
        if problem := _outdated(template, rule, self._here):
            raise PermanentPluginError("SdkTooOld", problem)
        here = self._here
        if image == BUILDER and is_builder(template, self._jobs.of_run()):
            within = self._isolation.launch if self._isolation else None
            launch = {"private_tmp": False}
            return Place(interpreter=here.interpreter, private=self._private, launch=launch, within=within)
        if isinstance(rule, Own):
            own = Place(interpreter=here.interpreter, variables={SHARED_PYTHON_VARIABLE: "1"}, reason=rule.reason)
            return await self._with_sdk(own, here.python, here.sdk, _sdk_of(template), id, token)
        if isinstance(rule, Base) and self._needs_only_sdk(rule):
            own = Place(
                interpreter=here.interpreter,
                variables={SHARED_PYTHON_VARIABLE: "1"},
                reason=f"image {image}: it runs in the server's own Python {here.python} ({here.interpreter})",
            )
            return await self._with_sdk(own, here.python, here.sdk, rule.sdk, id, token)
        if isinstance(rule, Refused):
            raise PermanentPluginError("ImageRefused", rule.message)
        if isinstance(rule, Foreign):
            assert self._prebuilt is not None
            return await self._prebuilt.find(id, template, token)
        if found := await self._take_intact(rule, id, token):
            if self._containers is not None:
                what = f"Python {found.python_version}, flyte {found.sdk_version}"
                return self._containers.place(found.container, f"image {found.container}: in a container, {what}")
            place = await asyncio.to_thread(self._place, found, image, token)
            sdk = rule.sdk if isinstance(rule, Base) else _sdk_of(template)
            return await self._with_sdk(place, found.python_version, found.sdk_version, sdk, id, token)
        job = await asyncio.to_thread(self._job, rule)
        if job is None:
            assert isinstance(rule, Named)
            raise PermanentPluginError("ImageNotFound", await asyncio.to_thread(self._not_found, template, rule))
        self._builds.check(job, id)
        if isinstance(rule, Base) and (problem := await asyncio.to_thread(self._jobs.python_problem, rule)):
            raise PermanentPluginError("PythonNotFound", problem)
        return self._builds.pending(job, id)

    async def _take_intact(self, rule: Named | Base | Overlay, id: ActionId, token: str) -> Environment | None:
        found = await asyncio.to_thread(self._take, rule, token)
        if found is None:
            return None
        if not await self._checks.is_intact(found, id.run_id):
            await asyncio.to_thread(self._store.release, token, found.digest)
            return None
        if self._compiler is not None:
            self._compiler.request(found)
        return found

    def _needs_only_sdk(self, rule: Rule) -> bool:
        """Whether it is a default image that would run in the server's own Python, but for its SDK."""
        return isinstance(rule, Base) and rule.python == self._here.python

    async def _with_sdk(
        self, place: Place, python: str, has: str, wanted: str, id: ActionId, token: str
    ) -> Place | Pending:
        """`place`, whose SDK is `has`, with the SDK `wanted`. Raises PermanentPluginError if its build failed."""
        if same_minor(wanted, has):
            return place
        overlay = Overlay(place.interpreter, python, wanted)
        if found := await self._take_intact(overlay, id, token):
            return msgspec.structs.replace(
                place,
                interpreter=found.interpreter,
                launch={**place.launch, "command_folders": (str(Path(place.interpreter).parent),)},
                reason=f"{place.reason}, with its own flyte {wanted} from environment {found.digest[:12]}",
            )
        job = await asyncio.to_thread(self._jobs.overlay, overlay)
        self._builds.check(job, id, advice=f"Retry once it can be installed, or run or deploy again with flyte {has}.")
        return self._builds.pending(job, id)

    async def release(self, token: str) -> None:
        if self._store.leased:
            await asyncio.to_thread(self._release, token)
        if self._containers is not None:
            await self._containers.remove(token)

    async def held(self) -> list[str]:
        return await asyncio.to_thread(self._store.holders)

    # -- in threads --------------------------------------------------------------------------------------------------

    def _change(self, project: str, old: str, new: str, used: Dependencies, stamps: Stamps) -> str:
        before, after = self._rule(old, project), self._rule(new, project)
        if self._containers is not None or isinstance(after, Foreign | Refused):
            return "" if old == new else IMAGE_CHANGED
        if old != new and not self._is_same_but_packages(before, after):
            return IMAGE_CHANGED
        built = None if isinstance(after, Own) or self._is_own(after) else self._known(after)
        now = self._installation(after, built, stamps)
        if now is None:  # It will be built with the packages of its lock file, if it has been built before.
            stamps.expire()
            if old != new:
                return IMAGE_CHANGED
        elif reason := package_change(used, now, stamps):
            return reason
        outside = [each for each in used.modules if not self._is_in_image(each[0], before)]
        return module_change(outside, partial(self.is_visible, project), stamps)

    def _is_same_but_packages(self, before: Rule, after: Rule) -> bool:
        if isinstance(before, Named) and isinstance(after, Named):
            found = self._known(after)
            if not before.digest or found is None:
                return False
            return is_same_but_packages(self._store, before.digest, found.digest, after.project, this_platform())
        return isinstance(before, Own | Base) and isinstance(after, Own | Base)

    def _installation(self, rule: Own | Named | Base, built: Environment | None, stamps: Stamps) -> Installation | None:
        """None if its environment does not exist now."""
        if not self._is_own(rule):
            return self._installations.of_environment(built) if built else None
        own = self._installations.of_interpreter(self._here.interpreter)
        if isinstance(rule, Base):
            if overlay := self._known(Overlay(self._here.interpreter, rule.python, rule.sdk)):
                return own.behind(self._installations.of_environment(overlay))
            stamps.expire()  # It may be built at any time.
        return own

    def _is_in_image(self, path: str, rule: Rule) -> bool:
        """Whether the recipe of the image has put that file there."""
        if not (isinstance(rule, Named) and rule.digest):
            return False
        folder = self._store.directory(rule.digest)
        path = os.path.normpath(path)
        if path.startswith(f"{folder.parent}/"):
            return True
        built = self._store.get(rule.digest)
        if built is not None and built.conda_prefix and path.startswith(f"{built.conda_prefix}/"):
            return True
        copy = Path(os.path.realpath(f"{folder}/tree/{path}"))
        return copy.is_relative_to(folder.resolve()) and copy.is_file()

    def _place(self, environment: Environment, image: str, token: str) -> Place:
        if self._isolation is not None:
            return place_of(environment, image, SANDBOX_HOME, has_image_home=True)
        if not self._merges_home(environment):
            return place_of(environment, image, self._user_home)
        with self._store.lock_home(environment.digest, token):
            self._merged_home(environment.digest).update(idle=False)
        home = str(self._store.home(environment.digest))
        place = place_of(environment, image, home, has_image_home=True)
        return msgspec.structs.replace(place, variables={"HOME": home, **place.variables})

    def _merges_home(self, environment: Environment) -> bool:
        if not home_folders(self._store.directory(environment.digest) / "tree"):
            return False
        recipe = self._store.recipe(environment.digest)
        return recipe is None or _writes_home(recipe.spec.read_bytes())

    def _merged_home(self, digest: str) -> MergedHome:
        store, real = self._store, Path(self._user_home) if self._user_home else None
        return MergedHome(store.home(digest), store.directory(digest) / "tree", real, private=store.root.parent)

    def _release(self, token: str) -> None:
        with ExitStack() as locks:
            for digest in self._store.held_by(token):
                if self._store.home(digest).is_dir() and locks.enter_context(self._store.lock_home(digest, token)):
                    self._merged_home(digest).update(idle=True)
            self._store.release(token)

    def _known(self, rule: Named | Base | Overlay) -> Environment | None:
        """The ready environment of a rule. A name stands for what the image says, so another digest of the same name
        (the Python of this computer is another one by now) is as good."""
        if isinstance(rule, Base):
            return self._store.by_name(base_name(rule))
        if isinstance(rule, Overlay):
            return self._store.by_name(overlay_name(rule))
        found = self._store.get(rule.digest) if rule.digest else None
        if found is not None and found.engine == self._engine and _may_use(rule, found):
            return found
        found = self._store.by_name(stored_name(self._engine, rule.name, rule.project))
        return found if found is not None and _may_use(rule, found) else None

    def _take(self, rule: Named | Base | Overlay, token: str) -> Environment | None:
        found = self._known(rule)
        try:
            found = self._store.acquire(found.digest, token) if found else None
        except EnvironmentMissing:
            return None  # removed since
        if found is not None and not found.engine and not os.access(found.interpreter, os.X_OK):
            self._store.invalidate(found, f"Python {os.path.realpath(found.interpreter)} is missing")
            self._store.release(token, found.digest)
            return None
        if found is not None and not found.engine and self._isolation is None:
            self._store.protect(found.digest)  # If an earlier release built it.
        return found

    def _compile(self, environment: Environment) -> None:
        """Not before it is protected, which replaces its files."""
        if self._compiler is not None and (self._isolation or self._store.is_protected(environment.digest)):
            self._compiler.request(environment)

    def _recompile(self, environment: Environment) -> None:
        if self._compiler is not None:
            self._compiler.forget(environment)

    def _job(self, rule: Named | Base) -> Job | None:
        job = self._jobs.base(rule) if isinstance(rule, Base) else self._jobs.again(rule, rule.digest)
        if job is not None and (damage := self._damage(rule)):
            return msgspec.structs.replace(job, title=f"{job.title}, whose {damage},")
        return job

    def _damage(self, rule: Named | Base) -> str:
        if isinstance(rule, Base):
            digest = self._store.digest_of(base_name(rule))
        else:
            digest = self._store.digest_of(stored_name(self._engine, rule.name, rule.project))
            digest = digest or ("" if rule.project else rule.digest)
        return digest and self._store.damage(digest)

    def _not_found(self, template: Any, rule: Named) -> str:
        if not (damage := self._damage(rule)):
            return _unknown(template, rule)
        return (
            f"the image {rule.name} of task {template.id.name} is damaged: its {damage}, and its recipe is missing "
            f"from {self._store.root / 'recipes' / rule.digest}. Before you run or deploy again, "
            f"{advice.CLEAR_CACHE()}"
        )


def _may_use(rule: Named, environment: Environment) -> bool:
    return not rule.project or environment.project in ("", rule.project)


@lru_cache(maxsize=64)
def _writes_home(spec: bytes) -> bool:
    try:
        return writes_home(read_spec(spec, sdk="", platform=this_platform()).layers)
    except BadSpec:  # An earlier release accepted it.
        return True


def place_of(environment: Environment, image: str, home: str = "", *, has_image_home: bool = False) -> Place:
    """What a launch takes from an environment. `home` is its HOME; with `has_image_home`, that has what the image
    stores below `~`."""
    venv = str(Path(environment.interpreter).parent.parent)
    name = image.partition("@")[0].removeprefix("env:")
    tree = Path(venv) / "tree"
    homes = home_folders(tree) if has_image_home else []
    variables = expand(
        environment.variables,
        {"PATH": DEFAULT_PATH, "LD_LIBRARY_PATH": os.environ.get("LD_LIBRARY_PATH", ""), "HOME": home},
        venv=venv,
        relocate=partial(relocated, folders=homes, home=home),
    )
    launch: dict[str, Any] = {}
    if environment.has_tree:
        files, view = files_and_view(tree, environment.workdir)
        if environment.conda_prefix:
            view += ((venv, environment.conda_prefix),)
        launch = {"files": files, "view": view, "caches": cache_folders(homes, home)}
        # For where no view can be had.
        variables["WINGBEAT_IMAGE_ROOT"] = str(tree)
    return Place(
        interpreter=environment.interpreter,
        variables=variables,
        launch=launch,
        home=home if homes else "",
        reason=f"image {name}: environment {environment.digest[:12]}, Python {environment.python_version}, "
        f"flyte {environment.sdk_version}",
    )


def _sdk_of(template: TaskTemplate) -> str:
    """The version of the SDK that created a task; empty if it is unknown."""
    runtime = template.metadata.runtime
    python = runtime.type == RuntimeMetadata.FLYTE_SDK and runtime.flavor == "python"
    return _normalized(runtime.version) if python else ""


@lru_cache(maxsize=64)
def _normalized(version: str) -> str:
    try:
        return str(Version(version))
    except InvalidVersion:
        return ""


def _outdated(template: TaskTemplate, rule: Rule, here: Here) -> str:
    version = _sdk_of(template)
    installs = isinstance(rule, Base | Named) or (isinstance(rule, Own) and not same_minor(version, here.sdk))
    if not version or not sdk_too_old(version, preinstalled=not installs):
        return ""
    return (
        f"task {template.id.name} was created with flyte {version}, but Wingbeat needs flyte {MINIMUM_SDK} or "
        f"newer. Upgrade it, then run or deploy the task again: python -m pip install 'flyte>={MINIMUM_SDK}'"
    )


def _unknown(template: Any, rule: Named) -> str:
    if rule.project:
        return (
            f"the image {rule.name} of task {template.id.name} was not built in project {rule.project}, and projects "
            "do not share images on this server. Run or deploy it from its source in that project, but first "
            f"{advice.CLEAR_CACHE()}"
        )
    return (
        f"the image {rule.name} of task {template.id.name} is unknown to this server: it was built by another server, "
        "or before the data folder was reset, and the client has cached it. Before you run or deploy again, "
        f"{advice.CLEAR_CACHE()}"
    )
