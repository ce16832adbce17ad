"""Switches to `wingbeat://` URIs where the server took this client for a local one, as in a container or a tunnel."""

from __future__ import annotations

import functools
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from connectrpc.client import ResponseMetadata

from ..remote.routes import accessed
from .protocol import RETURNS_URIS, STORAGE_HEADER, use_server_uris


class _Interceptor:
    async def intercept_unary(self, call_next: Callable[[Any, Any], Awaitable[Any]], request: Any, ctx: Any) -> Any:
        method = accessed(ctx.method).name
        if method not in RETURNS_URIS:
            return await call_next(request, ctx)
        with ResponseMetadata() as metadata:
            response = await call_next(request, ctx)
        inode, _, storage = unquote(accessed(metadata.headers).get(STORAGE_HEADER, "")).partition(" ")
        # This machine may have a storage folder of its own at the same path.
        if storage and not (os.access(storage, os.R_OK | os.X_OK) and str(Path(storage).stat().st_ino) == inode):
            use_server_uris(method, request, response, storage)
        return response


def install() -> None:
    from flyte.remote._client.auth._session import SessionConfig

    original = SessionConfig.connect_kwargs

    @functools.wraps(original)
    def connect_kwargs(self: SessionConfig, *args: Any, **kwargs: Any) -> dict[str, Any]:
        arguments = original(self, *args, **kwargs)
        return {**arguments, "interceptors": (_Interceptor(), *arguments.get("interceptors", ()))}

    SessionConfig.connect_kwargs = connect_kwargs  # type: ignore[method-assign]
