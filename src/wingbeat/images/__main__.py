"""`python -m wingbeat.images`: builds environments. What the server runs as a process; not for people.

    build      for a run of the task `build-image`: inputs and outputs are those of a task
    rebuild    an environment that was removed, from the recipe that was kept of it
    base       one with a Python and the SDK, and nothing else
    overlay    one with the SDK, which takes all other packages from another interpreter
    pull       a prebuilt image, with Apptainer

All but `build` write the failure into the file `--result`, as JSON; without one they have succeeded.
"""

from __future__ import annotations

import argparse
import asyncio
import io
import os
import re
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from wingbeat.images.build_run import log_failure, read_request, with_files, write_result
from wingbeat.images.builder import Builder, this_platform
from wingbeat.images.containers import ContainerBuilder
from wingbeat.images.context import Context, unpack
from wingbeat.images.environments import stored_name
from wingbeat.images.failures import BadSpec, BuildFailed
from wingbeat.images.inherited import for_tools
from wingbeat.images.isolation import StepIsolation
from wingbeat.images.limits import Limits
from wingbeat.images.pull import pull
from wingbeat.images.pythons import Python, choose, describe
from wingbeat.images.recipe import PackagesOf, Recipe, read_spec
from wingbeat.images.resolve import is_only_python, reference
from wingbeat.images.running import Log
from wingbeat.images.store import Environment, EnvironmentStore
from wingbeat.images.tags import Version
from wingbeat.sdk.text import advice
from wingbeat.storage import open_storage

_SECRET = re.compile(r"_WINGBEAT_SECRET_[0-9A-F]{16}")


