"""What callers below the runner role read of a project: the one place that masks it."""

from __future__ import annotations

import asyncio
import contextlib
import posixpath
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from typing import Any, cast
from urllib.parse import unquote

import msgspec
from cachetools import TTLCache
from flyteidl2.task.common_pb2 import Inputs, Outputs
from google.protobuf.message import DecodeError

from wingbeat.auth import ALL_PROJECTS, Denied, Role, caller
from wingbeat.auth.locations import Locations
from wingbeat.auth.rules import RPC_RULES, project_of
from wingbeat.control.masking.archive import SecretArchive
from wingbeat.control.masking.messages import MessageMask
from wingbeat.control.masking.runs import REREAD_SECONDS
from wingbeat.control.rpc.errors import NotNow
from wingbeat.plugins.common.mask import NO_MASK, Mask, mask_of
from wingbeat.storage import Storage
from wingbeat.storage.protocol import MAX_READ_BYTES

CurrentValues = Callable[[str], Awaitable[Iterable[bytes]]]
"""Of all secrets that the tasks of a project can get. Raises NotNow."""

_REMEMBERED_PROJECTS = 1024
_MESSAGES: dict[str, Any] = {"inputs.pb": Inputs, "outputs.pb": Outputs}
_OWN_FILES = (".pb", "report.html", ".log")
"""How the names of the files end that the SDK and the server write about an action."""
_JOURNAL = re.compile(r"/journal-[^/]+/[^/]+\.jsonl$")
"""Of a task's replay, with the outcomes of its traces."""
_UNMASKED_SERVICES = ("flyteidl2.task.TaskService", "flyteidl2.workflow.TranslatorService")
"""A runner of another project executes what the first returns. The second repeats its request, so a mask would confirm
a guess; what it reads comes from `storage`."""


