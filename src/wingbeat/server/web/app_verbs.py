"""App operations that Flyte's services lack, for `wingbeat apps` and the console: JSON in and out, a path per verb."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import msgspec

from wingbeat.apps import AppId, Share
from wingbeat.apps.keys import ALL
from wingbeat.apps.service import AppServing
from wingbeat.auth import Role, caller
from wingbeat.control.rpc.errors import ControlError, InvalidRequest, Missing
from wingbeat.database.times import from_micros
from wingbeat.resources import DEFAULT_ORG
from wingbeat.server.web.asgi import ASGIApp, Receive, Scope, Send, respond

PREFIX = "/wingbeat/apps"
MAX_BODY = 64 * 1024


class Ask(msgspec.Struct, forbid_unknown_fields=True):
    project: str = ""
    domain: str = ""
    name: str = ""
    """Of the app; empty for all, where that makes sense."""
    key: str = ""
    revision: int = 0
    shares: list[Share] = []

    @property
    def app(self) -> AppId:
        if not (self.project and self.domain and self.name):
            raise InvalidRequest("the request must specify the app's project, domain and name")
        return AppId(DEFAULT_ORG, self.project, self.domain, self.name)


def app_verbs(serving: AppServing) -> list[tuple[str, ASGIApp]]:
    async def key_owner(ask: Ask) -> AppId:
        return (await serving.lifecycle.get(ask.app)).id if ask.name else ALL

    async def keys(ask: Ask) -> Any:
        return [
            {"app": key.app.name, "project": key.app.project, "domain": key.app.domain, "name": key.name,
             "created_by": key.created_by, "created_at": from_micros(key.created_at)}
            for key in await serving.keys.list()
            if caller().may(Role.ADMIN, key.app.project)
        ]  # fmt: skip

    async def add_key(ask: Ask) -> Any:
        return {"key": await serving.create_key(await key_owner(ask), ask.key)}

    async def remove_key(ask: Ask) -> Any:
        return await serving.delete_key(await key_owner(ask), ask.key)

    async def view(work: Awaitable[Any]) -> Any:
        return await serving.view((await work).id)

    verbs: dict[str, Callable[[Ask], Awaitable[Any]]] = {
        "list": lambda ask: serving.overview(),
        "show": lambda ask: serving.view(ask.app),
        "stop": lambda ask: view(serving.lifecycle.stop(ask.app)),
        "start": lambda ask: view(serving.lifecycle.start(ask.app)),
        "rollback": lambda ask: view(serving.lifecycle.roll_back(ask.app, ask.revision)),
        "traffic": lambda ask: view(serving.lifecycle.share(ask.app, ask.shares)),
        "keys": keys,
        "add-key": add_key,
        "remove-key": remove_key,
    }

    async def answer(scope: Scope, receive: Receive, send: Send) -> None:
        verb = verbs.get(scope["path"].removeprefix(PREFIX).strip("/"))
        if verb is None or scope["method"] != "POST":
            return await send_json(
                send, 404, {"error": "unknown operation; check that the CLI and the server have the same version"}
            )
        try:
            ask = msgspec.json.decode(await read_body(receive) or b"{}", type=Ask)
            return await send_json(send, 200, await verb(ask))
        except msgspec.MsgspecError as error:
            return await send_json(send, 400, {"error": f"invalid request: {error}"})
        except ControlError as error:
            return await send_json(send, 404 if isinstance(error, Missing) else 409, {"error": str(error)})

    # Each verb is listed, so that one without an access rule is noticed.
    return [(PREFIX, answer), *((f"{PREFIX}/{verb}", answer) for verb in verbs)]


async def read_body(receive: Receive) -> bytes:
    body, more = b"", True
    while more and len(body) <= MAX_BODY:
        message = await receive()
        body += message.get("body", b"")
        more = message.get("more_body", False)
    return body


async def send_json(send: Send, status: int, value: Any) -> None:
    await respond(send, status, msgspec.json.encode(value), "application/json")
