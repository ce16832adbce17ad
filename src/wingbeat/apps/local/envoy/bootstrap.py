"""What Envoy is told once, at its start: where its other files are, its admin socket, and the way to the activator."""

from __future__ import annotations

from wingbeat.apps.local import forward_auth
from wingbeat.apps.local.activator import REFUSED, STICKY_HEADER
from wingbeat.apps.local.envoy.parts import (
    HOP,
    INTERNAL,
    PUBLIC,
    ROUTER,
    Json,
    breakers,
    connection_manager,
    from_file,
    protocol,
    status_is,
    typed,
)
from wingbeat.apps.local.envoy.resuming import resume_clusters
from wingbeat.apps.local.envoy.sessions import SESSION_FILTER, inner_routes

LISTENERS = "listeners.json"
CLUSTERS = "clusters.json"
ADMIN_SOCKET = "envoy.sock"
ACTIVATOR_SOCKET = "activator.sock"

HOP_HEADER = "x-wingbeat-hop"
"""Only inside: to the activator it says which app is meant, and back which protocol the app speaks."""
ADDRESS_HEADER = "x-wingbeat-address"
"""Only inside: the activator's answer, where to go on to."""
AGAIN_HEADER, AGAIN = "x-envoy-degraded", "wingbeat"
"""Only inside: the activator was not there, or went away, so that the request shall be sent again. Envoy finds the
headers that it knows by their place; to look for any other, it makes an index of all headers of each answer."""
HOLD_SECONDS = 7200
"""Longer than the activator holds any request."""
STATISTICS = (
    "upstream_rq_active",
    "upstream_rq_pending_active",
    "upstream_rq_total",
    "version_text",
    "update_rejected",
)
"""The ones that are read. Each costs memory for each app."""
RUNTIME = {
    "envoy.reloadable_features.strict_chunk_parsing": True,
    "re2.max_program_size.error_level": 1000,  # for the pattern of forwarding headers
}


def bootstrap(files: str, sockets: str) -> Json:
    """The bootstrap file. `files` and `sockets` are folders."""
    return {
        "node": {"id": "wingbeat", "cluster": "wingbeat"},
        "admin": {"address": {"pipe": {"path": f"{sockets}/{ADMIN_SOCKET}", "mode": 0o600}}},
        "bootstrap_extensions": [
            {
                "name": "envoy.bootstrap.internal_listener",
                "typed_config": typed("extensions.bootstrap.internal_listener.v3.InternalListener"),
            }
        ],
        "layered_runtime": {"layers": [{"name": "strict", "static_layer": RUNTIME}]},
        "stats_config": {
            "stats_matcher": {
                "inclusion_list": {"patterns": [{"suffix": f".{name}"} for name in STATISTICS]},
            }
        },
        "dynamic_resources": {
            "lds_config": from_file(f"{files}/{LISTENERS}"),
            "cds_config": from_file(f"{files}/{CLUSTERS}"),
        },
        "static_resources": {
            "listeners": [_hop()],
            "clusters": [
                _socket("activator", f"{sockets}/{ACTIVATOR_SOCKET}", h2=True),
                _socket("auth", f"{sockets}/{forward_auth.SOCKET}", h2=False),
                _woken(h2=False),
                _woken(h2=True),
                *resume_clusters(PUBLIC),
                *resume_clusters(INTERNAL),
            ],
        },
    }


def _socket(name: str, path: str, *, h2: bool) -> Json:
    return {
        "name": name,
        "type": "STATIC",
        "connect_timeout": "1s",
        "typed_extension_protocol_options": protocol(h2=h2),
        "circuit_breakers": breakers(),
        "load_assignment": {
            "cluster_name": name,
            "endpoints": [{"lb_endpoints": [{"endpoint": {"address": {"pipe": {"path": path}}}}]}],
        },
    }


