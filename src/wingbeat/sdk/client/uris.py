"""Rewrites storage URIs inside Flyte messages."""

from __future__ import annotations

import base64
import gzip
import json
import re
import zlib
from collections.abc import Callable, MutableMapping
from typing import Any

import msgpack
from google.protobuf.message import Message

_URI_HOLDERS = ("flyteidl2.core.Blob", "flyteidl2.core.StructuredDataset")
_MAX_PARAMETERS = 16 << 20


class Rewriter:
    """Replaces the prefix `old` with `new` in every string, or with `values_only` just in the URIs of File, Dir and
    DataFrame values. Only whole path components match."""

    def __init__(self, old: str, new: str, *, values_only: bool = False) -> None:
        self.old, self.new = old, new
        self._values_only = values_only
        start = r"^(?:local://|file://)?" if values_only else r"(?:(?<![\w./-])|(?<=://))"
        self._pattern = re.compile(start + re.escape(old) + r"(?![\w.-])")

    def text(self, text: str) -> str:
        return self._pattern.sub(lambda _: self.new, text) if self.old in text else text

    def message(self, message: Any) -> bool:
        """Rewrite a protobuf message in place; returns whether it changed."""
        kind = message.DESCRIPTOR.full_name
        if kind == "flyteidl2.core.Binary":
            return message.tag == "msgpack" and _update(message, "value", self.msgpack)
        if kind in _URI_HOLDERS:
            return _update(message, "uri", self.text)
        changed = False
        for field, value in message.ListFields():
            if isinstance(value, Message):
                changed |= self.message(value)
            elif isinstance(value, str):
                changed |= not self._values_only and _update(message, field.name, self.text)
            elif field.type in (field.TYPE_MESSAGE, field.TYPE_STRING):
                changed |= self._items(value, self._argument if field.name in ("args", "command") else self.text)
        return changed

    def _items(self, items: Any, rewrite: Callable[[str], str]) -> bool:
        changed = False
        for key in list(items) if isinstance(items, MutableMapping) else range(len(items)):
            item = items[key]
            if isinstance(item, Message):
                changed |= self.message(item)
            elif isinstance(item, str) and not self._values_only and (new := rewrite(item)) != item:
                items[key], changed = new, True
        return changed

    def _argument(self, argument: str) -> str:
        """The SDK passes an app's parameters as one argument: JSON, gzipped, in base64."""
        if not argument.startswith("H4sI"):
            return self.text(argument)
        try:
            old = zlib.decompressobj(31).decompress(base64.b64decode(argument), _MAX_PARAMETERS).decode()
            new = self.json(old)
        except (ValueError, RecursionError, zlib.error):
            return argument
        return argument if new == old else base64.b64encode(gzip.compress(new.encode(), mtime=0)).decode()

    def json(self, text: str) -> str:
        old = json.loads(text)
        new = self.value(old)
        return text if new == old else json.dumps(new, separators=(",", ":"), ensure_ascii=False)

    def msgpack(self, data: bytes) -> bytes:
        if self.old.encode() not in data:
            return data
        try:
            old = msgpack.unpackb(data, use_list=False, strict_map_key=False)  # An array can be a key.
            new = self.value(old)
            return data if new == old else bytes(msgpack.packb(new))
        except (msgpack.UnpackException, ValueError, TypeError, RecursionError):
            return data

    def value(self, value: Any) -> Any:
        """A rewritten copy of decoded JSON, YAML or msgpack."""
        if isinstance(value, list):
            return [self.value(item) for item in value]
        if type(value) is tuple:  # not msgpack.ExtType, which is a named tuple
            return tuple(map(self.value, value))
        if not isinstance(value, dict):
            return self.text(value) if isinstance(value, str) and not self._values_only else value
        if self._values_only:
            # How the SDK serializes these types inside dataclasses and Pydantic models.
            for key, fields in (("path", {"name", "format", "hash"}), ("uri", {"format"})):
                if isinstance(value.get(key), str) and fields <= value.keys():
                    return {**value, key: self.text(value[key])}
        return {self.value(key): self.value(item) for key, item in value.items()}


def _update(message: Any, field: str, rewrite: Callable[[Any], Any]) -> bool:
    old = getattr(message, field)
    if (new := rewrite(old)) == old:
        return False
    setattr(message, field, new)
    return True
