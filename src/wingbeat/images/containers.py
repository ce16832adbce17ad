"""Images as real ones of podman or docker: built from the same recipes, and tasks that run in their containers.

What is kept of such an image in the store is an environment without files: its name, its recipe and its leases. The
layers are the engine's, which shares them between images by itself.
"""

from __future__ import annotations

import asyncio
import datetime as dt
import json
import os
import re
import shlex
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

import msgspec
from uv import find_uv_bin

from wingbeat.images import lockfile, packages, pinning, running
from wingbeat.images.containerfile import CERTIFICATES, SETTINGS, UV, containerfile
from wingbeat.images.context import Context
from wingbeat.images.failures import BuildFailed, DiskFull
from wingbeat.images.limits import DEFAULTS, Limits
from wingbeat.images.lockfile import Lockfile, Step
from wingbeat.images.packages import INDEX, Package
from wingbeat.images.recipe import Recipe, digest_of
from wingbeat.images.running import Log
from wingbeat.images.steps import lines_of
from wingbeat.images.store import LOCKFILE, Environment, EnvironmentStore
from wingbeat.images.tools import NEXT, NO_ROOM, code_text, tail
from wingbeat.images.wheels import FILES, parse
from wingbeat.machine import DATA_VARIABLE, SCRIPT, SECRETS_FOLDER, TOKEN_VARIABLE, LaunchSpec
from wingbeat.machine.launch.confinement import CREDENTIAL_VARIABLE
from wingbeat.machine.launch.variables import FOR_CONTAINERS
from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.container import client_variables, ending
from wingbeat.plugins.container.engines import NO_SELINUX_LABEL, literal_variables
from wingbeat.plugins.process import Place
from wingbeat.plugins.process.frameworks import DRIVER, ranks
from wingbeat.sdk import worker
from wingbeat.sdk.runtime.local_outputs import CONTAINER, FOLDERS_VARIABLE
from wingbeat.storage import COPYING_SCRIPT
from wingbeat.storage.access import access_variables, credential_files

_SETTINGS = re.compile(
    r"UV_(DEFAULT_INDEX|INDEX|EXTRA_INDEX_URL|NO_INDEX|INSECURE_HOST|HTTP|NATIVE_TLS|OFFLINE).*|(https?|all|no)_proxy",
    re.IGNORECASE,
)
"""The variables of this computer's tools that mean the same in a container."""
_ABOUT = (
    "import platform; from importlib.metadata import version; print('is', platform.python_version(), version('flyte'))"
)
_LIST = """
import glob, json, os, sys, sysconfig
def read(path):
    return open(path, errors="replace").read() if os.path.isfile(path) else ""
folders = glob.glob(os.path.join(sysconfig.get_path("purelib"), "*.dist-info"))
print(json.dumps({os.path.basename(x): {name: read(os.path.join(x, name)) for name in sys.argv[1:]} for x in folders}))
"""
_PINS = "/dev/shm/wingbeat-constraints.txt"
"""Each step has its own, which is no part of the image."""
_MOUNTS = {
    str(COPYING_SCRIPT.parent): "/run/wingbeat/sdk",
    str(DRIVER): "/run/wingbeat/driver.py",
    ranks.__file__: "/run/wingbeat/ranks.py",
}
_SCRIPTS = {
    **_MOUNTS,
    str(COPYING_SCRIPT): "/run/wingbeat/sdk/adapter.py",
    worker.__file__: "/run/wingbeat/sdk/worker.py",
}
_OF_THE_MACHINE = ("PYTHONUNBUFFERED", TOKEN_VARIABLE, DATA_VARIABLE, CREDENTIAL_VARIABLE)


