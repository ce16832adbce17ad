"""What a tag that may move stands for now. The server asks for each run, as Kubernetes does for each pod."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import time
import uuid
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import msgspec
import structlog
from cachetools import LRUCache

from wingbeat.images.cluster.registry import Logins, RegistryError, parse_logins, tag_digest
from wingbeat.images.tools import tail
from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.process import Pending
from wingbeat.resources import ActionId, RunId

log = structlog.get_logger("wingbeat.images")

FAILURE_SECONDS = 60.0
"""How long the tasks of a run share a failed look-up before one of them asks again."""
IDLE_SECONDS = 3600.0
"""A run that has not wanted an image for so long asks again, because its name may have been given to a new run."""
_WITHOUT_REGISTRY = "To use a stored image without asking its registry, give it a tag other than `latest`"
_NOT_FOUND = re.compile(r"(manifest|name) unknown|: not found$|repository \S+ not found|(status|code):? 404\b", re.I)
_HUB = re.compile(r"^((index\.)?docker\.io/)?(library/)?")


class Version(msgspec.Struct, frozen=True):
    """An image as one run uses it."""

    reference: str
    """By digest, where that is known."""
    nonce: str = ""
    """Set if the registry did not tell the digest, so that no earlier pull stands for this version."""


class LookUpFailed(Exception):
    """It is unknown what the registry has; says what to do."""


@dataclass
class _LookUp:
    """One question to a registry. Its waiters are woken once, when it has a version or a failure."""

    started: bool = False
    waiters: set[ActionId] = field(default_factory=set)
    version: Version | None = None
    failure: str = ""
    expires: float = float("inf")


class MovingTags:
    """Gives each run a version of an image that was looked up after the run first wanted it.

    An image has one look-up at a time, and the runs that arrive meanwhile share the next. Nothing is persisted: a run
    that was forgotten asks again."""

    def __init__(self, requeue: Callable[[ActionId], None], timeout: float) -> None:
        """`timeout` is the seconds that a pull by Podman or Docker may take."""
        self._requeue, self._timeout = requeue, timeout
        self._of_runs: LRUCache[tuple[RunId, str, str], _LookUp] = LRUCache(10_000)
        self._newest: dict[tuple[str, str], tuple[_LookUp, asyncio.Task[None]]] = {}

    def version(self, engine: str, image: str, id: ActionId) -> Version | Pending:
        """For Apptainer, `image` is a URI. Raises PermanentPluginError."""
        key = id.run_id, engine, image
        look_up = self._of_runs.get(key)
        if look_up is None or look_up.expires < time.monotonic():
            look_up = self._of_runs[key] = self._next(engine, image)
        if look_up.failure:
            raise PermanentPluginError("ImagePullFailed", f"image {image} could not be pulled: {look_up.failure}")
        if look_up.version is not None:
            look_up.expires = time.monotonic() + IDLE_SECONDS
            return look_up.version
        look_up.waiters.add(id)
        return Pending(f"image {image} is being pulled if its registry has a newer one")

    def _next(self, engine: str, image: str) -> _LookUp:
        look_up, task = self._newest.get((engine, image), (None, None))
        if look_up is None or look_up.started:
            look_up = _LookUp()
            self._newest[engine, image] = look_up, asyncio.create_task(self._ask(look_up, engine, image, task))
        return look_up

    async def _ask(self, look_up: _LookUp, engine: str, image: str, previous: asyncio.Task[None] | None) -> None:
        if previous is not None:
            await previous
        look_up.started = True
        try:
            asking = _of_apptainer(image) if engine == "apptainer" else _pulled(engine, image, self._timeout)
            look_up.version = await asking
        except Exception as error:
            look_up.failure = str(error) if isinstance(error, LookUpFailed) else f"{type(error).__name__}: {error}"
            look_up.expires = time.monotonic() + FAILURE_SECONDS
        if self._newest[engine, image][0] is look_up:
            del self._newest[engine, image]
        while look_up.waiters:
            self._requeue(look_up.waiters.pop())

    async def close(self) -> None:
        tasks = [task for _, task in self._newest.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _of_apptainer(source: str) -> Version:
    """Apptainer has no command that only asks. Where our own query fails, its pull succeeds or says why not."""
    scheme, _, name = source.removesuffix(":latest").partition("://")
    if scheme != "library":
        try:
            digest = await tag_digest(name, "latest", await asyncio.to_thread(_apptainer_logins))
            return Version(f"{scheme}://{name}@{digest}")
        except RegistryError as error:
            log.info("the digest of an image is unknown, so it is pulled again", image=source, error=str(error))
    return Version(source, nonce=uuid.uuid4().hex)


def _apptainer_logins() -> Logins:
    if user := os.environ.get("APPTAINER_DOCKER_USERNAME"):
        login = {"username": user, "password": os.environ.get("APPTAINER_DOCKER_PASSWORD", "")}
        return parse_logins(msgspec.json.encode({"auths": {"": login}}))
    own = Path(os.environ.get("APPTAINER_CONFIGDIR") or Path.home() / ".apptainer", "docker-config.json")
    for file in (Path(os.environ.get("APPTAINER_AUTH_FILE") or own), Path.home() / ".docker" / "config.json"):
        with contextlib.suppress(OSError):
            return parse_logins(file.read_bytes())
    return {}


class _Stored(msgspec.Struct, rename="pascal"):
    """Part of what Podman and Docker say about an image that they have."""

    repo_digests: list[str] | None = None
    digest: str = ""


async def _pulled(engine: str, image: str, timeout: float) -> Version:
    """The engine's pull downloads only what has changed. Raises LookUpFailed."""
    if image.startswith("localhost/"):  # Podman's name for what belongs to no registry.
        return Version(image)
    stored = await _inspect(engine, image, timeout)
    if stored is not None and not _by_digest(image, stored):
        return Version(image)
    failed, said = await _run((engine, "pull", "--quiet", "--", image), timeout)
    if not failed:
        stored = await _inspect(engine, image, timeout)
        return Version((stored and _by_digest(image, stored)) or image)
    # Docker Hub denies what it does not have, but its library has nothing private.
    is_absent = _NOT_FOUND.search(said) or ("/" not in image and "pull access denied" in said)
    if stored is not None and is_absent:
        return Version(image)
    advice = _WITHOUT_REGISTRY if stored is not None else "Check the image's name and tag"
    raise LookUpFailed(f"{engine}: {tail(said)}\n{advice}. For a private image, run `{engine} login` on the server")


