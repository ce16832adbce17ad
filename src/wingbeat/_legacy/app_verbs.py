"""The released entry point and helpers of /wingbeat/apps."""

from __future__ import annotations

from typing import Any

import msgspec

from wingbeat.apps.service import AppServing
from wingbeat.server.console.apps import AppRequest
from wingbeat.server.console.routes import APPS
from wingbeat.server.web.asgi import Receive, Send, respond
from wingbeat.server.web.routing import Mounts

PREFIX = APPS.prefix
MAX_BODY = 64 * 1024
Ask = AppRequest


def app_verbs(serving: AppServing) -> Mounts:
    return APPS.bind(serving)


async def read_body(receive: Receive) -> bytes:
    body, more = b"", True
    while more and len(body) <= MAX_BODY:
        message = await receive()
        body += message.get("body", b"")
        more = message.get("more_body", False)
    return body


async def send_json(send: Send, status: int, value: Any) -> None:
    await respond(send, status, msgspec.json.encode(value), "application/json")
