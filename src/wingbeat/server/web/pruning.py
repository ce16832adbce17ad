"""What `wingbeat prune` asks of the server: JSON in, JSON out. Not for other programs: it changes with the command."""

from __future__ import annotations

import msgspec

from wingbeat.control import Retention, RetentionPolicy
from wingbeat.control.rpc.errors import ControlError
from wingbeat.resources import RunId
from wingbeat.server.web.app_verbs import read_body, send_json
from wingbeat.server.web.asgi import ASGIApp, Receive, Scope, Send

PATH = "/wingbeat/prune"


class Ask(msgspec.Struct, forbid_unknown_fields=True):
    policy: RetentionPolicy
    runs: tuple[RunId, ...] = ()
    dry_run: bool = True


def pruning(retention: Retention) -> list[tuple[str, ASGIApp]]:
    async def answer(scope: Scope, receive: Receive, send: Send) -> None:
        if scope["method"] != "POST":
            return await send_json(send, 405, {"error": "method not allowed; use POST"})
        try:
            ask = msgspec.json.decode(await read_body(receive), type=Ask)
        except msgspec.MsgspecError as error:
            return await send_json(send, 400, {"error": f"invalid request: {error}"})
        try:
            return await send_json(send, 200, await retention.prune(ask.policy, ask.runs, dry_run=ask.dry_run))
        except ControlError as error:
            return await send_json(send, 409, {"error": str(error)})

    return [(PATH, answer)]
