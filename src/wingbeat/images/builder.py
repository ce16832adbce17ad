"""From a recipe to a ready environment: each layer that installs something is an environment of its own, which every
image with the same beginning shares. A build starts from the longest beginning that is there.
"""

from __future__ import annotations

import datetime as dt
import errno
import platform
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from wingbeat.images import bytecode, intake, integrity, manifest, sandbox, trees
from wingbeat.images.context import Context
from wingbeat.images.failures import BuildFailed, DiskFull
from wingbeat.images.isolation import StepIsolation
from wingbeat.images.limits import DEFAULTS, Limits
from wingbeat.images.pythons import Python, choose, installation
from wingbeat.images.recipe import AnyLayer, Commands, Recipe, base_digest, digest_of, layer_digest
from wingbeat.images.running import Log
from wingbeat.images.site import Site, sdk_version
from wingbeat.images.steps import Steps
from wingbeat.images.store import OWN_FILES, Environment, EnvironmentStore, Stage
from wingbeat.images.tools import Tools
from wingbeat.images.wheels import Mismatch
from wingbeat.sdk.removal import remove_tree
from wingbeat.sdk.walker import printable

_MACHINES = {"x86_64": "amd64", "aarch64": "arm64"}


def this_platform() -> str:
    """As images name it: `linux/amd64`."""
    machine = platform.machine()
    return f"{platform.system().lower()}/{_MACHINES.get(machine, machine)}"


class Node(msgspec.Struct, frozen=True, kw_only=True):
    """An environment on the way, and the layers that lead to it from the one before."""

    digest: str
    layers: tuple[AnyLayer, ...] = ()

    @property
    def installs(self) -> bool:
        """Otherwise its layers only add files and settings, and execute nothing."""
        return any(layer.installs for layer in self.layers)

    @property
    def runs_commands(self) -> bool:
        return any(isinstance(layer, Commands) and layer.installs for layer in self.layers)


def nodes_of(recipe: Recipe, context: Context | None, python: Python, project: str = "") -> list[Node]:
    """From the base to the image itself. All but the base belong to `project`, if one is given. Raises BadSpec for a
    path that is not in the context."""

    def file_digest(path: str) -> str:
        if context is None:
            raise BuildFailed(f"{path!r} is not in the image's build context")
        return context.digest(path)

    # The same version at another place is another environment: it is made of links to it.
    digest = base_digest(
        interpreter=python.path, python_version=python.version, platform=this_platform(), sdk=recipe.sdk
    )
    nodes = [Node(digest=digest)]
    if project:
        digest = digest_of([digest, "project", project])
    pending: list[AnyLayer] = []
    for layer in recipe.layers:
        digest = layer_digest(digest, layer, file_digest)
        pending.append(layer)
        if layer.installs:
            nodes.append(Node(digest=digest, layers=tuple(pending)))
            pending = []
    if pending:
        nodes.append(Node(digest=digest, layers=tuple(pending)))
    return nodes


class _Plan(msgspec.Struct, frozen=True):
    """What all nodes of one build share."""

    nodes: list[Node]
    recipe: Recipe
    python: Python
    context: Context | None
    tools: Tools
    steps: Steps


class _Attempt(msgspec.Struct, frozen=True):
    """What earlier attempts at a node have shown. A field is set at most once, so the attempts end."""

    damaged: Sequence[Mismatch] = ()
    """Files in uv's cache."""


