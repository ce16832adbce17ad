"""From a recipe to a ready environment: each layer that installs something is an environment of its own, which every
image with the same beginning shares. A build starts from the longest beginning that is there.
"""

from __future__ import annotations

import datetime as dt
import errno
import platform
import tempfile
import time
from collections.abc import Mapping, Sequence, Set
from itertools import count
from pathlib import Path

import msgspec

from wingbeat.images import bytecode, protection, sandbox, trees
from wingbeat.images.context import Context
from wingbeat.images.failures import BuildFailed, DiskFull
from wingbeat.images.file_store import FileStore
from wingbeat.images.isolation import StepIsolation
from wingbeat.images.limits import DEFAULTS, Limits, size_text
from wingbeat.images.pythons import Python, choose, installation
from wingbeat.images.recipe import AnyLayer, Commands, Recipe, base_digest, digest_of, layer_digest
from wingbeat.images.running import Log
from wingbeat.images.site import Site, sdk_version, size_problem
from wingbeat.images.steps import Steps
from wingbeat.images.store import READY, SETTLED, Environment, EnvironmentStore, Stage
from wingbeat.images.tools import Tools
from wingbeat.sdk.removal import remove_tree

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
            return self._ready(nodes, len(nodes) - 1, recipe, python, context, steps)
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT):
                raise DiskFull from error
            raise
        finally:
            remove_tree(scratch)

    def _ready(
        self, nodes: list[Node], index: int, recipe: Recipe, python: Python, context: Context | None, steps: Steps
    ) -> Environment:
        node = nodes[index]
        found = self._store.get(node.digest)
        if found is not None:
            self._log.say(f"environment {node.digest[:12]} already exists")
            self._store.touch(node.digest)
            return found

        def waiting() -> None:
            self._log.say(f"environment {node.digest[:12]} is being built by another build; waiting for it")

        with self._store.build(node.digest, waiting) as stage:
            if stage is None:
                ready = self._store.get(node.digest)
                assert ready is not None
                return ready
            if index:
                self._ready(nodes, index - 1, recipe, python, context, steps)
            begin = time.monotonic()
            site, parent, inherited = self._begin(nodes, index, recipe, python, context, steps, stage)
            project = self._project if parent else ""
            files = self._store.files(project)
            if node.runs_commands:
                bytecode.link_stored(site.directory, files)
            for layer in node.layers:
                try:
                    steps.apply(site, layer, context)
                except BuildFailed as error:
                    if layer.title() not in error.message:
                        error.message = f"{layer.title()}: {error.message}"
                    raise
            size = self._store_files(site, node, files, inherited)
            # Intermediate environments get theirs if they are ever used.
            if node is nodes[-1] and (missing := bytecode.link_stored(site.directory, files)):
                self._log.say(f"{len(missing):,} modules will be compiled in the background")
            environment = self._commit(stage, site, node, parent, size)
            self._log.say(f"environment {node.digest[:12]} is ready ({time.monotonic() - begin:.1f} s)")
            return environment

    def _begin(
        self,
        nodes: list[Node],
        index: int,
        recipe: Recipe,
        python: Python,
        context: Context | None,
        steps: Steps,
        stage: Stage,
    ) -> tuple[Site, str, Set[trees.Identity]]:
        """The environment before a node's layers, its parent, and the files that it has from that."""
        heading = f"step {index + 1} of {len(nodes)}: environment {nodes[index].digest[:12]}"
        if index == 0:
            self._log.say(heading)
            site = Site(directory=stage.directory, sdk=recipe.sdk, python_version=python.version)
            steps.make_base(site, python.path)
            return site, "", set()
        before = nodes[index - 1].digest
        while True:
            with self._store.hold(before) as parent:
                if parent is not None:
                    self._log.say(f"{heading}, from {before[:12]}")
                    if not self._isolation:
                        self._store.protect(before)  # If an earlier release built it.
                    inherited = trees.clone(self._store.directory(before), stage.directory, _is_not_inherited)
                    break
            self._ready(nodes, index - 1, recipe, python, context, steps)  # It was pruned meanwhile.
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
        return site, before, inherited

    def _store_files(self, site: Site, node: Node, files: FileStore, inherited: Set[trees.Identity]) -> int:
        """Returns the bytes that the environment adds to the disk."""
        cache = self._isolation.cache(base=not node.layers) if self._isolation else None
        by_uv = not node.layers or (node.installs and not node.runs_commands)
        found = protection.scan(site.directory, inherited, read_only=not self._isolation, follow=by_uv, within=cache)
        if why := size_problem(found.size, self._limits):
            raise BuildFailed(why, "EnvironmentTooLarge")
        if not found.new:
            return found.folder_size
        total = sum(file.info.st_blocks * 512 for file in found.new)
        self._log.say(f"storing {len(found.new):,} files, {size_text(total)}")
        stored = count(1)

        def done() -> None:
            number = next(stored)
            self._log.progress(lambda: f"stored {number:,} of {len(found.new):,} files")

        def waiting() -> None:
            self._log.say("  waiting for another build to store its files")

        added = files.add(site.directory, found.new, within=cache, waiting=waiting, done=done)
        self._log.say(f"  {size_text(added)} of them were new")
        return added + found.folder_size

    def _commit(self, stage: Stage, site: Site, node: Node, parent: str, size: int) -> Environment:
        tree = site.tree
        if tree.is_dir() and not any(tree.iterdir()):
            tree.rmdir()
        environment = Environment(
            digest=node.digest,
            parent=parent,
            interpreter=str(site.python),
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
        )
        stage.commit(environment, read_only=not self._isolation)
        return environment


def clone_tree(source: Path, target: Path, *, copy: bool) -> None:
    """The same files in the (empty) folder `target`: hard links to them, or copies."""
    trees.clone(source, target, _is_not_inherited)
    if copy:
        trees.copy_shared_files(target)


def _is_not_inherited(folder: str, name: str) -> bool:
    return bytecode.is_bytecode(folder, name) if folder else name in (READY, SETTLED)
