"""The second key of a cached call, in which its input data counts by content. `input_digests.py` has the rule."""

from __future__ import annotations

from functools import partial
from typing import Any, NamedTuple

from cachetools import LRUCache

from wingbeat.catalog.locations import in_literals
from wingbeat.catalog.outputs import ContentKey
from wingbeat.control.data.cachekeys import key_with
from wingbeat.control.recovery.input_digests import CONTENT_BYTES, Files, InputDigests
from wingbeat.engine import parse_template
from wingbeat.resources import TaskAction

MAX_FILES = 1000
"""With CONTENT_BYTES, what the server reads at most for one call. Unlike a recovery, every run uses the cache."""
_REMEMBERED = 20_000


class ContentKeys:
    """A call has no such key if its data is too large, or if its client has computed a key of its own.

    Its methods raise StorageUnavailable."""

    def __init__(self, digests: InputDigests) -> None:
        self._digests = digests
        self._too_large: LRUCache[str, None] = LRUCache(_REMEMBERED)
        """So that a fan-out lists a large folder once."""

    def uris(self, action: TaskAction, literals: list[Any]) -> list[str]:
        """The data in these inputs that may count by content. A hash stands for its data already."""
        return self._digests.comparable((each for each in in_literals(literals) if not each.hashed), action.id.project)

    async def of(self, action: TaskAction) -> ContentKey | None:
        """It lists the files, and reads none yet."""
        template = parse_template(action.spec.task_template)
        inputs = await self._digests.read(action.spec.input_uri)
        if inputs is None or key_with(action, template, inputs) != action.spec.cache_key:
            return None
        found = await self._within_limits(self.uris(action, counted_literals(action, inputs)))
        if not found:
            return None
        call = _Call(action, template, inputs, found)
        shape = key_with(action, template, self._digests.by_shape(inputs, found))
        versions = await self._digests.versions(found)
        return ContentKey(shape, hash(tuple(versions.values())), partial(self._content, call, versions))

    async def _within_limits(self, uris: list[str]) -> Files:
        if len(uris) > MAX_FILES:
            return {}
        found = await self._digests.files([uri for uri in uris if uri not in self._too_large])
        for uri in [uri for uri, files in found.items() if len(files) > MAX_FILES]:
            self._too_large[uri] = None
            del found[uri]
        sizes = [size for files in found.values() for size in files.values()]
        return found if len(sizes) <= MAX_FILES and sum(sizes) <= CONTENT_BYTES else {}

    async def _content(self, call: _Call, versions: dict[str, str]) -> str:
        inputs = await self._digests.by_content(call.inputs, call.files, versions)
        is_unchanged = await self._digests.versions(call.files) == versions
        return key_with(call.action, call.template, inputs) if is_unchanged else ""


class _Call(NamedTuple):
    """A cached call, with the files of its inputs."""

    action: TaskAction
    template: Any
    inputs: Any
    files: Files


def counted_literals(action: TaskAction, inputs: Any) -> list[Any]:
    """The inputs that the cache does not ignore, in the order of their names."""
    ignored = parse_template(action.spec.task_template).metadata.cache_ignore_input_vars
    return [each.value for each in sorted(inputs.literals, key=lambda each: each.name) if each.name not in ignored]
