"""Gives `flyte proxy app` the client's credentials. SDK 2.12.1 drops the client secret and the CA there, and starts a
login even for a server without authentication."""

from __future__ import annotations

import sys
from typing import Any

from flyte._initialize import get_client
from flyte.remote._client.auth._authenticators.factory import get_async_authenticator
from flyte.remote._client.auth._client_config import RemoteClientConfigStore


def _build_authenticator(cfg: Any) -> Any:
    session = get_client().session_config
    options: dict[str, Any] = {"auth_type": "Passthrough"} if session.insecure else dict(session.auth_kwargs)
    store = RemoteClientConfigStore(session.endpoint, http_client=session.http_client)
    return get_async_authenticator(
        session.endpoint, store, insecure_skip_verify=session.insecure_skip_verify, **options
    )


def install() -> None:
    vars(sys.modules["flyte.cli._proxy"])["_build_authenticator"] = _build_authenticator
