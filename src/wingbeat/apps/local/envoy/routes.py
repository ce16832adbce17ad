"""Which host names and paths lead to which app."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import msgspec

from wingbeat.apps.backend import AppId
from wingbeat.apps.local.callers import CALLER_HEADER, CONNECTION_HEADER, OTHER_PROJECT, SANDBOXED, caller_address
from wingbeat.apps.local.dataplane import Ingress, Route, browser_host, machine_names
from wingbeat.apps.local.envoy.bootstrap import AGAIN, AGAIN_HEADER
from wingbeat.apps.local.envoy.filter import ASTRAY, filtered
from wingbeat.apps.local.envoy.parts import Json, Target, set_header, typed
from wingbeat.apps.local.envoy.resuming import RESUME_HEADERS, lookup_routes, resume_name
from wingbeat.apps.local.envoy.route_index import NUMERIC_HOST, RouteIndex, serves_numeric_hosts
from wingbeat.apps.local.envoy.sessions import WITH_SESSIONS, Pin, pinned_routes, weights
from wingbeat.apps.local.forward_auth import AuthResponse
from wingbeat.apps.local.wording import KEY_HEADER, NOBODY, stopped_text
from wingbeat.apps.names import path_of

SAFE_RETRIES: Json = {
    # Only while the app has seen nothing of the request, so that any request may be sent again: to another replica, to
    # whatever is there once the endpoints have changed, or to the activator when a new server runs. About five seconds.
    "retry_on": "connect-failure,refused-stream,reset-before-request,retriable-headers",
    "retriable_headers": [{"name": AGAIN_HEADER, "string_match": {"exact": AGAIN}}],
    "num_retries": 12,
    "retry_back_off": {"base_interval": "0.05s", "max_interval": "1s"},
    "retry_host_predicate": [
        {
            "name": "envoy.retry_host_predicates.previous_hosts",
            "typed_config": typed("extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate"),
        }
    ],
    "host_selection_retry_max_attempts": 3,
}


Pins = Mapping[AppId, Sequence[Pin]]


class Listener(msgspec.Struct, frozen=True):
    """What differs between the public way in and the one inside."""

    name: str
    public: bool


def needs_limiter(ingress: Ingress, route: Route) -> bool:
    """Whether the app's requests pass through the `Limiter`."""
    return ingress.workers > 1 and route.max_concurrency > 0


def table(
    listener: Listener,
    ingress: Ingress,
    routes: Iterable[Route],
    pins: Pins | None = None,
    index: RouteIndex | None = None,
) -> Json:
    """The route table of a listener. If `index` has more apps than `routes`, requests for no app are looked up."""
    routes = list(routes)
    index = index or RouteIndex(ingress, routes)
    unmatched = [_not_found()]
    if len(index.routes) > len(routes):
        unmatched = lookup_routes(listener.name, _peer(listener, ingress), _not_found())
    return _table(listener, ingress, routes, pins or {}, index, unmatched)


def resume_table(listener: Listener, ingress: Ingress, routes: list[Route], pins: Pins, index: RouteIndex) -> Json:
    """For requests that `table` has looked up, and to which it has added its headers."""
    result = _table(listener, ingress, routes, pins, index, [_not_found()])
    result["request_headers_to_remove"] += RESUME_HEADERS
    return result | {"name": resume_name(listener.name), "request_headers_to_add": []}


def _table(
    listener: Listener, ingress: Ingress, routes: list[Route], pins: Pins, index: RouteIndex, unmatched: list[Json]
) -> Json:
    shown = [route for route in routes if route.public or not listener.public]
    hosts: list[Json] = []
    for route in shown:
        for revision, names in index.hosts(route, public=listener.public).items():
            if revision:
                to_app = _routes(listener, ingress, route, revision, "/")
            else:
                to_app = _session_routes(listener, ingress, route, pins, "/")
            guard = _guard(listener, route)
            hosts.append({"name": f"{route.app}/{names[0]}", "domains": names, "routes": [*guard, *to_app]})
    paths = _paths(listener, ingress, shown, pins, index, unmatched)
    hosts += [
        {"name": "paths", "domains": sorted(machine_names(ingress)), "matcher": paths},
        {"name": "others", "domains": ["*"], "matcher": _others(listener, ingress, paths, unmatched)},
    ]
    forwarded_for = set_header("x-forwarded-for", _peer(listener, ingress)) | {
        "append_action": "APPEND_IF_EXISTS_OR_ADD"
    }
    # Callers on the nodes use plain HTTP, and only their tunnel has TLS.
    tunnelled = [set_header("x-forwarded-proto", "http")] if ingress.nodes and not listener.public else []
    return {
        "name": listener.name,
        # A copy in each route would make the table half as large again, and Envoy parses it at every deployment.
        "virtual_hosts": [host | {"retry_policy": SAFE_RETRIES} for host in hosts],
        "ignore_port_in_host_matching": True,
        "validate_clusters": False,
        "request_headers_to_remove": [
            "x-envoy-external-address",
            KEY_HEADER,
            CONNECTION_HEADER,
            *([] if listener.public else [CALLER_HEADER]),
        ],
        "response_headers_to_remove": [AGAIN_HEADER],
        "request_headers_to_add": [forwarded_for, *tunnelled],
    }


