"""The SDK makes a debugger's link of `https://`, the server's host name and the link's path, even without TLS."""

from __future__ import annotations

import re
from importlib import import_module
from typing import Any

_OURS = re.compile(r"(?::\d+)?(/v2/domain/.*/debugger)")


def install() -> None:
    client: Any = import_module("flyte._debug.client")
    original = client._build_full_url

    def build_full_url(endpoint: str, uri: str) -> Any:
        if found := _OURS.fullmatch(uri):
            return import_module("flyte._initialize").get_client().session_config.endpoint.rstrip("/") + found[1]
        return original(endpoint, uri)

    client._build_full_url = build_full_url
