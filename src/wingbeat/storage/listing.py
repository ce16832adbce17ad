"""Lists a whole bucket although some of its keys make obstore's listings fail."""

from __future__ import annotations

from typing import Any

import obstore
from obstore.exceptions import BaseError

from wingbeat.storage.answers import is_odd_key
from wingbeat.storage.protocol import SkippedFolder, answer_of

_AFTER_SLASH = "0"
"""The character that follows `.` and `/`. No name that Wingbeat makes for its data sorts before it."""


async def list_around_odd_keys(store: Any, base_uri: str, folder: str, skipped: list[SkippedFolder]) -> list[Any]:
    """obstore's entries for the objects below the key `folder`, which is empty for the root. Each folder that directly
    holds an odd key is added to `skipped`. Without such keys, this is one listing. Raises obstore's other errors."""
    try:
        return list(await obstore.list(store, folder or None).collect_async())
    except BaseError as error:
        _raise_unless_odd_key(error)
        first_key = answer_of(error)  # With a delimiter, the error has only a part of the key.
    try:
        level = await obstore.list_with_delimiter_async(store, folder or None)
    except BaseError as error:
        _raise_unless_odd_key(error)
        uri = f"{base_uri}/{folder}".rstrip("/")
        rest = await _list_after_slash(store, folder)
        skipped.append(SkippedFolder(uri, f"{uri} cannot be listed: {first_key}", hidden=rest is None))
        return rest or []
    found = list(level["objects"])
    for child in level["common_prefixes"]:
        found += await list_around_odd_keys(store, base_uri, child, skipped)
    return found


async def _list_after_slash(store: Any, folder: str) -> list[Any] | None:
    """Starts behind the keys of the forms `FOLDER//NAME` and `FOLDER/./NAME`. None if that is not enough."""
    offset = f"{folder}/{_AFTER_SLASH}".lstrip("/")
    try:
        return list(await obstore.list(store, folder or None, offset=offset).collect_async())
    except BaseError as error:
        _raise_unless_odd_key(error)
    return None


def _raise_unless_odd_key(error: Exception) -> None:
    if not is_odd_key(error):
        raise error