def _peer(listener: Listener, ingress: Ingress) -> str:
    """The format of the address that connected. Envoy itself would write the machine's for a client on loopback."""
    alone = not listener.public or ingress.host == "127.0.0.1"
    return "127.0.0.1" if alone else "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT%"


def _not_found() -> Json:
    return {"match": {"prefix": "/"}, **_says(404, NOBODY)}


def _paths(
    listener: Listener, ingress: Ingress, routes: list[Route], pins: Pins, index: RouteIndex, unmatched: list[Json]
) -> Json:
    """Apps by path, under the names of the machine itself; found in a tree, however many there are."""
    branches = {"/": _branch([_not_found() | (ASTRAY if listener.public else {})]), "/_app/": _branch(unmatched)}
    for route in routes:
        path = path_of(route.app)
        page = {"name": "accept", "string_match": {"contains": "text/html"}}
        to_slash = {"match": {"path": path, "headers": [page]}, "redirect": {"path_redirect": f"{path}/"}}
        exact = [
            *_guard(listener, route, path),
            to_slash,
            *_session_routes(listener, ingress, route, pins, path, exact=True),
        ]
        # Each copy of `unmatched` takes time to parse, and only an app with a longer name can be behind this path.
        branches[path] = _branch([*exact, *(unmatched if index.has_longer_path(path) else [_not_found()])])
        branches[f"{path}/"] = _branch(
            [*_guard(listener, route), *_session_routes(listener, ingress, route, pins, f"{path}/")]
        )
    return {"matcher_tree": {"input": _header_input(":path"), "prefix_match_map": {"map": branches}}}


def _others(listener: Listener, ingress: Ingress, paths: Json, unmatched: list[Json]) -> Json:
    """Hosts of no app. An address in numbers is this computer's own, where others may come at all; a name that nobody
    gave it is not, since a page elsewhere may have been made to point here."""
    nobody = _branch(unmatched)
    if not serves_numeric_hosts(ingress, public=listener.public):
        return {"on_no_match": nobody}
    number = {"safe_regex": {"google_re2": {}, "regex": NUMERIC_HOST}}
    is_number = {"single_predicate": {"input": _header_input(":authority"), "value_match": number}}
    by_path = {"predicate": is_number, "on_match": {"matcher": paths}}
    return {"matcher_list": {"matchers": [by_path]}, "on_no_match": nobody}


def _header_input(name: str) -> Json:
    kind = "type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput"
    return {"name": name, "typed_config": {"@type": kind, "header_name": name}}


def _branch(routes: list[Json]) -> Json:
    return {"action": {"name": "routes", "typed_config": typed("config.route.v3.RouteList", routes=routes)}}


def _guard(listener: Listener, route: Route, path: str = "") -> list[Json]:
    """Refuses sandboxes of other projects. A route, because Envoy forwards a request when a Lua script fails."""
    if listener.public:
        return []
    headers = [
        {"name": CALLER_HEADER, "string_match": {"safe_regex": {"regex": SANDBOXED}}},
        {"name": CALLER_HEADER, "string_match": {"exact": caller_address(route.app.project)}, "invert_match": True},
    ]
    return [
        {"match": ({"path": path} if path else {"prefix": "/"}) | {"headers": headers}, **_says(403, OTHER_PROJECT)}
    ]