class Builder:
    """Builds into a store. One for each build."""

    def __init__(
        self,
        store: EnvironmentStore,
        log: Log,
        *,
        environ: Mapping[str, str],
        secrets: Mapping[str, str],
        hidden: Sequence[Path] = (),
        limits: Limits = DEFAULTS,
        build_run: str = "",
        isolation: StepIsolation | None = None,
        pass_env: Sequence[str] = (),
        provided: Sequence[str] = (),
    ) -> None:
        """`pass_env` names more of `environ` for image commands. `provided` matches the Debian packages that count as
        installed."""
        self._pass_env = pass_env
        self._provided = provided
        self._isolation = isolation
        self._project = isolation.project if isolation else ""
        self._store = store
        self._log = log
        self._environ = environ
        self._secrets = secrets
        self._hidden = hidden
        self._limits = limits
        self._build_run = build_run
        self._deadline = time.monotonic() + limits.build_seconds

    def build(
        self, recipe: Recipe, context: Context | None, *, force: bool = False, python: Python | None = None
    ) -> Environment:
        """The ready environment of a recipe. With `force` the image itself is built anew, unless something uses it.
        `python` replaces the search for the recipe's version. Raises BuildFailed."""
        if self._isolation and (problem := sandbox.works()):
            raise BuildFailed(
                f"under --isolation sandbox, image builds need bubblewrap, which is not available: {problem}",
                "SandboxUnavailable",
            )
        python = python or choose(recipe.python, environ=self._environ, say=self._log.say)
        self._log.say(f"Python {python.version} ({python.path}), flyte {recipe.sdk}")
        nodes = nodes_of(recipe, context, python, self._project)
        if force and not self._store.remove(nodes[-1].digest):
            self._log.say("the environment is in use and will not be rebuilt")
        scratch = Path(tempfile.mkdtemp(prefix="wingbeat-build-"))
        isolation = self._isolation and msgspec.structs.replace(
            self._isolation,
            pythons=installation(python.path),
            sources=(scratch, *([context.folder] if context else [])),
        )
        tools = Tools(
            log=self._log,
            limits=self._limits,
            deadline=self._deadline,
            environ=self._environ,
            secrets=self._secrets,
            isolation=isolation,
        )
        steps = Steps(tools, scratch, self._hidden, pass_env=self._pass_env, provided=self._provided)
        try:
            return self._ready(_Plan(nodes, recipe, python, context, tools, steps), len(nodes) - 1)
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT):
                raise DiskFull from error
            raise
        finally:
            remove_tree(scratch)

    def _ready(self, plan: _Plan, index: int) -> Environment:
        node = plan.nodes[index]
        found = self._store.get(node.digest)
        if found is not None:
            self._log.say(f"environment {node.digest[:12]} already exists")
            self._store.touch(node.digest)
            return found

        def waiting() -> None:
            self._log.say(f"environment {node.digest[:12]} is being built by another build; waiting for it")

        outcome: Environment | _Attempt = _Attempt()
        while isinstance(outcome, _Attempt):
            with self._store.build(node.digest, waiting) as stage:
                if stage is None:
                    outcome = self._store.get(node.digest) or outcome
                    continue
                if index:
                    self._ready(plan, index - 1)
                outcome = self._attempt(plan, index, stage, outcome)
        return outcome

    def _attempt(self, plan: _Plan, index: int, stage: Stage, attempt: _Attempt) -> Environment | _Attempt:
        """The committed environment, or how to try again."""
        node, begin = plan.nodes[index], time.monotonic()
        site, parent = self._begin(plan, index, stage)
        files = self._store.files(self._project if parent else "")
        if node.runs_commands:
            bytecode.link_stored(site.directory, files)
        plan.tools.uncached = sorted({each.wheel.name for each in attempt.damaged})
        try:
            self._apply(plan, node, site)
        except BuildFailed as error:
            if attempt.damaged:
                error.message = f"{_in_cache(attempt.damaged)}, and it could not be fetched again: {error.message}"
            raise
        taken = intake.take_in(
            site.directory,
            parent,
            files,
            by_uv=not node.layers or (node.installs and not node.runs_commands),
            cache=self._isolation.cache(base=not node.layers) if self._isolation else None,
            limits=self._limits,
            log=self._log,
        )
        if taken.mismatches and not attempt.damaged:
            self._log.say(f"{_in_cache(taken.mismatches)}; installing it again without the cache")
            return msgspec.structs.replace(attempt, damaged=taken.mismatches)
        if changed := [each for each in taken.mismatches if each.wheel.name not in plan.tools.uncached]:
            raise BuildFailed(f"{_in_cache(changed)}; run again: flyte run ...")
        intake.accept(files, taken.mismatches)
        manifest.write(site.directory, taken.manifest)
        # Intermediate environments get theirs if they are ever used.
        if node is plan.nodes[-1] and (missing := bytecode.link_stored(site.directory, files)):
            self._log.say(f"{len(missing):,} modules will be compiled in the background")
        environment = self._commit(stage, site, node, plan.nodes[index - 1].digest if index else "", taken.size)
        self._log.say(f"environment {node.digest[:12]} is ready ({time.monotonic() - begin:.1f} s)")
        return environment

    def _apply(self, plan: _Plan, node: Node, site: Site) -> None:
        if not node.layers:
            plan.steps.make_base(site, plan.python.path)
        for layer in node.layers:
            try:
                plan.steps.apply(site, layer, plan.context)
            except BuildFailed as error:
                if layer.title() not in error.message:
                    error.message = f"{layer.title()}: {error.message}"
                raise

    def _begin(self, plan: _Plan, index: int, stage: Stage) -> tuple[Site, intake.Parent | None]:
        """The environment before a node's layers, and what it has from its parent."""
        nodes, recipe = plan.nodes, plan.recipe
        heading = f"step {index + 1} of {len(nodes)}: environment {nodes[index].digest[:12]}"
        if index == 0:
            self._log.say(heading)
            return Site(directory=stage.directory, sdk=recipe.sdk, python_version=plan.python.version), None
        before = nodes[index - 1].digest
        while True:
            with self._store.hold(before) as parent:
                if parent is not None and (inherited := self._clone(parent, stage.directory)):
                    self._log.say(f"{heading}, from {before[:12]}")
                    break
            self._ready(plan, index - 1)  # It is damaged, or was pruned meanwhile.
        site = Site(
            directory=stage.directory,
            sdk=parent.sdk_version or recipe.sdk,
            python_version=parent.python_version,
            conda_prefix=parent.conda_prefix,
            variables=dict(parent.variables),
            workdir=parent.workdir,
            titles=parent.layers,
            work=stage.work,
        )
        return site, inherited

    def _clone(self, parent: Environment, target: Path) -> intake.Parent | None:
        """None if it is damaged."""
        if not self._isolation:
            self._store.protect(parent.digest)  # If an earlier release built it.
        found, source = integrity.inspect(self._store, parent), self._store.directory(parent.digest)
        if damage := found.comparison.damage:
            self._log.say(f"environment {parent.digest[:12]} is built again, because its {damage}")
            return None
        cloned = trees.clone(source, target, _is_not_inherited, only=found.manifest.has)
        return intake.Parent(source, found.manifest, cloned)

    def _commit(self, stage: Stage, site: Site, node: Node, parent: str, size: int) -> Environment:
        tree = site.tree
        if tree.is_dir() and not any(tree.iterdir()):
            tree.rmdir()
        environment = Environment(
            digest=node.digest,
            parent=parent,
            interpreter=str(self._store.directory(node.digest) / site.python.relative_to(site.directory)),
            python_version=site.python_version,
            sdk_version=sdk_version(site.directory) or site.sdk,
            variables=site.variables,
            workdir=site.workdir,
            conda_prefix=site.conda_prefix,
            has_tree=tree.is_dir(),
            layers=site.titles,
            size=size,
            created_at=dt.datetime.now(dt.UTC),
            build_run=self._build_run,
            project=self._project if parent else "",
            sandboxed=self._isolation is not None,
            has_manifest=True,
        )
        stage.commit(environment, read_only=not self._isolation)
        return environment


def _in_cache(mismatches: Sequence[Mismatch]) -> str:
    first, name = mismatches[0], printable(mismatches[0].place.rpartition("/site-packages/")[2])
    return f"the package {first.wheel.name} {first.wheel.version} is damaged in uv's cache ({name} {first.problem})"


def clone_tree(source: Path, target: Path, *, copy: bool) -> None:
    """The same files in the (empty) folder `target`: hard links to them, or copies."""
    trees.clone(source, target, _is_not_inherited)
    if copy:
        trees.copy_shared_files(target)


def _is_not_inherited(folder: str, name: str) -> bool:
    return bytecode.is_bytecode(folder, name) if folder else name in OWN_FILES
