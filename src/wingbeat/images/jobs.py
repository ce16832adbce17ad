"""The command lines of our own builder, for runs of the task `build-image` and for builds on demand."""

from __future__ import annotations

import asyncio
import hashlib
import sys
import uuid
from collections.abc import Sequence
from pathlib import Path

import msgspec

from wingbeat.images import pythons
from wingbeat.images.environments import base_name, overlay_name
from wingbeat.images.isolation import BuildIsolation
from wingbeat.images.ondemand import Job
from wingbeat.images.pull import digest_of_version
from wingbeat.images.resolve import Base, Named, Overlay
from wingbeat.images.store import EnvironmentStore
from wingbeat.images.tags import Version
from wingbeat.machine import ProcessStatus
from wingbeat.machine.launch.variables import matching


class Told(msgspec.Struct, frozen=True):
    """What a failed build leaves."""

    code: str
    message: str


class BuildCommands:
    def __init__(
        self,
        store: EnvironmentStore,
        *,
        sdk: str,
        storage_uri: str,
        hidden: Path,
        timeout: float,
        max_size: int,
        engine: str = "",
        isolation: BuildIsolation | None = None,
        pass_env: Sequence[str] = (),
        provided: Sequence[str] = (),
        any_base: bool = False,
    ) -> None:
        """`sdk` is the version of flyte for images that name none; `hidden` is what no command of an image may see.
        `engine` builds images of its own in place of environments. `pass_env` and `provided` are the settings
        `pass_env` and `provided_packages`. With `any_base`, an environment is built without its prebuilt base."""
        self._any_base = any_base
        self._store = store
        self._storage_uri = storage_uri
        self._engine = engine
        self._options = (
            *("--root", str(store.root), "--hidden", str(hidden)),
            *("--timeout", f"{timeout:g}", "--max-size", str(max_size)),
            *(isolation.options if isolation else ()),
            *(f"--pass-env={name}" for name in sorted(matching(pass_env))),
            *(f"--provided={name}" for name in provided),
        )
        self._common = (*self._options, "--sdk", sdk, *(("--engine", engine) if engine else ()))

    def of_run(self) -> tuple[str, ...]:
        """For a run, with the variables of task templates."""
        return (
            *(sys.executable, "-m", "wingbeat.images", "build", *self._common, "--storage", self._storage_uri),
            *("--inputs", "{{.input}}", "--outputs", "{{.outputPrefix}}", "--run", "{{.runName}}"),
            *(("--any-base",) if self._any_base else ()),
        )

    # -- on demand ---------------------------------------------------------------------------------------------------

    def base(self, base: Base) -> Job:
        name = base_name(base)
        words = ("base", "--python", base.python, "--name", name)
        key = f"base-{base.python}-{hashlib.sha256(base.sdk.encode()).hexdigest()[:12]}"
        title = f"the environment of Python {base.python} with flyte {base.sdk}"
        common = [*self._common]
        common[common.index("--sdk") + 1] = base.sdk
        return self._job(key, title, words, tuple(common))

    def overlay(self, overlay: Overlay) -> Job:
        name = overlay_name(overlay)
        words = ("overlay", "--interpreter", overlay.interpreter, "--name", name, "--sdk", overlay.sdk)
        key = f"overlay-{hashlib.sha256(name.encode()).hexdigest()[:12]}"
        return self._job(key, f"the environment with flyte {overlay.sdk}", words, self._options)

    def again(self, wanted: Named, digest: str) -> Job | None:
        recipe = self._store.recipe(digest) if digest else None
        if recipe is None or (wanted.project and recipe.project not in ("", wanted.project)):
            return None
        words = ("rebuild", "--digest", digest, f"--name={wanted.name}", f"--project={wanted.project}")
        # The same recipe can be wanted both as an environment and as a container's image.
        key = f"{self._engine}{digest}-{wanted.project}".rstrip("-")
        return self._job(key, f"image {wanted.name}", words, self._common)

    def pull(self, source: str, version: Version, program: str) -> Job:
        words: tuple[str, ...] = ("pull", f"--source={source}", f"--program={program}")
        words += (f"--reference={version.reference}", f"--nonce={version.nonce}")
        job = self._job(f"pull-{digest_of_version(version)}", f"image {source}", words, self._common)
        return msgspec.structs.replace(job, verb="pulled", code="ImagePullFailed", private=matching(["APPTAINER_*"]))

    def _job(self, key: str, title: str, words: tuple[str, ...], common: tuple[str, ...]) -> Job:
        result = self._store.root / "results" / f"{key}-{uuid.uuid4().hex[:8]}.json"
        result.parent.mkdir(mode=0o700, exist_ok=True)
        argv = (sys.executable, "-m", "wingbeat.images", *words, *common, "--result", str(result))

        async def failure(status: ProcessStatus) -> str:
            return await asyncio.to_thread(_told, result, status)

        return Job(key=key, title=title, argv=argv, failure=failure)

    def python_problem(self, base: Base) -> str:
        if pythons.is_too_old(base.python):
            oldest = ".".join(str(part) for part in pythons.OLDEST)
            return f"{pythons.missing(base.python)} (flyte itself needs Python {oldest} or newer)"
        if pythons.find(base.python) is not None or pythons.may_fetch():
            return ""
        return pythons.missing(base.python)


def _told(result: Path, status: ProcessStatus) -> str:
    try:
        told = msgspec.json.decode(result.read_bytes(), type=Told)
    except FileNotFoundError:
        if status.exit_code == 0:
            return ""
        return status.reason or f"its process exited with code {status.exit_code}, signal {status.signal}"
    except (OSError, msgspec.DecodeError) as error:
        return f"its result cannot be read: {error}"
    result.unlink(missing_ok=True)
    return told.message