def _session_routes(
    listener: Listener, ingress: Ingress, route: Route, pins: Pins, prefix: str, *, exact: bool = False
) -> list[Json]:
    def routes_to(revision: int, new_session: bool) -> list[Json]:
        return _routes(listener, ingress, route, revision, prefix, exact=exact, new_session=new_session)

    return pinned_routes(pins.get(route.app, ()), routes_to)


def _routes(
    listener: Listener,
    ingress: Ingress,
    route: Route,
    revision: int,
    prefix: str,
    *,
    exact: bool = False,
    new_session: bool = False,
) -> list[Json]:
    """What happens to the requests of an app. `revision` is 0, or the only one that they may go to."""
    if route.stopped:
        counted = {"name": Target(route.app, revision or route.revision).name}  # It has no cluster to count for.
        return [{"match": {"path" if exact else "prefix": prefix}, **_stopped(listener, route.app), **counted}]
    match = {"path" if exact else "prefix": prefix}
    action: Json = _destination(route, revision)
    if route.timeouts.idle:
        action["idle_timeout"] = f"{route.timeouts.idle:g}s"
    bare = prefix.rstrip("/")
    keys = route.keys if listener.public and route.requires_auth else None
    limited = needs_limiter(ingress, route)
    app = f"{route.app.project}/{route.app.domain}/{route.app.name}" if ingress.auth_socket else ""
    common = filtered(
        app=app,
        keys=keys,
        prefix=bare,
        sticky=route.sticky,
        new_session=new_session,
        delegate=route.act_as_caller,
        preflights=route.preflights,
        project_address=caller_address(route.app.project) if ingress.owner_name else "",
        browser_host=browser_host(ingress, route, bare),
    )
    if route.sticky and not limited:
        common["typed_per_filter_config"] |= WITH_SESSIONS
    more = [set_header("x-flyte-user", "%DYNAMIC_METADATA(wingbeat:user)%")] if keys is not None else []
    if route.cookie and keys is not None:
        more.append(set_header("cookie", route.cookie))
    if bare:
        action["prefix_rewrite"] = "/"
        # Elsewhere `host` says it all, and each header that is written costs a hundredth of a request.
        more += [set_header("x-forwarded-host", "%REQ(:AUTHORITY)%") | {"append_action": "ADD_IF_ABSENT"}]
        more += [set_header("x-forwarded-prefix", bare), set_header("x-script-name", bare)]
    common["request_headers_to_add"] = more
    if route.timeouts.first_byte and not limited:
        action["retry_policy"] = SAFE_RETRIES | {"per_try_timeout": f"{route.timeouts.first_byte:g}s"}
    # Streams last as long as both ends want. Everything else has its time.
    stream = (
        {"name": "content-type", "string_match": {"prefix": "application/grpc"}}
        if route.h2c
        else {"name": "accept", "string_match": {"contains": "text/event-stream"}}
    )
    limits: Json = {"timeout": f"{route.timeouts.request:g}s"}
    sockets = []
    if route.timeouts.websocket:
        upgrade = {"name": "upgrade", "string_match": {"exact": "websocket", "ignore_case": True}}
        lifetime = {"max_stream_duration": {"max_stream_duration": f"{route.timeouts.websocket:g}s"}}
        sockets = [{"match": match | {"headers": [upgrade]}, "route": action | limits | lifetime, **common}]
    return [
        *sockets,
        {"match": match | {"headers": [stream]}, "route": action | {"timeout": "0s"}, **common},
        {"match": match, "route": action | limits, **common},
    ]


def _destination(route: Route, revision: int) -> Json:
    parts = weights(route)
    if revision or len(parts) == 1:
        return {"cluster": Target(route.app, revision or route.revision).name}
    clusters = [{"name": Target(route.app, number).name, "weight": weight} for number, weight in parts]
    return {"weighted_clusters": {"clusters": clusters}}


def stopped_response(app: AppId, *, public: bool) -> AuthResponse:
    headers = {"x-flyte-app-state": "stopped"}
    if public:
        return AuthResponse(404, stopped_text(app), headers)
    return AuthResponse(503, stopped_text(app), headers | {"retry-after": "30"})


def _stopped(listener: Listener, app: AppId) -> Json:
    response = stopped_response(app, public=listener.public)
    headers = [set_header(name, value) for name, value in response.headers.items()]
    return _says(response.status, response.text) | {"response_headers_to_add": headers}


def _says(status: int, text: str) -> dict[str, Any]:
    return {"direct_response": {"status": status, "body": {"inline_string": text}}}