class Viewers:
    """Masks a project's secrets for a caller who may view it, but not run tasks in it. A runner can read any of them.

    Data moves between runs, so the mask has the project's current secrets and those that its runs have used. Stored
    data is masked as it is read from `storage`, before anything shortens, compares or encodes it. As an interceptor and
    with `json`, it also masks responses, for the prompts and specifications in them and the records of old runs."""

    def __init__(self, storage: Storage, locations: Locations, archive: SecretArchive, current: CurrentValues) -> None:
        self._storage = storage
        self._locations = locations
        self._archive = archive
        self._read_current = current
        self._current: TTLCache[str, frozenset[bytes]] = TTLCache(_REMEMBERED_PROJECTS, REREAD_SECONDS)
        self.storage = cast(Storage, _ViewedStorage(storage, self._masked_file))
        """For everything that answers a request with stored data."""

    async def check_download(self, uri: str) -> None:
        """Call it before signing a URL, whose download cannot be masked. Raises Denied."""
        path = _normalized(uri)
        if not ((path.endswith(_OWN_FILES) or _JOURNAL.search(path)) and await self._mask_of_file(uri)):
            return
        with contextlib.suppress(ValueError):  # One that is too large to check is refused too.
            data = await self._storage.get(uri, limit=MAX_READ_BYTES)
            if await self._masked_file(uri, data) == data:
                return
        raise Denied(
            f"{uri[:300]} may hold a secret, so downloading it needs the runner role; see it with its secrets masked "
            "in the console, or with `flyte get io`"
        )

    async def json(self, project: str, response: Any) -> Any:
        """The response of a route about `project`, or without one a list of objects that each name theirs."""
        if not project and not caller().may(Role.RUNNER, ALL_PROJECTS):
            return await self._json_of_projects(response)
        if not (mask := await self.mask_for_caller(project)):
            return response
        return await asyncio.to_thread(MessageMask(mask, self._storage.base_uri).json, response)

    async def _json_of_projects(self, response: Any) -> Any:
        plain = msgspec.json.decode(msgspec.json.encode(response))
        objects = list(_with_project(plain))
        masks = {name: await self.mask_for_caller(name) for name in {each["project"] for each in objects}}

        def mask_objects() -> None:
            for each in objects:
                if mask := masks[each["project"]]:
                    each.update(MessageMask(mask, self._storage.base_uri).json(each))

        await asyncio.to_thread(mask_objects)
        return plain

    async def intercept_unary(self, call_next: Callable[[Any, Any], Awaitable[Any]], request: Any, ctx: Any) -> Any:
        response = await call_next(request, ctx)
        return await self._message(_viewed_project(request, ctx.method()), response)

    async def intercept_server_stream(
        self, call_next: Callable[[Any, Any], Any], request: Any, ctx: Any
    ) -> AsyncIterator[Any]:
        project = _viewed_project(request, ctx.method())
        async with contextlib.aclosing(call_next(request, ctx)) as stream:
            async for message in stream:
                yield await self._message(project, message)

    async def _message(self, project: str, message: Any) -> Any:
        if not (mask := await self.mask_for_caller(project)):
            return message
        return await asyncio.to_thread(MessageMask(mask, self._storage.base_uri).response, message)

    async def mask_for_caller(self, project: str) -> Mask:
        principal = caller()
        if not project or principal.may(Role.RUNNER, project) or not principal.may(Role.VIEWER, project):
            return NO_MASK
        return await self.mask_of_project(project)

    async def _mask_of_file(self, uri: str) -> Mask:
        """Runs of any project may use a location that belongs to none, and their runners need it whole."""
        principal = caller()
        if principal.may(Role.RUNNER, ALL_PROJECTS):
            return NO_MASK
        owner = self._locations.owner(uri) or ALL_PROJECTS
        if owner != ALL_PROJECTS:
            return await self.mask_for_caller(owner)
        if any(role >= Role.RUNNER for role in principal.roles.values()):
            return NO_MASK
        return await self.mask_of_project(ALL_PROJECTS)

    async def mask_of_project(self, project: str) -> Mask:
        if (current := self._current.get(project)) is None:
            try:
                current = frozenset(await self._read_current(project))
            except NotNow:  # The archive has every value that a task was given.
                current = frozenset()
            self._current[project] = current
        values = current | await self._archive.of_project(project)
        return await asyncio.to_thread(mask_of, values) if values else NO_MASK

    def digest_of(self, mask: Mask) -> str:
        return self._archive.digest_of(mask.values)

    async def _masked_file(self, uri: str, data: bytes) -> bytes:
        if not (mask := await self._mask_of_file(uri)):
            return data
        path = _normalized(uri)
        if _JOURNAL.search(path):
            raise Denied(
                f"{uri[:300]} has pickles, in which secrets cannot be masked; reading it needs the runner role"
            )
        return await asyncio.to_thread(self._masked_content, posixpath.basename(path), data, mask)

    def _masked_content(self, name: str, data: bytes, mask: Mask) -> bytes:
        """A task's binary file, such as an image, stays as it is: a mask would only damage it."""
        if kind := _MESSAGES.get(name):
            with contextlib.suppress(DecodeError):
                stored = kind.FromString(data)
                masked = MessageMask(mask, self._storage.base_uri).message(stored)
                return data if masked == stored else bytes(masked.SerializeToString(deterministic=True))
        is_binary = b"\0" in data and not name.endswith(_OWN_FILES)
        return data if is_binary else mask.mask(data)


class _ViewedStorage:
    """A `Storage` whose `get` returns what the current caller may see."""

    def __init__(self, storage: Storage, masked: Callable[[str, bytes], Awaitable[bytes]]) -> None:
        self._storage = storage
        self._masked = masked

    async def get(self, uri: str, *, limit: int = 0) -> bytes:
        return await self._masked(uri, await self._storage.get(uri, limit=limit))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._storage, name)


def _normalized(uri: str) -> str:
    """However the caller has spelled it."""
    return posixpath.normpath(unquote(uri)).lower()


def _with_project(value: Any) -> Iterator[dict[str, Any]]:
    """The outermost objects of a JSON value that name a project."""
    if isinstance(value, dict) and isinstance(value.get("project"), str) and value["project"]:
        yield value
    elif isinstance(value, dict | list):
        for each in value.values() if isinstance(value, dict) else value:
            yield from _with_project(each)


def _viewed_project(request: Any, method: Any) -> str:
    """The project of an RPC whose response may need a mask, or else nothing."""
    if caller().may(Role.RUNNER, ALL_PROJECTS) or method.service_name in _UNMASKED_SERVICES:
        return ""
    rule = RPC_RULES.get(f"/{method.service_name}/{method.name}")
    if rule is None or rule.role is not Role.VIEWER:
        return ""
    return next(map(project_of, rule.targets(request)), "")
