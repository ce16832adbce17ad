"""What the things that an earlier result depended on are now."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Protocol, runtime_checkable

import msgspec

from wingbeat.catalog.versions import FileVersions
from wingbeat.control.data.code import SEARCH_PATH, Code, changed_variable, code_of
from wingbeat.control.deployments.tasks import current_specs
from wingbeat.control.recovery.code_comparison import CodeComparison
from wingbeat.control.recovery.edits.verdicts import Ignoring, Verdict
from wingbeat.control.recovery.file_states import FileStates
from wingbeat.control.recovery.input_digests import InputDigests, context_digest
from wingbeat.control.recovery.provenance import DeployedCall, ImageUse, InputFiles, Provenance
from wingbeat.control.recovery.secret_versions import SecretVersions
from wingbeat.database import Database
from wingbeat.resources import ActionId
from wingbeat.resources.dependencies import Dependencies, Read, parse_dependencies
from wingbeat.storage import Storage

Edit = Callable[[Verdict], str]
"""Selects the part of a verdict that concerns a result."""
_SDK_VERSION = re.compile(r"(?<=/flyte:py3\.\d\d)-v[\w.]+$")


@runtime_checkable
class KnownImages(Protocol):
    """`Images` whose contents the server knows."""

    async def change(self, project: str, old: str, new: str, used: Dependencies | None) -> str: ...

    def is_visible(self, project: str, path: str) -> bool: ...


class NewCall(msgspec.Struct, frozen=True, kw_only=True):
    """A call that might use an earlier result. For a trace, `spec` is that of its task."""

    id: ActionId
    spec: bytes
    variables: dict[str, str]
    """Those of its run."""
    caps: str
    input_uri: str
    moment: str
    """See `FileVersions.of`."""
    own_files: InputFiles | None = None
    """If they have been inspected already."""


class Present(msgspec.Struct, frozen=True):
    """The counterpart of a `Provenance`. Its tuples are in the order of those there."""

    call: NewCall
    edit: str = ""
    """How the source that the call can reach differs."""
    edit_of_settings: str = ""
    edit_of_images: str = ""
    """The same, for the source that declares variables, secrets and pods, and for that which declares images."""
    image_change: str = ""
    secrets: tuple[tuple[str, str], ...] = ()
    """The digest and the scope of each."""
    server_variables: dict[str, str] = {}
    file_versions: tuple[str, ...] = ()
    context: str = ""
    mentions_run: bool = False
    """Of a task that did not record what it read: whether its source may read the identity of its run."""
    redeployed: tuple[tuple[str, bool], ...] = ()
    """The deployed tasks that now have other code, and whether only their environment differs."""
    file_states: dict[str, str] = {}
    """Of the files that were observed."""


class Observer:
    """Reads only what a provenance names, and judges nothing."""

    def __init__(
        self, db: Database, storage: Storage, files: FileVersions, secrets: SecretVersions, images: KnownImages | None
    ) -> None:
        self._db = db
        self._files = files
        self._secrets = secrets
        self._images = images
        self.states = FileStates()
        self._code = CodeComparison(storage)
        self._digests = InputDigests(storage)

    async def observe(self, earlier: Provenance, call: NewCall, edit: Edit | None) -> Present:
        """Without `edit`, the source is not compared. Raises Busy and StorageUnavailable."""
        if earlier.missing:
            return Present(call)
        old, new = code_of(earlier.spec), code_of(call.spec)
        images = [(use, use.moved(old, new).image) for use in earlier.images]
        edits, mentions_run = ["", "", ""], False
        if edit is not None and old.bundle != new.bundle:
            edits = await self._edits(earlier, call, edit)
        if edit is not None and earlier.lacks_record:
            mentions_run = bool(earlier.deployed) or (await self._code.edits(old, new)).mentions_run(*new.entry)
        inputs = await self._digests.read(call.input_uri) if Read.CONTEXT in earlier.reads else None
        redeployed = [await self._redeployed(each) for each in earlier.deployed if edit is not None]
        return Present(
            call,
            edit=edits[0],
            edit_of_settings=edits[1],
            # An image that has another name has been compared by its contents.
            edit_of_images=edits[2] if all(use.image == now for use, now in images) else "",
            image_change=await self._image_change(call.id.project, images, old),
            secrets=tuple([await self._secrets.current(call.id.run_id, each) for each in earlier.secrets]),
            server_variables=self._secrets.variables,
            file_versions=tuple([await self._version(call, each) for each in earlier.files]),
            context="" if inputs is None else context_digest(inputs),
            mentions_run=mentions_run,
            redeployed=tuple(filter(None, redeployed)),
            file_states=await self.states.of(earlier.observed.files if earlier.observed else ()),
        )

    async def _edits(self, earlier: Provenance, call: NewCall, edit: Edit) -> list[str]:
        old, new = code_of(earlier.spec), code_of(call.spec)
        found = await self._code.edits(old, new)
        if earlier.observed is not None:
            found = found.for_reader_of(earlier.observed.bundle)
        verdicts = [found.of(*new.entry, ignoring) for ignoring in reversed(Ignoring)]
        paths = {
            (earlier.variables | old.variables).get(SEARCH_PATH),
            (call.variables | new.variables).get(SEARCH_PATH),
        }
        if verdicts[-1].ambiguous and len(paths) > 1:
            return ["the module search path changed", "", ""]
        texts = [edit(each) for each in verdicts]
        return [text if text not in texts[:index] else "" for index, text in enumerate(texts)]

    async def _image_change(self, project: str, images: list[tuple[ImageUse, str]], own: Code) -> str:
        for use, now in images:
            if self._images is not None and use.is_python:
                change = await self._images.change(project, use.image, now, parse_dependencies(use.record))
            else:
                change = "" if _SDK_VERSION.sub("", use.image) == _SDK_VERSION.sub("", now) else "the image changed"
            if change:
                return change if use.image == own.image else f"{change}, in environment {use.environment!r}"
        return ""

    async def _version(self, call: NewCall, files: InputFiles) -> str:
        if call.own_files is not None and call.own_files.uris == files.uris:
            return call.own_files.version
        return await self._files.of(call.id.project, files.uris, call.moment)

    async def _redeployed(self, called: DeployedCall) -> tuple[str, bool] | None:
        """Only the caller's code knows whether it asks for this version or for the latest, so both count."""
        old, found = code_of(called.spec), None
        for spec in await self._db.read(lambda c: current_specs(c, called.task, called.since)):
            new = code_of(spec)
            edits = await self._code.edits(old, new) if old.bundle != new.bundle else None
            if edits and edits.of(*new.entry, Ignoring.ENVIRONMENT).code:
                return called.task.name, False
            if not old.bundle and (old.version, old.parts) != (new.version, new.parts):
                return called.task.name, False
            differs = (old.image, old.images, old.parts) != (new.image, new.images, new.parts)
            if differs or changed_variable(old.variables, new.variables) or (edits and edits.of(*new.entry).code):
                found = called.task.name, True
        return found
