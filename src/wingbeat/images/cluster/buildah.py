"""The process of a build pod: `python -m wingbeat.images.cluster.buildah FOLDER`, where its Secret is mounted."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import os
import re
import resource
import shutil
import sys
import tempfile
import time
from pathlib import Path

import msgspec

from wingbeat.images import running
from wingbeat.images.build_run import Request, with_files, write_result
from wingbeat.images.builder import this_platform
from wingbeat.images.cluster.registry import parse_logins
from wingbeat.images.containerfile import instructions
from wingbeat.images.containers import prepare_build
from wingbeat.images.context import Context, unpack
from wingbeat.images.failures import BuildFailed
from wingbeat.images.limits import DEFAULTS
from wingbeat.images.recipe import read_spec
from wingbeat.images.site import HOME
from wingbeat.images.steps import lines_of
from wingbeat.images.tools import NEXT, NO_ROOM, tail
from wingbeat.storage import open_storage

BUILD_FILE, LOGINS_FILE = "build.json", "auth.json"
_STEP = re.compile(r"^ *STEP (\d+)/(\d+): .*", re.MULTILINE)
_FAILED_STEP = re.compile(r'building at STEP ".*": ')
_CACHE_REFUSED = "failed pushing cache"
"""Buildah ends a build with this, and has no option to go on."""
_UV = {"UV_COMPILE_BYTECODE": "1", "UV_PYTHON_INSTALL_DIR": "/opt/python"}
"""Tasks may run as a user who can neither write bytecode nor enter /root."""
_FOREVER = 365 * 86400.0
"""The engine enforces the timeout."""


class Build(msgspec.Struct, frozen=True, kw_only=True):
    request: Request
    target: str
    insecure: bool
    force: bool
    sdk: str
    user: int
    """The user ID of tasks, or 0."""
    storage: str
    storage_variables: dict[str, str]
    outputs: str
    secrets: dict[str, str]
    """Values by `Secret.handed_in`."""


class _StepLog(running.Log):
    """Shows the image's layers in place of the generated instructions."""

    titles: tuple[str, ...] = ()
    current = "preparing the build"

    def say(self, text: str) -> None:
        if (step := _STEP.match(text)) and 0 < int(step[1]) <= int(step[2]) == len(self.titles):
            text = self.current = f"step {step[1]} of {step[2]}, {self.titles[int(step[1]) - 1]}"
        super().say(_FAILED_STEP.sub("", text))


class Buildah:
    def __init__(self, build: Build, logins: Path, folder: Path) -> None:
        self._build, self._folder = build, folder
        self._env = {**os.environ, "REGISTRY_AUTH_FILE": str(logins)}
        self.log = _StepLog(sys.stdout, list(build.secrets.values()))
        for login in parse_logins(logins.read_bytes()).values():
            self.log.hide(login["auth"])
            with contextlib.suppress(ValueError):
                self.log.hide(base64.b64decode(login["auth"]).decode().partition(":")[2])

    def build_and_push(self, spec: bytes, archive: Path | None) -> str:
        """The image's reference by digest. Raises BuildFailed."""
        if shutil.which("buildah") is None:
            raise BuildFailed("the chart's `builds.image` has no Buildah; build it from deploy/builder.Containerfile")
        build, context = self._build, Context(self._folder / "context")
        recipe = read_spec(spec, sdk=build.sdk, platform=this_platform())
        context.folder.mkdir()
        if archive is not None:
            with archive.open("rb") as file:
                unpack(file, context.folder)
        steps = instructions(recipe, context.digest, lambda name: lines_of(context, name), user=build.user)
        steps.insert(1, ("working folder", f"WORKDIR {HOME}"))  # Commands run where files are copied, as under `up`.
        steps.append(("checking that its Python has flyte", 'RUN ["python", "-B", "-c", "import flyte"]'))
        self.log.titles = tuple(title for title, _ in steps)
        (self._folder / "Containerfile").write_text("".join(f"{line}\n" for _, line in steps), encoding="utf-8")
        repository = build.target.rpartition(":")[0]
        if build.insecure:
            _allow_http(repository.partition("/")[0])
        secrets, values = prepare_build(recipe, context.folder, self._env, build.secrets, _UV)
        # Buildah puts secrets from variables into /dev/shm, which it may not remount in a pod.
        for number, (name, value) in enumerate(values.items()):
            (path := self._folder / f"secret-{number}").write_bytes(value.encode())
            secrets.append(f"--secret=id={name},src={path}")
        options = ["--isolation=chroot", "--layers", "--file=Containerfile", f"--tag={build.target}", *secrets]
        options += ["--no-cache" if build.force else f"--cache-from={repository}", *_own_limits()]
        ended = self._run("build", *options, f"--cache-to={repository}", "context")
        if ended.code and _CACHE_REFUSED in ended.said:
            self.log.say("the registry did not accept a layer for the cache; building without storing layers")
            ended = self._run("build", *options, "context")
        self._check(ended, NEXT)
        self.log.current = f"pushing {build.target}"
        self.log.say(self.log.current)
        advice = "\nAsk the administrator to check `registry`, and that the login in `registrySecret` is still valid"
        self._check(self._run("push", "--quiet", "--digestfile=digest", build.target), advice)
        self.log.say("the image is ready")
        return f"{repository}@{(self._folder / 'digest').read_text().strip()}"

    def _run(self, *arguments: str) -> running.Ended:
        env, deadline = self._env, time.monotonic() + _FOREVER
        command = ["buildah", *arguments]
        return running.run(command, log=self.log, limits=DEFAULTS, deadline=deadline, env=env, cwd=self._folder)

    def _check(self, ended: running.Ended, advice: str) -> None:
        if ended.code:
            output = _FAILED_STEP.sub("", _STEP.split(ended.said)[-1]).strip()
            if NO_ROOM.lower() in output.lower():
                advice = "\nAsk the administrator for more ephemeral-storage in `builds.resources`"
            raise BuildFailed(f"{self.log.current}:\n{tail(output)}{advice}")


def _own_limits() -> list[str]:
    """With SYS_ADMIN, Buildah would raise these limits above the pod's, which it may not."""
    kinds = {"nofile": resource.RLIMIT_NOFILE, "nproc": resource.RLIMIT_NPROC}
    return [f"--ulimit={name}={resource.getrlimit(kind)[1]}" for name, kind in kinds.items()]


def _allow_http(host: str) -> None:
    """For this registry only. `--tls-verify=false` would apply to base images too."""
    folder = Path.home() / ".config/containers/registries.conf.d"
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "wingbeat.conf").write_text(f'[[registry]]\nlocation = "{host}"\ninsecure = true\n')


async def main(mounted: Path) -> int:
    build = msgspec.json.decode((mounted / BUILD_FILE).read_bytes(), type=Build)
    with tempfile.TemporaryDirectory() as folder:
        buildah = Buildah(build, mounted / LOGINS_FILE, Path(folder))
        os.environ.update(build.storage_variables | dict(os.environ))  # Buildah has its copy without them.
        storage = open_storage(build.storage)
        buildah.log.say(f"image {build.request.name}")
        image = with_files(storage, build.request, DEFAULTS, buildah.build_and_push)
        return await write_result(storage, build.outputs, buildah.log, image)


if __name__ == "__main__":
    sys.exit(asyncio.run(main(Path(sys.argv[1]))))