def _by_digest(image: str, stored: _Stored) -> str:
    """Its reference in the registry that its name stands for; empty if it was built or given that name here."""
    name = _HUB.sub("", image.removesuffix(":latest"))
    repositories = {each: each.partition("@")[0] for each in stored.repo_digests or ()}
    if f"localhost/{name}" in repositories.values():
        return ""
    found = [each for each, repository in repositories.items() if f"/{repository}".endswith(f"/{name}")]
    return next((each for each in found if each.endswith(stored.digest)), found[0]) if found else ""


async def _inspect(engine: str, image: str, timeout: float) -> _Stored | None:
    failed, said = await _run((engine, "image", "inspect", "--", image), timeout)
    return None if failed else msgspec.json.decode(said, type=list[_Stored])[0]


async def _run(command: tuple[str, ...], timeout: float) -> tuple[bool, str]:
    """Whether it failed, with its errors if so and otherwise its output. Raises LookUpFailed."""
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*command, stdin=asyncio.subprocess.DEVNULL, stdout=pipe, stderr=pipe)
    try:
        output, errors = await asyncio.wait_for(process.communicate(), timeout)
    except TimeoutError:
        raise LookUpFailed(
            f"{command[0]} timed out after {timeout:g} s; raise the timeout with the server option "
            "--image-build-timeout SECONDS"
        ) from None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    failed = process.returncode != 0
    return failed, (errors if failed else output).decode(errors="replace").strip()
