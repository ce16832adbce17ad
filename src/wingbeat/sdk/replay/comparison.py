"""Compares the inputs of two calls by what they mean, and describes where they differ.

Three things differ between launches without meaning anything: the paths at which the task stores data (with the
name of a temporary file or folder), its local folders, and the stack frames in a traceback.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import itertools
import re
from collections.abc import Callable, Container, Iterable, Iterator
from importlib import import_module
from typing import Any, NamedTuple

from ..runtime.secret_values import MASK
from ..values.metadata import OFFSET_KEY, keys_of, time_of, with_sorted_keys
from .contract import without_random_part
from .history import NO_FOLDERS, Folders
from .journal import PARALLEL_READS, files_in, is_local, read
from .pickles import content_digest

SHOWN = 120
"""Characters of a value in a message."""
_DRAWN = r"/(?:download-|flyte-tmp-|tmp)[a-z0-9_]{8}(?!\w)(?:/[0-9a-f]{32})?"
"""After a local folder: the random names of a download, or from `tempfile`."""
_FRAMES = re.compile(r'Traceback \(most recent call last\):\n|^[ |]*File ".*", line \d+.*\n(?:[ |]*    .*\n)*', re.M)


class Pickled(NamedTuple):
    """A value that the SDK has pickled: in the inputs, or in a stored file."""

    data: bytes = b""
    uri: str = ""


class Summary(str):
    """Stands for a value that cannot be shown."""

    def __repr__(self) -> str:
        return str(self)


class Decoded(dict[str, Any]):
    """The inputs of a call as plain Python values, by name."""

    arguments: Any = ()
    """The task's own objects, for a call of this launch."""
    context: dict[str, str]
    """Its `custom_context`."""

    def sets(self) -> set[frozenset[Any]]:
        """Those in its dataclasses and models, which the SDK serializes as lists in any order."""
        found, seen, pending = set(), set(), [self.arguments]
        for value in pending:
            if type(value) in (set, frozenset):
                found.add(frozenset(getattr(each, "value", each) for each in value))
            elif id(value) not in seen:
                seen.add(id(value))
                is_model = hasattr(value, "__dataclass_fields__") or hasattr(value, "__pydantic_fields_set__")
                inner = getattr(value, "__dict__", ()) if is_model else value
                pending += inner.values() if isinstance(inner, dict) else inner if type(inner) in (list, tuple) else ()
        return found


def decode(serialized: bytes, arguments: Any = ()) -> Decoded:
    """Of serialized `Inputs`."""
    inputs = import_module("flyteidl2.task.common_pb2").Inputs.FromString(serialized)
    values = Decoded({each.name: _plain(each.value) for each in inputs.literals})
    values.arguments = arguments
    values.context = {each.key: each.value for each in inputs.context}
    return values


def _plain(literal: Any) -> Any:
    if literal.HasField("collection"):
        return [_plain(each) for each in literal.collection.literals]
    if literal.HasField("map"):
        return {key: _plain(literal.map.literals[key]) for key in keys_of(literal)}
    kind = literal.scalar.WhichOneof("value")
    value = getattr(literal.scalar, kind) if kind else literal
    if kind == "primitive" and (field := value.WhichOneof("value")):
        if OFFSET_KEY in literal.metadata:
            return time_of(literal).isoformat()
        value = getattr(value, field)
        return value.ToJsonString() if field in ("datetime", "duration") else value
    if kind == "union":
        return _plain(value.value)
    if kind == "blob" and value.metadata.type.format == "PythonPickle":
        return Pickled(uri=value.uri)
    if kind in ("blob", "structured_dataset"):
        return value.uri
    if kind == "binary" and value.tag == "msgpack":
        return import_module("msgpack").unpackb(value.value, strict_map_key=False, use_list=False)
    if kind == "binary":
        return Pickled(value.value) if value.value[:1] == b"\x80" and not value.tag else value.value
    if kind == "none_type":
        return None
    return with_sorted_keys(import_module("google.protobuf.json_format").MessageToDict(value))


