"""The two listeners: the public one, and the one for apps and tasks of this machine."""

from __future__ import annotations

import copy
from ipaddress import ip_network

from wingbeat.apps.local.callers import CALLER_HEADER, CONNECTION_HEADER, PROXY_HEADERS
from wingbeat.apps.local.dataplane import ACCESS_COLUMNS, Ingress
from wingbeat.apps.local.envoy.filter import DISCARD_BODY, app_filter, owner_filter
from wingbeat.apps.local.envoy.parts import INTERNAL as INTERNAL
from wingbeat.apps.local.envoy.parts import PUBLIC as PUBLIC
from wingbeat.apps.local.envoy.parts import ROUTER, Json, connection_manager, from_file, mutual_tls, set_header, typed
from wingbeat.apps.local.envoy.responses import response_logger
from wingbeat.apps.local.envoy.resuming import (
    CARRIED,
    CLIENT_HEADER,
    LOOKUP_REPLIES,
    NOT_RESUMED,
    PEER_HEADER,
    lookup_filter,
    resume_name,
)
from wingbeat.apps.local.envoy.sessions import SESSION_FILTER
from wingbeat.apps.local.forwarding import stripped_headers

_COUNTED_FOR = "%UPSTREAM_CLUSTER_RAW% %ROUTE_NAME%"

NO_BROWSERS: Json = {
    # The internal listener needs no key. Programs of this machine come here; a page that a browser has open does not.
    "name": "envoy.filters.http.rbac",
    "typed_config": typed(
        "extensions.filters.http.rbac.v3.RBAC",
        rules={
            "action": "DENY",
            "policies": {
                "browsers": {
                    "permissions": [{"any": True}],
                    "principals": [{"header": {"name": "sec-fetch-site", "present_match": True}}],
                }
            },
        },
    ),
}


def _app_filters(ingress: Ingress) -> list[Json]:
    return [app_filter(ingress), SESSION_FILTER | {"disabled": True}, ROUTER]


def _before_routing(mutation: Json) -> Json:
    return {
        "name": "envoy.http.early_header_mutation.header_mutation",
        "typed_config": typed(
            "extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation", mutations=[mutation]
        ),
    }


def _strip_headers(*, trusted: bool) -> Json:
    pattern = {"safe_regex": {"regex": stripped_headers(trusted=trusted)}}
    return _before_routing({"remove_on_match": {"key_matcher": pattern}})


def _set_connection(proxy: str) -> Json:
    return _before_routing({"append": set_header(CONNECTION_HEADER, f"%CONNECTION_ID%;{proxy}")})


_CALLER = {"key": CALLER_HEADER, "value": "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT%"}
_SET_CALLER = _before_routing({"append": {"header": _CALLER, "append_action": "OVERWRITE_IF_EXISTS_OR_ADD"}})

NOT_BELIEVED = _strip_headers(trusted=False)
"""Takes away what an app may believe, before a route sets it: nobody outside can."""

CERTIFICATE = "certificate.json"
HTTPS_PORT = 443
"""Which addresses with `https` leave out."""
ACCESS_LOG = "access.log"
# Without the query, which may hold what nobody else should read. As text: JSON costs a tenth of a request.
ACCESS_FORMATS = {
    "time": "%START_TIME%",
    "status": "%RESPONSE_CODE%",
    "method": "%REQ(:METHOD)%",
    "ms": "%DURATION%",
    "sent": "%BYTES_SENT%",
    "app": "%UPSTREAM_CLUSTER_RAW%",
    "client": "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT%",
    "flags": "%RESPONSE_FLAGS%",
    "host": "%REQ(:AUTHORITY)%",
    "path": "%PATH(NQ:ORIG_OR_PATH)%",
}