def _woken(*, h2: bool) -> Json:
    """Leads to the address that the activator answered with. Nothing tells this cluster when a replica goes, and open
    connections would look like requests to whoever waits for its last one: none stays open."""
    key = {"key": "envoy.filters.http.ext_authz", "path": [{"key": ADDRESS_HEADER}]}
    return {
        "name": "woken-h2" if h2 else "woken-http1",
        "type": "ORIGINAL_DST",
        "lb_policy": "CLUSTER_PROVIDED",
        "original_dst_lb_config": {"metadata_key": key},
        "connect_timeout": "5s",
        "typed_extension_protocol_options": protocol(h2=h2, once=True),
        "circuit_breakers": breakers(),
    }


def _hop() -> Json:
    """Here each request for an app without endpoints is held until the activator says where it may go on to. Its body
    stays in Envoy, and so does all that follows: nothing of it passes through the activator."""
    # The address that the request was sent to, inside Envoy, ends in the key of the app.
    value = {"header": {"key": HOP_HEADER, "value": "%DOWNSTREAM_LOCAL_ADDRESS%"}}
    naming = typed(
        "extensions.filters.http.header_mutation.v3.HeaderMutation",
        mutations={"request_mutations": [{"append": value | {"append_action": "OVERWRITE_IF_EXISTS_OR_ADD"}}]},
    )
    asking = typed(
        "extensions.filters.http.ext_authz.v3.ExtAuthz",
        http_service={
            "server_uri": {"uri": "http://activator", "cluster": "activator", "timeout": f"{HOLD_SECONDS}s"},
            "authorization_response": {
                "allowed_upstream_headers": {"patterns": [{"exact": HOP_HEADER}, {"exact": STICKY_HEADER}]},
                "dynamic_metadata_from_headers": {"patterns": [{"exact": ADDRESS_HEADER}]},
            },
        },
        allowed_headers={"patterns": [{"exact": HOP_HEADER}]},
        status_on_error={"code": "BadGateway"},
        clear_route_cache=True,
    )
    ways = [
        {
            "match": {"prefix": "/", "headers": [{"name": HOP_HEADER, "string_match": {"exact": cluster}}]},
            "route": {"cluster": cluster, "timeout": "0s"},
            "request_headers_to_remove": [HOP_HEADER],
        }
        for cluster in ("woken-http1", "woken-h2")
    ]
    # Clusters of apps have names with slashes; those of this file have none.
    limited = {"match": {"prefix": "/", "headers": [{"name": HOP_HEADER, "string_match": {"contains": "/"}}]}}
    ways += inner_routes(
        limited | {"route": {"cluster_header": HOP_HEADER, "timeout": "0s"}, "request_headers_to_remove": [HOP_HEADER]}
    )
    again = {"headers_to_add": [{"header": {"key": AGAIN_HEADER, "value": AGAIN}}], "status_code": 503}
    nobody_asked = {
        "filter": status_is(502),
        "body": {"inline_string": ("This app is scaled to zero, and the server that would start it is not running.\n")},
    }
    refused = {"filter": status_is(REFUSED)}
    # The replica has gone while the request was on its way.
    not_connected = {"filter": {"response_flag_filter": {"flags": ["UF"]}}}
    chain = connection_manager(
        HOP,
        local_reply_config={"mappers": [nobody_asked | again, not_connected | again, refused | {"status_code": 503}]},
        use_remote_address=False,
        skip_xff_append=True,
        max_request_headers_kb=96,
        route_config={
            "name": HOP,
            "virtual_hosts": [
                {
                    "name": HOP,
                    "domains": ["*"],
                    "routes": [*ways, {"match": {"prefix": "/"}, "direct_response": {"status": 503}}],
                }
            ],
        },
        http_filters=[
            {"name": "envoy.filters.http.header_mutation", "typed_config": naming},
            {"name": "envoy.filters.http.ext_authz", "typed_config": asking},
            SESSION_FILTER,
            ROUTER,
        ],
    )
    return {"name": HOP, "internal_listener": {}, "filter_chains": [chain]}
