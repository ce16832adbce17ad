"""One cluster for each revision of an app, and its endpoints: replicas, or the way to the activator."""

from __future__ import annotations

from collections.abc import Sequence

from wingbeat.apps.local.dataplane import CONNECTION_REUSE_SECONDS, QUEUE, Endpoint, NodeAccess, NodeAddress, Route
from wingbeat.apps.local.envoy.parts import HOP, Json, Target, breakers, from_file, mutual_tls, protocol

_ON_A_NODE = {"node": True}
_KEEP_ALIVE = {"keepalive_time": 3, "keepalive_interval": 1, "keepalive_probes": 5}
"""Ends the requests that wait for a node that has failed."""
_FOR_SESSIONS = {
    "override_host_status": {"statuses": ["UNKNOWN", "HEALTHY", "DRAINING"]},
    # In panic mode, which begins when most endpoints drain, those would get new visitors.
    "healthy_panic_threshold": {"value": 0},
}


def cluster(target: Target, route: Route, endpoints: str, nodes: NodeAccess | None = None) -> Json:
    """`endpoints` is the file that says where the replicas are."""
    limits = breakers()
    if route.max_concurrency:
        limits = breakers(max_pending_requests=QUEUE * route.max_concurrency)
        limits["per_host_thresholds"] = [{"max_connections": 1 if route.h2c else route.max_concurrency}]
    to_nodes: Json = {}
    if nodes is not None:
        tls = {"name": "node", "match": _ON_A_NODE, "transport_socket": mutual_tls(nodes.certificate, upstream=True)}
        to_nodes = {"transport_socket_matches": [tls], "upstream_connection_options": {"tcp_keepalive": _KEEP_ALIVE}}
    options = protocol(h2=route.h2c, limit=route.max_concurrency)
    [http] = options.values()
    reuse = f"{CONNECTION_REUSE_SECONDS:g}s"
    # With a limit, HTTP/2 has a single connection. Retiring it would block all requests behind one stream.
    if route.sticky and not (route.h2c and route.max_concurrency):
        http["common_http_protocol_options"] = {"max_connection_duration": reuse}
    elif route.sticky or not route.h2c:
        # Before the app closes it, as gunicorn does after 2 seconds: a request that crosses that would get 503.
        http["common_http_protocol_options"] = {"idle_timeout": reuse}
    sessions = {"common_lb_config": _FOR_SESSIONS} if route.sticky else {}
    return {
        **to_nodes,
        **sessions,
        "name": target.name,
        "alt_stat_name": target.key,
        "type": "EDS",
        "eds_cluster_config": {"eds_config": from_file(endpoints)},
        "lb_policy": "LEAST_REQUEST",
        "connect_timeout": "5s",
        "typed_extension_protocol_options": options,
        "circuit_breakers": limits,
    }


def assignment(target: Target, ports: Sequence[Endpoint], draining: Sequence[Endpoint] = ()) -> Json:
    """The endpoints of a revision; without any its requests pass by the activator. Those that are only in `draining`
    get just the sessions that name them."""
    hop = {"envoy_internal_address": {"server_listener_name": HOP, "endpoint_id": target.key}}
    endpoints = [*map(_endpoint, ports)] or [{"endpoint": {"address": hop}}]
    endpoints += [_endpoint(each) | {"health_status": "DRAINING"} for each in draining if each not in ports]
    return {"cluster_name": target.name, "endpoints": [{"lb_endpoints": endpoints}]}


def assigned(resource: Json) -> list[Endpoint]:
    """The replicas in a result of `assignment`."""
    found: list[Endpoint] = []
    for each in resource["endpoints"][0]["lb_endpoints"]:
        if address := each["endpoint"]["address"].get("socket_address"):
            port = address["port_value"]
            found.append(NodeAddress(address["address"], port) if "metadata" in each else port)
    return found


def _endpoint(endpoint: Endpoint) -> Json:
    host, port = endpoint if isinstance(endpoint, NodeAddress) else ("127.0.0.1", endpoint)
    result: Json = {"endpoint": {"address": {"socket_address": {"address": host, "port_value": port}}}}
    if isinstance(endpoint, NodeAddress):
        result["metadata"] = {"filter_metadata": {"envoy.transport_socket_match": _ON_A_NODE}}
    return result