def listeners(ingress: Ingress, files: str) -> list[Json]:
    """`files` is the folder of the route files."""
    chains = [_chain(PUBLIC, ingress, files)]
    if ingress.trusted_proxies:
        networks = dict.fromkeys(map(ip_network, ingress.trusted_proxies))
        ranges = [{"address_prefix": str(each.network_address), "prefix_len": each.prefixlen} for each in networks]
        match = {"filter_chain_match": {"source_prefix_ranges": ranges}}
        chains.append(_chain(PUBLIC, ingress, files, trusted=True) | match)
    public = _listener(PUBLIC, ingress.host, ingress.port, chains)
    public = _with_tls(public, f"{files}/{CERTIFICATE}", ingress) if ingress.tls else _with_http_10(public, ingress)
    internal, (host, port) = _chain(INTERNAL, ingress, files), ("127.0.0.1", ingress.internal_port)
    if ingress.nodes is not None:
        host, port = ingress.nodes.listener
        internal["transport_socket"] = mutual_tls(ingress.nodes.certificate, upstream=False)
        internal["transport_socket_connect_timeout"] = f"{ingress.header_timeout:g}s"
    resuming = [_resuming(name, ingress, files) for name in (PUBLIC, INTERNAL)]
    return [public, _listener(INTERNAL, host, port, [internal]), *resuming]


def _resuming(listener: str, ingress: Ingress, files: str) -> Json:
    """Where the requests of `listener` go on after a lookup. It has no socket, so it can trust their headers."""
    name = resume_name(listener)
    client = typed(
        "extensions.http.original_ip_detection.custom_header.v3.CustomHeaderConfig", header_name=CLIENT_HEADER
    )
    # The header is gone by the time that the request is logged.
    peer = {
        "object_key": PEER_HEADER,
        "factory_key": "envoy.string",
        "format_string": {"text_format_source": {"inline_string": f"%REQ({PEER_HEADER})%"}},
    }
    keep_peer = typed("extensions.filters.http.set_filter_state.v3.Config", on_request_headers=[peer])
    chain = connection_manager(
        name,
        original_ip_detection_extensions=[{"name": "client", "typed_config": client}],
        skip_xff_append=True,
        max_request_headers_kb=96,
        common_http_protocol_options={"max_headers_count": 200},
        early_header_mutation_extensions=[
            _before_routing({"append": set_header(header, f"%REQ({carrier})%")}) for header, carrier in CARRIED.items()
        ],
        access_log=[
            _access_log(listener, f"%FILTER_STATE({PEER_HEADER}:PLAIN)%", files),
            response_logger(files, _COUNTED_FOR),
        ],
        rds={"route_config_name": name, "config_source": from_file(f"{files}/{name}.json")},
        http_filters=[{"name": "keep_peer", "typed_config": keep_peer}, *_app_filters(ingress)],
    )
    return {"name": name, "internal_listener": {}, "filter_chains": [chain]}


def _chain(name: str, ingress: Ingress, files: str, *, trusted: bool = False) -> Json:
    """`trusted`: for connections from a trusted reverse proxy."""
    address = ingress.host if name == PUBLIC else "127.0.0.1"
    client = address if address == "127.0.0.1" else ACCESS_FORMATS["client"]
    first, marks = [DISCARD_BODY], []
    if name == INTERNAL and ingress.nodes:  # The tunnel from a node has checked the user there.
        first, marks = [NO_BROWSERS], [_SET_CALLER]
    elif name == INTERNAL:
        first, marks = [owner_filter(ingress), NO_BROWSERS], [_SET_CALLER, _set_connection("")]
    elif ingress.owner_name:
        marks = [_set_connection("trusted" if trusted else f"%REQ({'?'.join(PROXY_HEADERS)})%")]
    # Browsers speak HTTP/2 only over TLS. Offered RFC 8441, they send no Sec-WebSocket-Key, and Envoy adds none to the
    # HTTP/1.1 upgrade that the app gets. Without the offer, they open WebSockets over HTTP/1.1.
    for_browsers = name == PUBLIC and ingress.tls
    return connection_manager(
        name,
        http2_protocol_options={"allow_connect": not for_browsers},
        request_headers_timeout=f"{ingress.header_timeout:g}s",
        use_remote_address=True,
        xff_num_trusted_hops=int(trusted),  # With none, Envoy overwrites X-Forwarded-Proto.
        skip_xff_append=True,
        # Nobody is trusted with the headers that steer Envoy.
        internal_address_config={"cidr_ranges": [{"address_prefix": "255.255.255.255", "prefix_len": 32}]},
        max_request_headers_kb=64,
        early_header_mutation_extensions=[*marks, _strip_headers(trusted=True) if trusted else NOT_BELIEVED],
        access_log=[_access_log(name, client, files) | {"filter": NOT_RESUMED}, response_logger(files, _COUNTED_FOR)],
        local_reply_config=LOOKUP_REPLIES,
        rds={"route_config_name": name, "config_source": from_file(f"{files}/{name}.json")},
        http_filters=[*first, lookup_filter(name), *_app_filters(ingress)],
    )