def prepare_build(
    recipe: Recipe, folder: Path, environ: Mapping[str, str], secrets: Mapping[str, str], settings: dict[str, str]
) -> tuple[list[str], dict[str, str]]:
    """Complete the context in `folder`. Returns options, and by ID the secrets to pass: the steps' own, and one
    with `settings` and those in `environ`. Raises BuildFailed."""
    (folder / UV).unlink(missing_ok=True)
    shutil.copy2(find_uv_bin(), folder / UV)
    for name in (".dockerignore", ".containerignore"):
        (folder / name).unlink(missing_ok=True)  # what came along was chosen by the client
    settings = settings | {name: value for name, value in environ.items() if _SETTINGS.fullmatch(name)}
    options = []
    certificates = environ.get("SSL_CERT_FILE", "/etc/ssl/certs/ca-certificates.crt")
    if Path(certificates).is_file():
        options += [f"--secret=id={CERTIFICATES},src={certificates}"]
        settings["SSL_CERT_FILE"] = f"/run/secrets/{CERTIFICATES}"
    values = {SETTINGS: "".join(f"export {name}={shlex.quote(value)}\n" for name, value in settings.items())}
    for secret in (secret for layer in recipe.layers for secret in layer.secrets):
        if secret.handed_in not in secrets:
            raise BuildFailed(f"the image needs the secret {secret.key!r}, which was not provided", "SecretMissing")
        values[secret.handed_in] = secrets[secret.handed_in]
    return options, values


