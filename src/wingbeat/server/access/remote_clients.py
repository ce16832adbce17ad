"""Gives clients that cannot see the storage folder `wingbeat://` URIs, and turns those back into paths.

Without the client plugin such a URI raises an error, where the SDK would read a missing path as an empty Dir.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote

import psutil

from wingbeat.auth import caller
from wingbeat.auth.locations import Locations
from wingbeat.control import Links
from wingbeat.control.data.files import StorageApi, StorageApplication
from wingbeat.control.masking.viewers import Viewers
from wingbeat.control.rpc.codec import intercept, mount
from wingbeat.control.rpc.errors import ErrorInterceptor
from wingbeat.machine.system.socket_owners import peer_uid
from wingbeat.sdk.client.protocol import RETURNS_URIS, SCHEME, STORAGE_HEADER, use_server_uris
from wingbeat.sdk.client.uris import Rewriter
from wingbeat.server.web.gate import is_loopback
from wingbeat.settings.model import Settings
from wingbeat.storage import Storage
from wingbeat.storage.folder import FolderStorage

_TAKES_URIS = frozenset({"UploadInputs", "CreateRun", "DeployTask", "DeployTrigger", "CreateArtifact"})
_APPS = "flyteidl2.app.AppService"


def with_remote_data(
    services: list[Any], storage: Storage, settings: Settings, links: Links, viewers: Viewers
) -> list[Any]:
    """Serve a storage folder to clients that cannot see it. They read a bucket directly."""
    if not isinstance(storage, FolderStorage):
        return services
    remote_clients = RemoteClients(storage.base_uri, settings)
    for service in services:
        intercept(service, remote_clients)
    files = StorageApi(
        storage, Locations(storage.base_uri, settings.domains), links.download_url, viewers.check_download
    )
    return [*services, mount(StorageApplication, files, (ErrorInterceptor(),))]


class RemoteClients:
    """A Connect interceptor. It must run before authorization, which checks the paths in a request."""

    def __init__(self, storage: str, settings: Settings) -> None:
        self._storage, self._mode, self._port = storage, settings.client_data, settings.port or 0
        interfaces = psutil.net_if_addrs().values() if settings.allow_remote else ()
        self._addresses = {each.address for addresses in interfaces for each in addresses}
        # A folder that was chosen explicitly may be a shared mount, which clients without the plugin rely on.
        self._maybe_mounted = settings.client_data == "auto" and bool(settings.storage) and not settings.auth
        self._to_paths = Rewriter(SCHEME + storage, storage)
        folder = Path(storage).resolve()
        self._header = f"{folder.stat().st_ino} {quote(storage)}"
        shared = settings.allow_other_users or settings.allow_remote
        self._private = shared and any(not path.stat().st_mode & 0o011 for path in (folder, *folder.parents))

    async def intercept_unary(self, call_next: Callable[[Any, Any], Awaitable[Any]], request: Any, ctx: Any) -> Any:
        method = ctx.method()
        compressed = method.service_name == _APPS and method.name in ("Create", "Update")
        if compressed or (method.name in _TAKES_URIS and SCHEME.encode() in request.SerializeToString()):
            await asyncio.to_thread(self._to_paths.message, request)
        response = await call_next(request, ctx)
        if method.name in RETURNS_URIS and self._mode != "paths":
            if self._is_remote(ctx):
                await asyncio.to_thread(use_server_uris, method.name, request, response, self._storage)
            else:
                ctx.response_headers()[STORAGE_HEADER] = self._header
        return response

    def _is_remote(self, ctx: Any) -> bool:
        principal, headers = caller(), ctx.request_headers()
        if principal.workload or self._maybe_mounted:
            return False
        if self._mode == "server" or "x-forwarded-for" in headers or "forwarded" in headers:
            return True
        if principal.name:
            return not principal.name.startswith("owner:")
        host, _, port = ctx.client_address().rpartition(":")
        if not is_loopback(host) and host not in self._addresses:
            return True
        return self._private and peer_uid((host, int(port)), (host, self._port)) not in (None, 0, os.getuid())
