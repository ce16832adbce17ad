"""What `filter.lua` is told of a route: the keys that are asked for, the path that the app is under.

It runs in Envoy, so that it works while no server runs, and only for the routes that name it here.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from pathlib import Path

from wingbeat.apps.local.callers import CONNECTION_HEADER
from wingbeat.apps.local.dataplane import STICKY_COOKIE, Ingress
from wingbeat.apps.local.envoy.parts import Json, typed
from wingbeat.apps.local.envoy.resuming import ENDS_HEADER
from wingbeat.apps.local.envoy.sessions import HOP_COOKIE
from wingbeat.apps.local.forward_auth import APP_COOKIE, CALLER_TOKEN, SERVER_COOKIES, TIMEOUT, UNAVAILABLE
from wingbeat.apps.local.wording import (
    KEY_COOKIE,
    KEY_HEADER,
    KEY_NEEDED,
    KEY_PAGE,
    NOT_BY_PATH,
    OTHER_ORIGIN,
    OTHER_USER,
)
from wingbeat.execution.credentials import NO_CALLER

NAME = "envoy.filters.http.lua"
WORDS = {"@PAGE@": KEY_PAGE, "@COOKIE@": KEY_COOKIE, "@STICKY@": STICKY_COOKIE, "@NEEDED@": KEY_NEEDED}
WORDS |= {"@SESSION@": APP_COOKIE, "@SERVER@": SERVER_COOKIES, "@UNAVAILABLE@": UNAVAILABLE, "@TIMEOUT@": str(TIMEOUT)}
WORDS |= {"@CALLER_TOKEN@": CALLER_TOKEN, "@NO_CALLER@": NO_CALLER, "@HOP_COOKIE@": HOP_COOKIE}
WORDS |= {"@KEY_HEADER@": KEY_HEADER, "@ENDS_HEADER@": ENDS_HEADER, "@CONNECTION_HEADER@": CONNECTION_HEADER}
WORDS |= {"@NOT_BY_PATH@": NOT_BY_PATH, "@OTHER_ORIGIN@": OTHER_ORIGIN, "@OTHER_USER@": OTHER_USER}
_PREFLIGHT = Path(__file__).with_name("preflight.lua").read_text()
_ONLY_OWNER = """
function envoy_on_request(handle)
  if not owner.source(handle, handle:headers()) then
    handle:respond({[":status"] = "403"}, [==[@OTHER_USER@]==])
  end
end
"""


def _script(ingress: Ingress, code: str) -> str:
    """`code` can use `owner.lua`."""
    name = "".join(f"\\{byte:03d}" for byte in ingress.owner_name.encode())
    owner = {"@OWNER_UID@": "nil" if ingress.owner_uid is None else str(ingress.owner_uid), "@OWNER_NAME@": name}
    text = Path(__file__).with_name("owner.lua").read_text() + code
    for place, words in (WORDS | owner).items():
        text = text.replace(place, words)
    return text


def app_filter(ingress: Ingress) -> Json:
    script = _script(ingress, _PREFLIGHT + Path(__file__).with_name("filter.lua").read_text())
    config = typed("extensions.filters.http.lua.v3.Lua", source_codes={"apps": {"inline_string": script}})
    return {"name": NAME, "typed_config": config, "disabled": True}


def owner_filter(ingress: Ingress) -> Json:
    """Refuses all requests of other users."""
    return _inline("only_owner", _script(ingress, _ONLY_OWNER))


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
    project_address: str = "",
    browser_host: str | None = None,
) -> Json:
    """The part of a route that applies it; empty when there is nothing to do. Without any key nobody is let in.
    `sticky`: the app has sticky sessions. `app` is set if the server has logins, and `project_address` if the owner
    needs no key."""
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
        if project_address:
            context["project_address"] = project_address
        if browser_host is not None:
            context["browser_host"] = browser_host
        context["keys"] = {hashlib.sha256(key.encode()).hexdigest(): name for key, name in keys.items()}
    return _told(context) if context else {}