def _arguments(argv: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m wingbeat.images", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    build = commands.add_parser("build")
    build.add_argument("--storage", required=True)
    build.add_argument("--inputs", required=True)
    build.add_argument("--outputs", required=True)
    build.add_argument("--run", default="")
    build.add_argument("--force", action="store_true")
    build.add_argument("--any-base", action="store_true", help="build an environment without its prebuilt base image")
    rebuild = commands.add_parser("rebuild")
    rebuild.add_argument("--digest", required=True)
    rebuild.add_argument("--name", required=True)
    base = commands.add_parser("base")
    base.add_argument("--python", required=True)
    base.add_argument("--name", required=True)
    overlay = commands.add_parser("overlay")
    overlay.add_argument("--interpreter", required=True)
    overlay.add_argument("--name", required=True)
    prebuilt = commands.add_parser("pull")
    prebuilt.add_argument("--source", required=True)
    prebuilt.add_argument("--reference", required=True)
    prebuilt.add_argument("--nonce", required=True)
    prebuilt.add_argument("--program", required=True)
    for command in (rebuild, base, overlay, prebuilt):
        command.add_argument("--result", required=True, type=Path)
    for command in (build, rebuild, base, overlay, prebuilt):
        command.add_argument("--root", required=True, type=Path)
        command.add_argument("--sdk", required=True)
        command.add_argument("--hidden", action="append", type=Path, default=[])
        command.add_argument("--engine", default="")
        command.add_argument("--isolated", type=Path, metavar="CACHES")
        command.add_argument("--configuration", action="append", type=Path, default=[])
        command.add_argument("--pass-env", action="append", default=[], metavar="NAME")
        command.add_argument("--provided", action="append", default=[], metavar="PACKAGE")
        command.add_argument("--project", default="")
        command.add_argument("--timeout", type=float, default=Limits().build_seconds)
        command.add_argument("--max-size", type=int, default=Limits().environment_bytes)
    return parser.parse_args(argv)


class Session:
    """One call of the command."""

    def __init__(self, given: argparse.Namespace) -> None:
        self.given = given
        self.limits = Limits(build_seconds=given.timeout, environment_bytes=given.max_size)
        secrets = {name: value for name, value in os.environ.items() if _SECRET.fullmatch(name)}
        self.log = Log(sys.stdout, list(secrets.values()))
        self.store = EnvironmentStore(given.root)
        pass_env, provided = getattr(given, "pass_env", ()), getattr(given, "provided", ())
        common: dict[str, Any] = {
            "environ": for_tools(os.environ, pass_env),
            "secrets": secrets,
            "limits": self.limits,
            "build_run": _run_id(getattr(given, "run", "")),
        }
        self._environ = common["environ"]
        self._isolation = None
        if getattr(given, "isolated", None):
            self._isolation = StepIsolation(
                caches=given.isolated,
                project=given.project,
                configuration=tuple(given.configuration),
                hidden=tuple(given.hidden),
            )
        own = {"hidden": given.hidden, "isolation": self._isolation, "pass_env": pass_env, "provided": provided}
        self.builder = (
            ContainerBuilder(given.engine, self.store, self.log, **common)
            if given.engine
            else Builder(self.store, self.log, **own, **common)
        )

    def of_spec(self, spec: bytes, context: Path | None, name: str, *, force: bool = False) -> Environment:
        recipe = self._read(spec)
        may_drop_base = getattr(self.given, "any_base", True)  # A rebuild repeats a build that was accepted.
        if not (self.given.engine or may_drop_base or is_only_python(recipe.base, recipe.python)):
            raise BadSpec(
                f"this server cannot build on the prebuilt image {recipe.base[:200]!r}. To build only the layers, "
                "set the server option --unknown-images own. To get the image's packages, describe them with "
                "flyte.Image.from_debian_base().with_..., or set the server option --images podman"
            )
        name = stored_name(self.given.engine, name, self._isolation.project if self._isolation else "")
        earlier = [self.store.digest_of(name), getattr(self.given, "digest", "")]
        with tempfile.TemporaryDirectory(prefix="wingbeat-context-") as folder:
            unpacked: Context | None = None
            if context is not None:
                with context.open("rb") as archive:
                    unpacked = unpack(archive, Path(folder), self.limits)
            environment = self.builder.build(recipe, unpacked, force=force, earlier=earlier)
        self.store.save_recipe(environment.digest, spec, context, environment.project)
        self.store.set_name(name, environment.digest)
        return environment

    def _read(self, spec: bytes) -> Recipe:
        return read_spec(spec, sdk=self.given.sdk, platform=this_platform(), limits=self.limits)

    def base(self) -> Environment:
        recipe, earlier = Recipe(python=self.given.python, sdk=self.given.sdk), [self.store.digest_of(self.given.name)]
        environment = self.builder.build(recipe, None, earlier=earlier)
        self.store.set_name(self.given.name, environment.digest)
        return environment

    def overlay(self) -> Environment:
        assert isinstance(self.builder, Builder)
        python, folders = self._describe(self.given.interpreter)
        layer = PackagesOf(interpreter=self.given.interpreter, folders=folders)
        recipe = Recipe(python=python.minor, sdk=self.given.sdk, layers=(layer,))
        environment = self.builder.build(recipe, None, python=python)
        self.store.set_name(self.given.name, environment.digest)
        return environment

    def pull(self) -> Environment:
        version = Version(self.given.reference, self.given.nonce)
        return pull(self.given.source, version, self.given.program, self.store, self.log, self.limits, os.environ)

    def _describe(self, interpreter: str) -> tuple[Python, tuple[str, ...]]:
        directory = Path(interpreter).parent.parent
        if self._isolation is None or directory.parent != self.store.root / "envs":
            return describe(interpreter)
        # Without executing it, which would run the image's code in the builder.
        if (built := self.store.get(directory.name)) is None:
            raise BuildFailed(f"environment {directory.name} was removed; run again")
        minor = Python(interpreter, built.python_version).minor
        python = choose(minor, environ=self._environ, say=self.log.say)
        return python, (str(directory / "lib" / f"python{minor}" / "site-packages"),)

    def rebuild(self) -> Environment:
        recipe = self.store.recipe(self.given.digest)
        if recipe is None:
            raise BuildFailed(f"no build recipe found for environment {self.given.digest}")
        spec, locked = recipe.spec.read_bytes(), self.store.lockfile(self.given.digest)
        try:
            if locked and len(self._read(spec).layers) != locked.layers:  # Half of a message can still be decoded.
                raise BadSpec(f"{recipe.spec} has lost layers")
            return self.of_spec(spec, recipe.context, self.given.name)
        except BadSpec as error:
            files = " and ".join(str(path) for path in (recipe.spec, recipe.context) if path)
            raise BuildFailed(
                f"its recipe in {files} is damaged or outdated ({error.message}); before you run or deploy again, "
                f"{advice.CLEAR_CACHE()}"
            ) from error

    async def build(self) -> Environment:
        storage = open_storage(self.given.storage)
        request = await read_request(storage, self.given.inputs)
        self.log.say(f"image {request.name}")
        build = partial(self.of_spec, name=request.name, force=self.given.force)
        return await with_files(storage, request, self.limits, build)


def _run_id(run: str) -> str:
    """The whole name of the run that this build is, for links to it."""
    names = ("_U_ORG_NAME", "FLYTE_INTERNAL_EXECUTION_PROJECT", "FLYTE_INTERNAL_EXECUTION_DOMAIN")
    return "/".join([*(os.environ.get(name, "") for name in names), run]) if run else ""


async def _run_of_build(session: Session) -> int:
    given = session.given
    storage = open_storage(given.storage)

    async def image() -> str:
        environment = await session.build()
        return reference((await read_request(storage, given.inputs)).name, environment.digest)

    return await write_result(storage, given.outputs, session.log, image())


def _own(session: Session, make: Callable[[], Environment]) -> int:
    try:
        make()
    except Exception as error:
        session.given.result.write_bytes(msgspec.json.encode(log_failure(error, session.log)))
        return 1
    return 0


def main(argv: list[str]) -> int:
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True, errors="replace")
    given = _arguments(argv)
    session = Session(given)
    if given.command == "build":
        return asyncio.run(_run_of_build(session))
    return _own(session, getattr(session, given.command))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
