"""Envoy's configuration for requests to apps outside its `WorkingSet`.

A request that matches no app is held, with its body unread, while `lookup.py` adds the app's routes. A stream keeps the
route table that it began with, so the request then *resumes* on a listener inside Envoy, which has the same filters and
the new routes. The first listener has already ended TLS, and has removed and set the forwarding headers.
"""

from __future__ import annotations

from wingbeat.apps.local.activator import EARLY_SECONDS, LOOKUP_HEADER
from wingbeat.apps.local.callers import CALLER_HEADER, CONNECTION_HEADER
from wingbeat.apps.local.envoy.parts import Json, breakers, protocol, set_header, status_is, typed
from wingbeat.apps.local.wording import KEY_HEADER

PROTOCOL_HEADER = "x-wingbeat-resume"
"""In the server's response: the request resumes with this protocol, `h2` or `http1`."""
CLIENT_HEADER = "x-wingbeat-resume-client"
"""The client's address, which a trusted proxy may have reported."""
PEER_HEADER = "x-wingbeat-resume-peer"
"""The address that connected, for the access log."""
ENDS_HEADER = "x-wingbeat-resume-ends"
"""The client's and our end of the connection, by which the kernel finds its user."""
CARRIED = {
    KEY_HEADER: "x-wingbeat-resume-key",
    CALLER_HEADER: "x-wingbeat-resume-caller",
    CONNECTION_HEADER: "x-wingbeat-resume-connection",
}
"""Headers that every route table removes, and the names under which they reach the second one."""
RESUME_HEADERS = [PROTOCOL_HEADER, CLIENT_HEADER, PEER_HEADER, ENDS_HEADER, *CARRIED.values()]
UNAVAILABLE_STATUS = 424
"""Reaches the client as 503. Envoy would take that status itself for a failed lookup."""
NO_SERVER = "No app is running at this address, and the server that would start one is not running.\n"

_AUTHZ = "envoy.filters.http.ext_authz"
_CLIENT = "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"
_ENDS = "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS% %DOWNSTREAM_LOCAL_ADDRESS%"
_PROTOCOLS = ("http1", "h2")
_NEEDED_HEADERS = (
    "accept",
    "access-control-request-method",
    "cookie",
    "origin",
    "sec-fetch-mode",
    "sec-fetch-site",
    "x-forwarded-proto",
    "x-wingbeat-remember",
    *CARRIED,
)
"""Envoy adds the method, host, path and `Authorization`."""


def resume_name(listener: str) -> str:
    """Of the listener, and its route table, on which the requests of `listener` resume."""
    return f"resume-{listener}"


def resume_clusters(listener: str) -> list[Json]:
    endpoint = {"endpoint": {"address": {"envoy_internal_address": {"server_listener_name": resume_name(listener)}}}}
    return [
        {
            "name": _cluster(listener, kind),
            "type": "STATIC",
            "connect_timeout": "5s",
            "typed_extension_protocol_options": protocol(h2=kind == "h2", once=True),
            "circuit_breakers": breakers(),
            "load_assignment": {"cluster_name": _cluster(listener, kind), "endpoints": [{"lb_endpoints": [endpoint]}]},
        }
        for kind in _PROTOCOLS
    ]


def lookup_filter(listener: str) -> Json:
    """Runs only on the last of the `lookup_routes`."""
    resume = {"patterns": [{"exact": PROTOCOL_HEADER}]}
    added = {LOOKUP_HEADER: listener, CLIENT_HEADER: _CLIENT, ENDS_HEADER: _ENDS}
    config = typed(
        "extensions.filters.http.ext_authz.v3.ExtAuthz",
        http_service={
            "server_uri": {"uri": "http://activator", "cluster": "activator", "timeout": f"{2 * EARLY_SECONDS:g}s"},
            "authorization_request": {"headers_to_add": [{"key": key, "value": value} for key, value in added.items()]},
            # Routes match the metadata, which no client can set. Envoy matches again only if a header was set too.
            "authorization_response": {"dynamic_metadata_from_headers": resume, "allowed_upstream_headers": resume},
            # As long as `SAFE_RETRIES` waits for a server that restarts.
            "retry_policy": {
                "retry_on": "connect-failure,reset",
                "num_retries": 12,
                "retry_back_off": {"base_interval": "0.05s", "max_interval": "1s"},
            },
        },
        allowed_headers={"patterns": [{"exact": name} for name in _NEEDED_HEADERS]},
        encode_raw_headers=True,
        status_on_error={"code": "BadGateway"},
        clear_route_cache=True,
    )
    return {"name": _AUTHZ, "typed_config": config, "disabled": True}


def lookup_routes(listener: str, peer: str, not_found: Json) -> list[Json]:
    """For requests that match no app. They end at the route `not_found` if the server knows none either. `peer` is
    the format of `PEER_HEADER`."""
    headers = {CLIENT_HEADER: _CLIENT, PEER_HEADER: peer, ENDS_HEADER: _ENDS}
    headers |= {to: f"%REQ({name})%" for name, to in CARRIED.items()}
    resuming = [
        {
            "match": {"prefix": "/", "dynamic_metadata": [_resumes_with(kind)]},
            "route": {"cluster": _cluster(listener, kind), "timeout": "0s"},
            "request_headers_to_remove": RESUME_HEADERS,
            "request_headers_to_add": [set_header(name, value) for name, value in headers.items()],
        }
        for kind in _PROTOCOLS
    ]
    enabled = typed("extensions.filters.http.ext_authz.v3.ExtAuthzPerRoute", check_settings={})
    return [*resuming, not_found | {"typed_per_filter_config": {_AUTHZ: enabled}}]


def _cluster(listener: str, kind: str) -> str:
    return f"{resume_name(listener)}-{kind}"


def _resumes_with(kind: str) -> Json:
    return {"filter": _AUTHZ, "path": [{"key": PROTOCOL_HEADER}], "value": {"string_match": {"exact": kind}}}


def _as_unavailable(status: int) -> Json:
    of_lookup = {"response_flag_filter": {"flags": ["UAEX"]}}
    return {"filter": {"and_filter": {"filters": [of_lookup, status_is(status)]}}, "status_code": 503}


LOOKUP_REPLIES: Json = {
    "mappers": [_as_unavailable(UNAVAILABLE_STATUS), _as_unavailable(502) | {"body": {"inline_string": NO_SERVER}}]
}
NOT_RESUMED: Json = {"metadata_filter": {"matcher": _resumes_with("none"), "match_if_key_not_found": True}}
"""A filter for the access log. A request that resumes is logged there, where its app is known."""