def _listener(name: str, address: str, port: int, chains: list[Json]) -> Json:
    return {
        "name": name,
        # Otherwise two data planes could take one port, and each would get some of the requests.
        "enable_reuse_port": False,
        "address": {"socket_address": {"address": address, "port_value": port}},
        # On one shared socket, the kernel would give most connections to the same worker.
        "connection_balance_config": {"exact_balance": {}},
        "filter_chains": chains,
    }


def _with_http_10(listener: Json, ingress: Ingress) -> Json:
    """Adds chains without interim responses. Envoy would send them to HTTP/1.0 clients, which take them as final."""
    chains = copy.deepcopy(listener["filter_chains"])
    for chain in chains:
        chain.setdefault("filter_chain_match", {})["application_protocols"] = ["http/1.0"]
        chain["filters"][0]["typed_config"]["proxy_100_continue"] = False
    inspector = typed("extensions.filters.listener.http_inspector.v3.HttpInspector")
    return listener | {
        "listener_filters": [{"name": "envoy.filters.listener.http_inspector", "typed_config": inspector}],
        "listener_filters_timeout": f"{ingress.header_timeout:g}s",
        "filter_chains": [*listener["filter_chains"], *chains],
    }


def _with_tls(listener: Json, certificate: str, ingress: Ingress) -> Json:
    """The same over TLS. Who comes without it is sent to the address with it."""
    context = typed(
        "extensions.transport_sockets.tls.v3.DownstreamTlsContext",
        common_tls_context={
            "tls_params": {"tls_minimum_protocol_version": "TLSv1_2"},
            "alpn_protocols": ["h2", "http/1.1"],
            "tls_certificate_sds_secret_configs": [{"name": "apps", "sds_config": from_file(certificate)}],
        },
    )
    encrypted = [
        {
            **chain,
            "filter_chain_match": chain.get("filter_chain_match", {}) | {"transport_protocol": "tls"},
            "transport_socket": {"name": "envoy.transport_sockets.tls", "typed_config": context},
            "transport_socket_connect_timeout": f"{ingress.header_timeout:g}s",
        }
        for chain in listener["filter_chains"]
    ]
    elsewhere = {"match": {"prefix": "/"}, "redirect": {"https_redirect": True, "response_code": "PERMANENT_REDIRECT"}}
    plain = connection_manager(
        "plain",
        strip_matching_host_port=ingress.port == HTTPS_PORT,
        request_headers_timeout=f"{ingress.header_timeout:g}s",
        route_config={
            "name": "plain",
            "virtual_hosts": [{"name": "plain", "domains": ["*"], "routes": [elsewhere]}],
        },
        http_filters=[ROUTER],
    )
    inspector = {
        "name": "envoy.filters.listener.tls_inspector",
        "typed_config": typed("extensions.filters.listener.tls_inspector.v3.TlsInspector"),
    }
    return listener | {"listener_filters": [inspector], "filter_chains": [*encrypted, plain]}


def _access_log(listener: str, client: str, files: str) -> Json:
    """One line for each request."""
    formats = ACCESS_FORMATS | {"door": listener, "client": client}
    line = " ".join(formats[column] for column in ACCESS_COLUMNS)
    config = typed(
        "extensions.access_loggers.file.v3.FileAccessLog",
        path=f"{files}/{ACCESS_LOG}",
        log_format={"text_format_source": {"inline_string": f"{line}\n"}},
    )
    return {"name": "envoy.access_loggers.file", "typed_config": config}
