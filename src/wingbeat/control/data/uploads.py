"""Notices uploaded files that have changed. The path of such a file contains the digest of its content."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

from wingbeat.catalog.locations import in_literals
from wingbeat.control.rpc.errors import NotNow
from wingbeat.storage import ObjectMissing, OutsideStorage, Storage
from wingbeat.storage.layout import CONTENT_FOLDER, content_folder
from wingbeat.storage.transfer import digest_of

VERIFY_BYTES = 256 << 20
"""A request reads no more than this."""


async def first_damaged(storage: Storage, *uris: str) -> str:
    """One of these whose content is not what was uploaded, or empty. Whoever reads a missing one reports that."""
    budget = VERIFY_BYTES
    for uri in uris:
        parts = (storage.relative(uri) or "").split("/")  # uploads/ORG/PROJECT/DOMAIN/DIGEST/NAME
        if parts[0] != "uploads" or len(parts) != 6 or not CONTENT_FOLDER.fullmatch(parts[4]):
            continue
        with contextlib.suppress(ObjectMissing, OutsideStorage):
            if (size := (await storage.head(uri)).size) <= budget:
                budget -= size
                if content_folder(bytes.fromhex(await asyncio.to_thread(digest_of, storage, uri))) != parts[4]:
                    return uri
    return ""


async def check_copied_inputs(storage: Storage, inputs: Any) -> None:
    """For a rerun, whose client uploads nothing. Raises NotNow."""
    uris = {each.uri for each in in_literals(named.value for named in inputs.literals)}
    if damaged := await first_damaged(storage, *uris):
        raise NotNow(
            f"the input file {damaged} is truncated, or was changed after its upload. Upload it again by starting a "
            "run with it"
        )
