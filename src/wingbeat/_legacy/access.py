"""The released entry points of the routes that `--auth` adds, and the access rules as a dictionary."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from wingbeat._legacy.site import Mounted
from wingbeat.auth.audit import AuditLog
from wingbeat.auth.rules import RPC_RULES, Rule
from wingbeat.auth.sessions import Sessions
from wingbeat.auth.users import Users
from wingbeat.control.rpc.codec import paths_of
from wingbeat.server.access.login import Login
from wingbeat.server.access.oauth import Tokens
from wingbeat.server.access.routes import APP_LOGIN, LOGIN, OAUTH, USERS
from wingbeat.server.access.user_verbs import UserAdmin, UserRequest
from wingbeat.server.console.routes import APPS, PAGES, PRUNE, SIGNALS, V1
from wingbeat.server.web.asgi import Receive, Scope, Send
from wingbeat.server.web.health import HEALTH
from wingbeat.server.web.responses import MAX_FORM_BYTES as MAX_FORM_BYTES
from wingbeat.server.web.routing import Mounts

PREFIX = USERS.prefix
Request = UserRequest
_SECTIONS: tuple[Any, ...] = (HEALTH, PAGES, V1, APPS, PRUNE, SIGNALS, LOGIN, APP_LOGIN, OAUTH, USERS)
_ROUTES = [route for section in _SECTIONS for route in section.routes if route.rule]
ROUTE_RULES: dict[str, Rule] = {route.path: route.rule for route in _ROUTES}


def find_rule(path: str) -> tuple[Rule | None, str]:
    """The rule for a path, and the project that the path names."""
    for route in _ROUTES:
        if (named := route.match(tuple(filter(None, path.split("/"))))) is not None:
            return route.rule, named.get("project", "")
    return None, ""


def without_rule(services: Iterable[Any], prefixes: Iterable[str]) -> list[str]:
    """The mounted RPCs and routes that nobody can reach."""
    rpcs = [path for service in services for path in paths_of(service)]
    return [path for path in rpcs if path not in RPC_RULES] + [
        prefix for prefix in prefixes if not any(f"{route}/".startswith(f"{prefix}/") for route in ROUTE_RULES)
    ]


class BrowserLogin(Login):
    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await Mounted(LOGIN.bind(self))(scope, receive, send)


class TokenEndpoint(Tokens):
    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await Mounted(OAUTH.bind(self))(scope, receive, send)


def user_verbs(users: Users, sessions: Sessions, audit: AuditLog, defaults: Any, changed: Callable[[], None]) -> Mounts:
    return USERS.bind(UserAdmin(users, sessions, audit, defaults, changed))
