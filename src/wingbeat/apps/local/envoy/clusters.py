"""One cluster for each revision of an app, and its endpoints: replicas, or the way to the activator."""

from __future__ import annotations

from collections.abc import Sequence

from wingbeat.apps.local.dataplane import QUEUE, Endpoint, NodeAccess, NodeAddress, Route
from wingbeat.apps.local.envoy.parts import HOP, Json, Target, breakers, from_file, mutual_tls, protocol

_ON_A_NODE = {"node": True}
_KEEP_ALIVE = {"keepalive_time": 3, "keepalive_interval": 1, "keepalive_probes": 5}
"""Ends the requests that wait for a node that has failed."""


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
    return to_nodes | {
        "name": target.name,
        "alt_stat_name": target.key,
        "type": "EDS",
        "eds_cluster_config": {"eds_config": from_file(endpoints)},
        "lb_policy": "RING_HASH" if route.sticky else "LEAST_REQUEST",
        "connect_timeout": "5s",
        "typed_extension_protocol_options": protocol(h2=route.h2c, limit=route.max_concurrency),
        "circuit_breakers": limits,
    }


def assignment(target: Target, ports: Sequence[Endpoint]) -> Json:
    """The endpoints of a revision; without any its requests pass by the activator."""
    hop = {"envoy_internal_address": {"server_listener_name": HOP, "endpoint_id": target.key}}
    endpoints = [*map(_endpoint, ports)] or [{"endpoint": {"address": hop}}]
    return {"cluster_name": target.name, "endpoints": [{"lb_endpoints": endpoints}]}


def _endpoint(endpoint: Endpoint) -> Json:
    host, port = endpoint if isinstance(endpoint, NodeAddress) else ("127.0.0.1", endpoint)
    result: Json = {"endpoint": {"address": {"socket_address": {"address": host, "port_value": port}}}}
    if isinstance(endpoint, NodeAddress):
        result["metadata"] = {"filter_metadata": {"envoy.transport_socket_match": _ON_A_NODE}}
    return result