class ContainerBuilder:
    """Builds with an engine. One for each build."""

    def __init__(
        self,
        engine: str,
        store: EnvironmentStore,
        log: Log,
        *,
        environ: Mapping[str, str],
        secrets: Mapping[str, str],
        limits: Limits = DEFAULTS,
        build_run: str = "",
    ) -> None:
        """`secrets` are the values by `Secret.handed_in`."""
        self._engine = engine
        self._store = store
        self._log = log
        self._environ = environ
        self._secrets = secrets
        self._limits = limits
        self._build_run = build_run
        self._deadline = time.monotonic() + limits.build_seconds

    def build(
        self, recipe: Recipe, context: Context | None, *, force: bool = False, earlier: Sequence[str] = ()
    ) -> Environment:
        """The image of a recipe, whose context may be changed by this. See `Builder.build`. Raises BuildFailed."""
        with tempfile.TemporaryDirectory(prefix="wingbeat-build-") as empty:
            files = context or Context(Path(empty))
            text = containerfile(recipe, files.digest, lambda name: lines_of(files, name))
            digest = digest_of([self._engine, text, *(files.digest(p) for x in recipe.layers for p in x.paths)])
            if force and not self._store.remove(digest):
                self._log.say("the image is in use and will not be rebuilt")
            locked = None if force else pinning.find(self._store, digest, earlier, len(recipe.layers))
            with self._store.build(
                digest, lambda: self._log.say("another build of this image is in progress; waiting")
            ) as stage:
                if stage is None:
                    ready = self._store.get(digest)
                    assert ready is not None
                    self._log.say(f"image {ready.container} already exists")
                    self._store.touch(digest)
                    return ready
                (stage.directory / "Containerfile").write_text(text)
                image = f"localhost/wingbeat:{digest}"
                build = partial(self._build, image, stage.directory / "Containerfile", files.folder, recipe)
                if locked:
                    found = self._rebuild(image, build, *locked)
                else:
                    build(force=force)
                    found = self._packages(image)
                record = Lockfile(sdk=recipe.sdk, layers=len(recipe.layers), steps=(Step(found),))
                environment = self._look(
                    Environment(
                        digest=digest,
                        interpreter="python",
                        python_version="",
                        sdk_version="",
                        engine=self._engine,
                        container=image,
                        layers=tuple(layer.title() for layer in recipe.layers),
                        created_at=dt.datetime.now(dt.UTC),
                        build_run=self._build_run,
                    )
                )
                lockfile.write(stage.directory / LOCKFILE, record)
                self._store.save_lockfile(digest, record)
                stage.commit(environment)
                self._log.say(f"image {image} is ready")
                return environment

    def _rebuild(self, image: str, build: Callable[..., None], locked: Lockfile, record: Path) -> tuple[Package, ...]:
        """Returns its packages. Only the last step's versions are known, and an earlier layer may need others."""
        failure = ""
        try:
            # The engine's cached layers do not depend on the constraints.
            build(force=True, constraints=packages.requirements(x for x in locked.packages if x.source == INDEX))
        except BuildFailed as error:
            if error.code != "ImageBuildFailed":
                raise
            self._log.say("it failed under the recorded versions; trying without constraints")
            failure = error.message.replace(NEXT, "")
            build(force=False)
        found = self._packages(image)
        if differences := locked.steps[-1].differences(found):
            self._run(["rmi", image])
            raise pinning.not_reproducible(record, differences, failure)
        for each in locked.steps[-1].other_wheels(found):
            self._log.say(str(each))
        return found

    def _packages(self, image: str) -> tuple[Package, ...]:
        """Not through the log, which would show every RECORD."""
        command = [self._engine, "run", "--rm", "--network=none", "--entrypoint=python", image, "-c", _LIST, *FILES]
        seconds = max(self._deadline - time.monotonic(), 1)
        done = subprocess.run(command, capture_output=True, env=dict(self._environ), timeout=seconds)
        try:
            folders = msgspec.json.decode(done.stdout.strip().rpartition(b"\n")[2], type=dict[str, dict[str, str]])
        except msgspec.DecodeError:
            said = self._log.clean(done.stderr.decode(errors="replace"))
            raise BuildFailed(f"its Python cannot run flyte\n{tail(said)}{NEXT}") from None
        found = (parse(f"site-packages/{name}/", texts) for name, texts in sorted(folders.items()))
        return tuple(packages.of_wheel(wheel, self._log.clean) for wheel in found if wheel)

    def _build(
        self, image: str, file: Path, folder: Path, recipe: Recipe, *, force: bool, constraints: str = ""
    ) -> None:
        secrets, values = prepare_build(recipe, folder, self._environ, self._secrets, {})
        if constraints:
            values[SETTINGS] += f"printf %s {shlex.quote(constraints)} > {_PINS}\n"
            for name in ("UV_CONSTRAINT", "PIP_CONSTRAINT"):
                values[SETTINGS] += f'export {name}="${{{name}:+${name} }}{_PINS}"\n'
        secrets += [f"--secret=id={name},type=env,src=_SECRET_{name}" for name in values]
        variables = {f"_SECRET_{name}": value for name, value in values.items()}
        arguments = ["build", "--network=host", f"--tag={image}", f"--file={file}", *(["--no-cache"] if force else [])]
        arguments += [NO_SELINUX_LABEL] if self._engine == "podman" else []  # BuildKit refuses the option.
        ended = self._run([*arguments, *secrets, str(folder)], variables)
        if ended.code and NO_ROOM in ended.said:
            raise DiskFull
        if ended.code:
            raise BuildFailed(f"{self._engine} build: {code_text(ended.code)}\n{tail(ended.said)}{NEXT}")

    def _look(self, environment: Environment) -> Environment:
        """With what it has, which its own Python says: an image that cannot start is none."""
        image = environment.container
        ended = self._run(["run", "--rm", "--network=none", "--entrypoint=python", image, "-c", _ABOUT])
        about = re.search(r"^is (\S+) (\S+)$", ended.said, re.MULTILINE)
        if about is None:
            raise BuildFailed(f"its Python cannot run flyte\n{tail(ended.said)}{NEXT}")
        size = self._run(["image", "inspect", "--format", "{{.Size}}", image]).said.strip()
        return msgspec.structs.replace(
            environment, python_version=about[1], sdk_version=about[2], size=int(size) if size.isdigit() else 0
        )

    def _run(self, arguments: Sequence[str], more: Mapping[str, str] | None = None) -> running.Ended:
        env = {**self._environ, "DOCKER_BUILDKIT": "1", "BUILDKIT_PROGRESS": "plain", **(more or {})}
        return running.run(
            [self._engine, *arguments], log=self._log, limits=self._limits, deadline=self._deadline, env=env
        )


class Contents(msgspec.Struct, frozen=True):
    """What any engine puts into the container of a Python task."""

    argv: list[str]
    env: dict[str, str]
    """For the engine's client."""
    names: list[str]
    """The client's variables that the container gets."""
    literal: dict[str, str]
    volumes: list[str]


