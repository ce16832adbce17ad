"""Stored files, for previews and downloads. The caller needs a role in the project that owns the file."""

from __future__ import annotations

import datetime as dt
from typing import Any
from urllib.parse import unquote

from wingbeat.auth import ALL_PROJECTS, Role, caller
from wingbeat.auth.locations import Locations
from wingbeat.control import Links
from wingbeat.control.rpc.errors import InvalidRequest, Missing
from wingbeat.sdk.client.protocol import SCHEME
from wingbeat.server.console.query import Query
from wingbeat.server.pages.responses import Answer
from wingbeat.storage import Storage

MAX_PREVIEW = 32 * 2**20
_URL_LIFETIME = dt.timedelta(minutes=5)
_IMAGES = {"png": "png", "jpg": "jpeg", "jpeg": "jpeg", "gif": "gif", "webp": "webp", "svg": "svg+xml"}


class Files:
    def __init__(self, storage: Storage, locations: Locations, links: Links) -> None:
        self._storage, self._locations, self._links = storage, locations, links

    async def listing(self, query: Query) -> dict[str, Any]:
        """The file at `uri`, or the files below it, each with a signed URL."""
        uri = self._authorized(query.uri)
        found = [*await self._storage.existing(uri)] or await self._storage.list(uri)
        if not found:
            raise Missing(f"{uri} is empty, was deleted, or was never written")
        files = []
        for each in map(self._authorized, found[: query.limit]):
            size = (await self._storage.head(each)).size
            files.append({"uri": each, "size": size, "url": self._links.download_url(each, _URL_LIFETIME) + "?save"})
        return {"files": files, "total": len(found)}

    async def content(self, query: Query) -> Answer:
        uri = self._authorized(query.uri)
        try:
            body = await self._storage.get(uri, limit=MAX_PREVIEW)
        except ValueError:
            raise InvalidRequest(f"previews are limited to {MAX_PREVIEW >> 20} MiB; download the file") from None
        image = _IMAGES.get(uri.rpartition(".")[2].lower())
        return Answer(body, f"image/{image}" if image else "application/octet-stream")

    def _authorized(self, uri: str) -> str:
        uri = uri.removeprefix(SCHEME)
        for form in {uri, unquote(uri)}:
            caller().require(Role.VIEWER, self._locations.owner(form) or ALL_PROJECTS, f"reading {uri[:300]}")
        return uri
