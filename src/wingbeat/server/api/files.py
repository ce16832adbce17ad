"""Stored files: previews, downloads and reports."""

from __future__ import annotations

import contextlib
import datetime as dt
from typing import TypedDict
from urllib.parse import unquote

from wingbeat.auth import ALL_PROJECTS, Role, caller
from wingbeat.auth.locations import Locations
from wingbeat.control import Links
from wingbeat.control.masking.viewers import Viewers
from wingbeat.control.rpc.errors import InvalidRequest, Missing
from wingbeat.sdk.client.protocol import SCHEME
from wingbeat.server.api.query import FileQuery
from wingbeat.server.api.report_hosts import policy_allowing, with_listener
from wingbeat.server.api.runs import chosen_record
from wingbeat.server.api.site import Pages, Problem
from wingbeat.server.web.asgi import TEXT
from wingbeat.server.web.responses import HTML, REPORT_POLICY, Request, Response
from wingbeat.storage import ObjectMissing, OutsideStorage, Storage, StorageUnavailable

MAX_PREVIEW = 32 * 2**20
MAX_REPORT = 64 * 2**20
_URL_LIFETIME = dt.timedelta(minutes=5)
_FRAME_FORMATS = ("parquet", "csv")
_IMAGES = {"png": "png", "jpg": "jpeg", "jpeg": "jpeg", "gif": "gif", "webp": "webp", "svg": "svg+xml"}


class File(TypedDict):
    """`name` is the path within the folder, and ends with the name under which `url` saves the file."""

    name: str
    uri: str
    size: int
    url: str


class FileList(TypedDict):
    files: list[File]
    total: int


class Files:
    """The caller needs a role in the project that owns the file, whichever project the route names."""

    def __init__(self, viewers: Viewers, locations: Locations, links: Links) -> None:
        self.viewers = viewers
        self._storage, self._locations, self._links = viewers.storage, locations, links

    async def listing(self, query: FileQuery) -> FileList:
        """The file at `uri`, or the files below it, each with a signed URL."""
        uri = self.authorized(query.uri)
        found = [*await self._storage.existing(uri)] or await self._storage.list(uri)
        if not found:
            raise Missing(f"{uri} is empty, was deleted, or was never written")
        files: list[File] = []
        for each in map(self.authorized, found[query.start : query.start + query.limit]):
            # A pipe, a broken link or a name that is not UTF-8 does not hide the other files.
            with contextlib.suppress(ObjectMissing, OutsideStorage, UnicodeError):
                each.encode()
                await self.viewers.check_download(each)
                size, url = (await self._storage.head(each)).size, self._links.download_url(each, _URL_LIFETIME)
                files.append(_file(each, uri, size, url, query.format))
        return {"files": files, "total": len(found)}

    async def content(self, query: FileQuery) -> Response:
        uri = self.authorized(query.uri)
        try:
            body = await self._storage.get(uri, limit=MAX_PREVIEW)
        except ValueError:
            raise InvalidRequest(f"previews are limited to {MAX_PREVIEW >> 20} MiB; download the file") from None
        image = _IMAGES.get(uri.rpartition(".")[2].lower())
        return Response(body, f"image/{image}" if image else "application/octet-stream")

    def authorized(self, uri: str) -> str:
        """As the storage names it. Raises Denied."""
        uri = uri.removeprefix(SCHEME)
        for form in {uri, unquote(uri)}:
            caller().require(Role.VIEWER, self._locations.owner(form) or ALL_PROJECTS, f"reading {uri[:300]}")
        return uri


def _file(uri: str, listed: str, size: int, url: str, format: str) -> File:
    """The SDK names the parts of a data frame `00000` and so on, which no program would open."""
    own_name = uri.rpartition("/")[2]
    folder = listed.rstrip("/") + "/"
    name = uri.removeprefix(folder) if uri.startswith(folder) else own_name
    extension = f".{format}" if format in _FRAME_FORMATS and "." not in own_name else ""
    return {"name": name + extension, "uri": uri, "size": size, "url": f"{url}?save{extension}"}


async def report(pages: Pages, request: Request) -> Response:
    """With `external=1` it may reach the allowed hosts. With `framed=1` it tells the console what was blocked."""
    try:
        record = await chosen_record(pages, request)
        number = request.number("attempt", record.attempts, least=1)
        uri = next((each.report_uri for each in await pages.records.attempts(record.id) if each.attempt == number), "")
        if not uri:
            raise Problem(404, "Report not found", f"Attempt {number} of action {record.id.action} produced no report.")
        html = (await sandboxed(pages.storage, uri, HTML, "report")).body
        # A report that navigates to this URL by itself does so from an opaque origin.
        consented = request.number("external", 0) and request.headers.get(b"sec-fetch-site") != b"cross-site"
        policy = policy_allowing(pages.report_hosts if consented else ())
        return Response(with_listener(html) if request.number("framed", 0) else html, HTML, policy)
    except Problem as problem:
        # Reports are shown in a frame, which the error page's policy forbids.
        return Response(problem.text.encode("utf-8", "replace"), TEXT, REPORT_POLICY, problem.status)


async def sandboxed(storage: Storage, uri: str, content_type: str, what: str) -> Response:
    """A user's file, for display in the browser. Raises Problem."""
    try:
        return Response(await storage.get(uri, limit=MAX_REPORT), content_type, REPORT_POLICY)
    except ObjectMissing:
        raise Problem(404, f"No {what} found", f"The file {uri} does not exist or was deleted.") from None
    except OutsideStorage as error:
        raise Problem(404, f"The {what} is not shown", str(error)) from None
    except StorageUnavailable as error:
        raise Problem(503, "The storage is unavailable", str(error)) from None
    except ValueError as error:
        raise Problem(404, f"The {what} is too large to be shown", str(error)) from None