def contents(spec: LaunchSpec, storage: str) -> Contents:
    """`storage` is the folder of all data, or a URI."""
    own = literal_variables(spec.env) | {FOLDERS_VARIABLE: json.dumps([CONTAINER])}
    env = {name: value for name, value in spec.env.items() if name not in own}
    names = sorted({*env, *spec.secret_env, *FOR_CONTAINERS, *_OF_THE_MACHINE})
    command, *arguments = spec.argv
    volumes = [] if "://" in storage else [f"{storage}:{storage}"]
    volumes += [f"{SECRETS_FOLDER}:{SECRETS_FOLDER}:ro"] if spec.secret_files else []
    # Only the server's own: a task's variables and secrets must not choose files of the host.
    access = dict(access_variables(storage, os.environ).items() & spec.secret_env.items())
    volumes += [f"{file}:{file}:ro" for file in sorted(set(credential_files(access)))]
    if command == "a0":
        command, arguments = "python", [str(COPYING_SCRIPT), *spec.argv]
    if str(COPYING_SCRIPT) in arguments:
        volumes += [f"{outside}:{inside}:ro" for outside, inside in _MOUNTS.items()]
        arguments = [_SCRIPTS.get(word, word) for word in arguments]
    return Contents(["python" if command == SCRIPT else command, *arguments], env, names, own, volumes)


class Containers:
    """Where tasks run that have an image of an engine."""

    def __init__(self, engine: str, *, interpreter: str, storage: str) -> None:
        """`interpreter` starts the engine's client; `storage` is the folder of all data, or a URI."""
        self.engine = engine
        self._interpreter = interpreter
        self._storage = storage

    def shows(self, project: str, path: str) -> bool:
        """Whether containers have the server's file at that path. Only the storage folder is mounted so."""
        is_folder = "://" not in self._storage
        return is_folder and Path(os.path.realpath(path)).is_relative_to(os.path.realpath(self._storage))

    def place(self, image: str, reason: str) -> Place:
        return Place(interpreter=self._interpreter, reason=reason, within=lambda spec: self._within(image, spec))

    def _within(self, image: str, spec: LaunchSpec) -> LaunchSpec:
        """The launch as one of the engine's client, which lives as long as the container. Whatever is known of a task
        by its process is so known of this one; variables are named on its command line, their values are not."""
        if spec.secret_files and self.engine == "docker":
            raise PermanentPluginError(
                "SecretFileInDocker",
                "file secrets are not supported in docker containers; use an environment variable (flyte.Secret(..., "
                "as_env_var=...)), or use the server option --images podman",
            )
        if spec.gpus:
            raise PermanentPluginError(
                "GPUInImageContainer",
                f"the task requests a GPU, which Python tasks do not get under --images {self.engine}; "
                "start the server without that option to run it as a process",
            )
        inside = contents(spec, self._storage)
        command, *arguments = inside.argv
        # Who it is for the server and its files: podman's root is whoever started it, docker's is the real one.
        user = "0:0" if self.engine == "podman" else f"{os.getuid()}:{os.getgid()}"
        argv = [
            *(self.engine, "run", "--rm", f"--name={spec.token}", "--network=host", f"--user={user}", NO_SELINUX_LABEL),
            *(f"--env={name}" for name in inside.names),
            *(f"--env={name}={value}" for name, value in inside.literal.items()),
            *(f"--volume={volume}" for volume in inside.volumes),
            *(f"--entrypoint={command}", image, *arguments),
        ]
        return msgspec.structs.replace(
            spec,
            argv=tuple(argv),
            env={**client_variables(), **inside.env},
            memory_elsewhere=True,
            private_tmp=False,
            private_ports=False,  # The container's processes do not inherit a filter from the engine's client.
        )

    async def remove(self, token: str) -> None:
        """What is left of a container whose client was killed."""
        process = await asyncio.create_subprocess_exec(
            *ending(self.engine, token), stdout=asyncio.subprocess.DEVNULL, stderr=asyncio.subprocess.DEVNULL
        )
        await process.wait()
