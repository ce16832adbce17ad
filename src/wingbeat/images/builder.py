"""From a recipe to a ready environment: each layer that installs something is an environment of its own, which every
image with the same beginning shares. A build starts from the longest beginning that is there.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import errno
import filecmp
import os
import platform
import shutil
import stat
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from wingbeat.images import sandbox
from wingbeat.images.context import Context
from wingbeat.images.failures import BuildFailed, DiskFull
from wingbeat.images.isolation import StepIsolation
from wingbeat.images.limits import DEFAULTS, Limits
from wingbeat.images.protection import make_folders_writable, remove_tree
from wingbeat.images.pythons import Python, choose, links
from wingbeat.images.recipe import AnyLayer, Commands, Recipe, base_digest, digest_of, layer_digest
from wingbeat.images.running import Log
from wingbeat.images.site import Site, disk_size, too_large
from wingbeat.images.steps import Steps
from wingbeat.images.store import READY, SETTLED, Environment, EnvironmentStore, Stage
from wingbeat.images.tools import Tools
from wingbeat.machine.launch.copying import copy_file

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
    ) -> None:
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
            pythons=tuple(link.parent.parent for link in links(Path(python.path))),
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
        steps = Steps(tools, scratch, self._hidden)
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
            begin = time.monotonic()
            if index == 0:
                site = Site(directory=stage.directory, sdk=recipe.sdk)
                steps.make_base(site, python.path)
                parent = ""
            else:
                site, parent = self._clone(nodes, index, recipe, python, context, steps, stage)
            for layer in node.layers:
                try:
                    steps.apply(site, layer, context)
                except BuildFailed as error:
                    if layer.title() not in error.message:
                        error.message = f"{layer.title()}: {error.message}"
                    raise
            if node.installs or not parent:
                steps.finish(site)
            if self._isolation and node.installs:
                share_files(stage.directory, self._store.directory(parent))
            environment = self._commit(stage, site, node, parent, python)
            if not self._isolation:
                self._store.protect(node.digest)
            self._log.say(f"environment {node.digest[:12]} is ready ({time.monotonic() - begin:.1f} s)")
            return environment

    def _clone(
        self,
        nodes: list[Node],
        index: int,
        recipe: Recipe,
        python: Python,
        context: Context | None,
        steps: Steps,
        stage: Stage,
    ) -> tuple[Site, str]:
        before = nodes[index - 1].digest
        # Commands may write into files in place, which would write into those of the environment before as well.
        copies = any(isinstance(layer, Commands) and not layer.of_sdk for layer in nodes[index].layers)
        # So may build backends, and the .pth files of installed packages.
        copies |= self._isolation is not None and nodes[index].installs
        while True:
            parent = self._ready(nodes, index - 1, recipe, python, context, steps)
            with self._store.hold(before) as held:
                if held is None:
                    continue  # removed since
                if not self._isolation:
                    self._store.protect(before)  # If an earlier release built it.
                clone_tree(self._store.directory(before), stage.directory, copy=copies)
            break
        site = Site(
            directory=stage.directory,
            sdk=parent.sdk_version or recipe.sdk,
            variables=dict(parent.variables),
            workdir=parent.workdir,
            titles=parent.layers,
        )
        return site, before

    def _commit(self, stage: Stage, site: Site, node: Node, parent: str, python: Python) -> Environment:
        if why := too_large(stage.directory, self._limits):
            raise BuildFailed(why, "EnvironmentTooLarge")
        tree = site.tree
        if tree.is_dir() and not any(tree.iterdir()):
            tree.rmdir()
        environment = Environment(
            digest=node.digest,
            parent=parent,
            interpreter=str(site.python),
            python_version=python.version,
            sdk_version=sdk_version(site.directory) or site.sdk,
            variables=site.variables,
            workdir=site.workdir,
            has_tree=tree.is_dir(),
            layers=site.titles,
            size=disk_size(stage.directory, shared=False),
            created_at=dt.datetime.now(dt.UTC),
            build_run=self._build_run,
            project=self._project if parent else "",
            sandboxed=self._isolation is not None,
        )
        stage.commit(environment)
        return environment


def sdk_version(directory: Path) -> str:
    """The version of flyte in an environment; empty where there is none."""
    for path in directory.glob("lib/python3*/site-packages/flyte-*.dist-info"):
        return path.name.removeprefix("flyte-").removesuffix(".dist-info")
    return ""


def clone_tree(source: Path, target: Path, *, copy: bool) -> None:
    """The same files in the (empty) folder `target`: hard links to them, or copies."""

    def link(src: str, dst: str) -> str:
        try:
            os.link(src, dst, follow_symlinks=False)
        except OSError as error:
            if error.errno not in (errno.EXDEV, errno.EPERM, errno.EMLINK):
                raise
            copy_file(Path(src), Path(dst))
        return dst

    def left_out(folder: str, names: list[str]) -> list[str]:
        # uv keeps the bytecode of a top-level module that it replaces, and Python may take that for current.
        if Path(folder).name == "site-packages":
            return ["__pycache__"]
        return [READY, SETTLED] if Path(folder) == source else []

    shutil.copytree(
        source,
        target,
        symlinks=True,
        dirs_exist_ok=True,
        copy_function=(lambda src, dst: copy_file(Path(src), Path(dst))) if copy else link,
        ignore=left_out,
    )
    make_folders_writable(target)


def share_files(directory: Path, parent: Path) -> None:
    """Replace the copies that a finished layer has left unchanged with hard links to its parent's files."""
    for folder, _, names in os.walk(directory):
        originals = parent.resolve() / Path(folder).relative_to(directory)
        for name in names if Path(os.path.realpath(originals)) == originals else ():
            ours, theirs, link = Path(folder, name), originals / name, Path(folder, ".wingbeat-link")
            with contextlib.suppress(OSError):
                before, now = ((x.st_mode, x.st_mtime_ns) for x in (theirs.lstat(), ours.lstat()))
                if before == now and stat.S_ISREG(now[0]) and filecmp.cmp(ours, theirs, shallow=False):
                    link.hardlink_to(theirs)
                    link.replace(ours)