def is_reordered(old: Any, new: Any) -> bool:
    """Whether a dict in the decoded inputs has the same keys in another order."""
    if isinstance(old, dict) and isinstance(new, dict) and old.keys() == new.keys():
        return list(old) != list(new) or any(is_reordered(old[key], new[key]) for key in new)
    return isinstance(old, (list, tuple)) and isinstance(new, (list, tuple)) and any(map(is_reordered, old, new))


def _leaves(value: Any) -> Iterator[Any]:
    if isinstance(value, dict):
        value = [*value, *value.values()]
    if isinstance(value, (list, tuple)) and not isinstance(value, Pickled):
        for each in value:
            yield from _leaves(each)
    else:
        yield value


class Comparison:
    """Turns inputs into views, which are equal if the inputs mean the same. Stored data is read once, and only here."""

    def __init__(self, raw_data: str, filled: Iterable[str] = ()) -> None:
        """`raw_data` has the folders of the action's attempts. The `filled` attributes of pickles are disregarded."""
        self.filled = set(filled)
        self._stored = re.compile(re.escape(raw_data) + r"/\d+/[0-9a-f]{32}")
        self._digests: dict[str, str] = {}

    def stored_paths(self, data: str | bytes) -> list[str]:
        """Those in `data` that a launch of this action has drawn."""
        return self._stored.findall(data.decode(errors="replace") if isinstance(data, bytes) else data)

    def without_locations(self, text: str, folders: Folders) -> str:
        """Without the folders and stored paths that each launch gets anew."""
        return _without(folders, self._stored.sub("<stored data>", text))

    def may_differ(self, inputs: dict[str, Any]) -> bool:
        """Whether they have stored data or pickles, whose bytes differ between launches."""
        texts = (each for each in _leaves(inputs) if isinstance(each, (str, Pickled)))
        return any(isinstance(each, Pickled) or self._stored.search(each) for each in texts)

    async def view(
        self,
        inputs: dict[str, Any],
        folders: Folders = NO_FOLDERS,
        *,
        unpickle: bool = False,
        sets: Container[Any] = (),
    ) -> dict[str, Any]:
        """`folders` are disregarded. `unpickle` also disregards how a value was pickled."""
        pickles: dict[Pickled, bytes] = {}
        temporary: set[str] = set()
        for leaf in _leaves(inputs):
            if isinstance(leaf, Pickled):
                if unpickle and (leaf.data or self._stored.match(leaf.uri)):
                    pickles[leaf] = leaf.data or await read(leaf.uri)
                leaf = pickles.get(leaf) or leaf.data or leaf.uri
            for path in self.stored_paths(leaf) if isinstance(leaf, (str, bytes)) else ():
                if path not in self._digests:
                    self._digests[path] = await _content_digest(path)
                rest = (leaf.decode(errors="replace") if isinstance(leaf, bytes) else leaf).partition(path)[2]
                if rest.startswith("/") and without_random_part(rest[:13]) != rest[:13]:
                    temporary.add(rest[1:12])

        def text(value: str) -> str:
            value = self._stored.sub(lambda path: f"<stored data {self._digests.get(path[0], path[0])}>", value)
            if temporary:  # A `File` or `Dir` also has it as its name.
                value = re.sub(r"tmp\w{8}", lambda name: "tmp" if name[0] in temporary else name[0], value)
            value = _FRAMES.sub("", value) if "Traceback" in value or ", line " in value else value
            return _without(folders, value)

        def normal(value: Any) -> Any:
            if isinstance(value, Pickled):
                data = value.data or text(value.uri).encode()
                digest = _value_digest(pickles[value], text, self.filled) if value in pickles else _digest(data)
                return Summary(f"<pickled value {digest}>")
            if isinstance(value, dict):
                return {normal(key): normal(each) for key, each in value.items()}
            with contextlib.suppress(TypeError):  # Its items are not hashable.
                if sets and type(value) is tuple and frozenset(value) in sets:
                    value = sorted(value, key=repr)
            if isinstance(value, (list, tuple)):
                return tuple(map(normal, value))
            return text(value) if isinstance(value, str) else value

        if not isinstance(inputs, Decoded):  # A question, whose dicts come from Protobuf.
            inputs = {name: with_sorted_keys(value) for name, value in inputs.items()}
        return {name: normal(value) for name, value in inputs.items()}


