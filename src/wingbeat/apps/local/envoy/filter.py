"""What `filter.lua` is told of a route: the keys that are asked for, the path that the app is under.

It runs in Envoy, so that it works while no server runs, and only for the routes that name it here.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from pathlib import Path

from wingbeat.apps.local.dataplane import STICKY_COOKIE
from wingbeat.apps.local.envoy.parts import Json, typed
from wingbeat.apps.local.envoy.sessions import HOP_COOKIE
from wingbeat.apps.local.forward_auth import APP_COOKIE, CALLER_TOKEN, SERVER_COOKIES, TIMEOUT, UNAVAILABLE
from wingbeat.apps.local.wording import KEY_COOKIE, KEY_HEADER, KEY_NEEDED, KEY_PAGE
from wingbeat.execution.credentials import NO_CALLER

NAME = "envoy.filters.http.lua"
WORDS = {"@PAGE@": KEY_PAGE, "@COOKIE@": KEY_COOKIE, "@STICKY@": STICKY_COOKIE, "@NEEDED@": KEY_NEEDED}
WORDS |= {"@SESSION@": APP_COOKIE, "@SERVER@": SERVER_COOKIES, "@UNAVAILABLE@": UNAVAILABLE, "@TIMEOUT@": str(TIMEOUT)}
WORDS |= {"@CALLER_TOKEN@": CALLER_TOKEN, "@NO_CALLER@": NO_CALLER, "@HOP_COOKIE@": HOP_COOKIE}
WORDS |= {"@KEY_HEADER@": KEY_HEADER}
_PREFLIGHT = Path(__file__).with_name("preflight.lua").read_text()


def _script() -> str:
    text = _PREFLIGHT + Path(__file__).with_name("filter.lua").read_text()
    for place, words in WORDS.items():
        text = text.replace(place, words)
    return text


FILTER: Json = {
    "name": NAME,
    "typed_config": typed("extensions.filters.http.lua.v3.Lua", source_codes={"apps": {"inline_string": _script()}}),
    "disabled": True,
}


def _inline(name: str, code: str) -> Json:
    config = typed("extensions.filters.http.lua.v3.Lua", default_source_code={"inline_string": code})
    return {"name": name, "typed_config": config}


DISCARD_BODY = _inline(
    "discard_body",
    """
    function envoy_on_request(handle)
      for chunk in handle:bodyChunks() do chunk:setBytes("") end
    end
    """,
) | {"disabled": True}
"""Lets the next filter wait for the end of an upload of any size without buffering it."""


def preflight_filter(name: str, code: str) -> Json:
    """A filter whose `code` can use `preflight.lua`. It runs only on routes that enable it."""
    return _inline(name, _PREFLIGHT + code) | {"disabled": True}


def _told(context: Json) -> Json:
    """The part of a route that applies it."""
    route = typed("extensions.filters.http.lua.v3.LuaPerRoute", name="apps", filter_context=context)
    return {"typed_per_filter_config": {NAME: route}}


ASTRAY = _told({"astray": True})
"""For places without an app: leads pages of an app back to it."""
ASTRAY["typed_per_filter_config"][DISCARD_BODY["name"]] = typed("extensions.filters.http.lua.v3.LuaPerRoute")


def filtered(
    *,
    keys: Mapping[str, str] | None,
    prefix: str,
    sticky: bool,
    app: str = "",
    delegate: bool = False,
    preflights: bool = False,
    new_session: bool = False,
) -> Json:
    """The part of a route that applies it; empty when there is nothing to do. Without any key nobody is let in.
    `sticky`: the app has sticky sessions. `app` is set if the server has logins."""
    context: Json = {"prefix": prefix} if prefix else {}
    if app:
        context["app"] = app
    if delegate:
        context["delegate"] = True
    if sticky:
        context["sticky"] = True
    if new_session:
        context["new_session"] = True
    if keys is not None:
        if preflights:
            context["preflights"] = True
        context["keys"] = {hashlib.sha256(key.encode()).hexdigest(): name for key, name in keys.items()}
    return _told(context) if context else {}
