"""The role that each route other than an RPC needs. A route without a rule is refused to everyone."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any

from wingbeat.auth.rules import AUTHENTICATED, PUBLIC, RPC_RULES, Rule, admin, filtered, runner, viewer
from wingbeat.control.rpc.codec import paths_of

ROUTE_RULES: dict[str, Rule] = {
    # `{project}` is the project that needs the role. A rule with the field "app" takes it from the JSON body.
    "/healthz": PUBLIC,
    "/readyz": PUBLIC,
    "/oauth2/token": PUBLIC,
    "/oauth2/device": PUBLIC,
    "/login": PUBLIC,
    "/login/{step}": PUBLIC,
    "/logout": PUBLIC,
    "/signal/{token}": PUBLIC,  # The signed URL is the credential.
    "/favicon.ico": PUBLIC,
    "/v2/static/{file}": PUBLIC,
    "/metrics": viewer(),
    "/": AUTHENTICATED,
    "/app-login": AUTHENTICATED,
    "/v2": AUTHENTICATED,
    "/v2/domain/{domain}/project/{project}": viewer(),
    "/v2/domain/{domain}/project/{project}/{path}": viewer(),
    "/wingbeat/v1/session": AUTHENTICATED,
    "/wingbeat/v1/runs": filtered(),
    "/wingbeat/v1/{project}/{domain}/{resource}": viewer(),
    "/wingbeat/apps/list": filtered(),
    "/wingbeat/apps/keys": filtered(),
    "/wingbeat/apps/show": viewer("app"),
    "/wingbeat/apps/stop": runner("app"),
    "/wingbeat/apps/start": runner("app"),
    "/wingbeat/apps/rollback": runner("app"),
    "/wingbeat/apps/traffic": runner("app"),
    "/wingbeat/apps/add-key": admin("app"),
    "/wingbeat/apps/remove-key": admin("app"),
    "/wingbeat/doctor": admin(),
    "/wingbeat/prune": admin(),
    "/wingbeat/users/{verb}": admin(),
}


def _pattern(route: str) -> re.Pattern[str]:
    text = re.escape(route.rstrip("/")).replace(r"\{path\}", ".+")
    return re.compile(re.sub(r"\\\{(\w+)\\\}", r"(?P<\1>[^/]+)", text) + "/?")


_PATTERNS = [(_pattern(route), rule) for route, rule in ROUTE_RULES.items()]


def find_rule(path: str) -> tuple[Rule | None, str]:
    """The rule for a path, and the project that the path names."""
    for pattern, rule in _PATTERNS:
        if match := pattern.fullmatch(path):
            return rule, match.groupdict().get("project", "")
    return None, ""


def without_rule(services: Iterable[Any], prefixes: Iterable[str]) -> list[str]:
    """The mounted RPCs and routes that nobody can reach."""
    rpcs = [path for service in services for path in paths_of(service)]
    return [path for path in rpcs if path not in RPC_RULES] + [
        prefix for prefix in prefixes if not any(f"{route}/".startswith(f"{prefix}/") for route in ROUTE_RULES)
    ]
