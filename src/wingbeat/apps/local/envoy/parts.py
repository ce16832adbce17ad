"""Small pieces that the parts of Envoy's configuration share."""

from __future__ import annotations

import hashlib
from typing import Any
from urllib.parse import quote, unquote

import msgspec

from wingbeat.apps.backend import AppId

Json = dict[str, Any]

PUBLIC = "public"
INTERNAL = "internal"
HOP = "hop"
"""The listener inside Envoy through which requests for apps without endpoints pass."""


class Target(msgspec.Struct, frozen=True, order=True):
    """One revision of an app: a cluster, in Envoy's words."""

    app: AppId
    revision: int

    @property
    def name(self) -> str:
        app = self.app
        parts = (app.org, app.project, app.domain, app.name, str(self.revision))
        return "/".join(quote(part, safe="") for part in parts)

    @classmethod
    def parse(cls, name: str) -> Target:
        """From its name. Raises ValueError."""
        org, project, domain, app, revision = (unquote(part) for part in name.split("/"))
        return cls(AppId(org=org, project=project, domain=domain, name=app), int(revision))

    @property
    def key(self) -> str:
        """The same for places that take few characters: file names, statistics, addresses."""
        return "a" + hashlib.sha256(self.name.encode()).hexdigest()[:19]


def typed(kind: str, **fields: Any) -> Json:
    """A message of the given kind where Envoy takes any."""
    return {"@type": f"type.googleapis.com/envoy.{kind}", **fields}


def set_header(name: str, value: str) -> Json:
    return {"header": {"key": name, "value": value}, "append_action": "OVERWRITE_IF_EXISTS_OR_ADD"}


def status_is(status: int) -> Json:
    """A filter for logs and local replies."""
    value = {"default_value": status, "runtime_key": "unused"}
    return {"status_code_filter": {"comparison": {"op": "EQ", "value": value}}}


def from_file(path: str) -> Json:
    """A source of configuration that is read again whenever another file is moved there."""
    return {"resource_api_version": "V3", "path_config_source": {"path": path}}


def resources(version: str, kind: str, items: list[Json]) -> Json:
    """What a file has to contain that Envoy reads resources of one kind from."""
    url = f"type.googleapis.com/envoy.{kind}"
    return {"version_info": version, "type_url": url, "resources": [{"@type": url, **item} for item in items]}


def protocol(*, h2: bool, once: bool = False, limit: int = 0) -> Json:
    """How the processes behind a cluster are spoken to. `once`: no connection is kept for a second request. `limit`:
    requests at once on a connection of HTTP/2, if any."""
    kind: Json = {"http_protocol_options": {"enable_trailers": True}}
    if h2:
        kind = {"http2_protocol_options": {"max_concurrent_streams": limit} if limit else {}}
    options = typed("extensions.upstreams.http.v3.HttpProtocolOptions", explicit_http_config=kind)
    if once:
        options["common_http_protocol_options"] = {"max_requests_per_connection": 1}
    return {"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": options}


def mutual_tls(certificate: str, *, upstream: bool) -> Json:
    """A transport socket for `NodeAccess.certificate`."""
    file = {"filename": certificate}
    common = {
        "tls_params": {"tls_minimum_protocol_version": "TLSv1_3", "tls_maximum_protocol_version": "TLSv1_3"},
        "tls_certificates": [{"certificate_chain": file, "private_key": file}],
        "validation_context": {"trusted_ca": file},
    }
    kind = f"extensions.transport_sockets.tls.v3.{'Upstream' if upstream else 'Downstream'}TlsContext"
    more = {"max_session_keys": 0} if upstream else {"require_client_certificate": True}
    return {"name": "envoy.transport_sockets.tls", "typed_config": typed(kind, common_tls_context=common, **more)}


def breakers(**limits: int) -> Json:
    """Limits of a cluster. Envoy's own defaults would refuse the 1,025th request."""
    most = dict.fromkeys(("max_connections", "max_pending_requests", "max_requests", "max_retries"), 1_000_000)
    return {"thresholds": [most | limits]}


def connection_manager(name: str, **fields: Any) -> Json:
    """A filter chain that speaks HTTP/1.1 and HTTP/2, passes WebSockets on, and has no limit of its own for how long a
    request or a stream may take."""
    manager = typed(
        "extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
        **{
            "stat_prefix": name,
            "codec_type": "AUTO",
            "generate_request_id": False,
            "server_header_transformation": "PASS_THROUGH",
            "stream_idle_timeout": "0s",
            # The app decides whether it wants a body. This also forwards other interim responses.
            "proxy_100_continue": True,
            "http_protocol_options": {
                "enable_trailers": True,
                "allow_custom_methods": True,
                "accept_http_10": True,
                "default_host_for_http_10": "localhost",
            },
            "http2_protocol_options": {"allow_connect": True},
            "upgrade_configs": [{"upgrade_type": "websocket"}],
            **fields,
        },
    )
    return {"filters": [{"name": "envoy.filters.network.http_connection_manager", "typed_config": manager}]}


ROUTER: Json = {
    "name": "envoy.filters.http.router",
    # Without the statistics that it makes up for each status: nobody reads them, and they cost time for each request.
    "typed_config": typed("extensions.filters.http.router.v3.Router", suppress_envoy_headers=True, dynamic_stats=False),
}
"""The last filter of every chain."""