def _without(folders: Folders, text: str) -> str:
    """The longest folder goes first, because one may be inside another."""
    named = zip(folders, (".", "$TMPDIR", "<downloads>"), strict=True)
    for folder, name in sorted(named, key=lambda each: -len(each[0])):
        if len(folder) > 1 and folder in text:
            text = re.sub(re.escape(folder) + _DRAWN, f"{name}/*", text).replace(folder, name)
    return text


def _digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:16]


def view_digest(view: dict[str, Any]) -> str:
    return _digest(repr(view).encode())


def _file_digest(path: str) -> bytes:
    digest = hashlib.sha256()
    with open(path, "rb", buffering=0) as file:
        while chunk := file.read(2**20):
            digest.update(chunk)
    return digest.digest()


async def _object_digest(uri: str) -> bytes:
    if is_local(uri):
        return await asyncio.to_thread(_file_digest, uri.removeprefix("file://"))
    digest = hashlib.sha256()
    async for chunk in import_module("flyte.storage").get_stream(uri):
        digest.update(chunk)
    return digest.digest()


async def _content_digest(uri: str) -> str:
    """Of the names and bytes of the files at or below `uri`."""
    names, digests = await files_in(uri), []
    for start in range(0, len(names), step := PARALLEL_READS // 4):
        digests += await asyncio.gather(*(_object_digest(uri + name) for name in names[start : start + step]))
    names = [without_random_part(name) for name in names]
    return _digest(repr(list(zip(names, digests, strict=True))).encode())


def _value_digest(data: bytes, text: Callable[[str], str], ignored: Container[str]) -> str:
    try:
        return _digest(content_digest(data, text, ignored))
    except Exception:  # Unpickling runs the code of its classes.
        return _digest(data)


def describe(old: dict[str, Any], new: dict[str, Any], mask: Callable[[str], str]) -> str:
    """The first input that differs between two views, with both values."""
    name = next((name for name in new if repr(old.get(name)) != repr(new[name])), None)
    if name is None:
        return "its inputs are the same, but not its options"
    before: Any = old.get(name)
    now = new[name]
    while (key := _differing_key(before, now)) is not None:
        name, before, now = f"{name}[{key[0]!r}]", before[key[0]], now[key[0]]
    was, shown = (mask(repr(list(each) if type(each) is tuple else each)) for each in (before, now))
    if MASK in shown and MASK not in was:
        was = MASK  # It may be a secret that has since been rotated.
    same = sum(1 for _ in itertools.takewhile(bool, map(str.__eq__, was, shown)))
    start = max(same - SHOWN // 2, 0) if max(len(was), len(shown)) > SHOWN else 0
    return f"`{mask(name)}` was {_excerpt(was, start)}, and is now {_excerpt(shown, start)}"


def _excerpt(text: str, start: int) -> str:
    return "..." * bool(start) + text[start : start + SHOWN] + "..." * (len(text) > start + SHOWN)


def _differing_key(old: Any, new: Any) -> tuple[Any] | None:
    """Of two containers with the same keys, unless they are short enough to be shown whole."""
    if isinstance(old, dict) and isinstance(new, dict) and old.keys() == new.keys():
        keys = list(new)
    elif type(old) is type(new) is tuple and len(old) == len(new) and len(repr(new)) > SHOWN:
        keys = list(range(len(new)))
    else:
        return None
    return next(((key,) for key in keys if repr(old[key]) != repr(new[key])), None)
