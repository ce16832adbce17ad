"""Enforces `requires_auth` in an app's own pod, since Kourier and Knative's activator forward any pod's request. Pure.

The gateway adds a proof to each request that it admits: a short-lived JWT under a key of that app, which names the
user. An Envoy between Knative's proxy and the app verifies it, and sets `X-Flyte-User` from nothing else. The app
itself listens on loopback only; see `wrapper.py`. docs/decisions/0049-app-guard.md has the reasons.
"""

from __future__ import annotations

import base64
import hmac
import json
import re
import time
from functools import lru_cache
from pathlib import Path
from urllib.parse import quote

import msgspec
from joserfc import jwt
from joserfc.jwk import OctKey

from wingbeat.apps.backend import AppId, Revision
from wingbeat.apps.knative import sidecar
from wingbeat.apps.knative.template import Json
from wingbeat.apps.local.envoy.parts import ROUTER, breakers, connection_manager, protocol, status_is, typed
from wingbeat.apps.local.envoy.process import ENVIRONMENT
from wingbeat.apps.local.forwarding import RESERVED
from wingbeat.sdk.bundle import bundle

PROOF = "x-wingbeat-proof"
CONTAINER = "wingbeat-guard"
KEY_VARIABLE = "WINGBEAT_GUARD_KEY"
PORTS = (28020, 28021, 28022)
"""Envoy takes the first that the app does not, and the probes the next."""
PROBES = "/.wingbeat/probes/"
WAKE_SECONDS = 600
"""A proof outlasts the time for which Knative holds a request by default."""
REFUSAL = "This app requires authentication. Call it at its public URL, or from its own project at env.endpoint.\n"
_HANDLERS = ("httpGet", "tcpSocket", "grpc")


class Guard(msgspec.Struct, frozen=True):
    image: str
    """It has `python3` and `envoy`."""
    secret: bytes

    def key(self, app: AppId) -> bytes:
        """Whoever may deploy the app can read it, so it is good for no other."""
        return hmac.digest(self.secret, f"{app.org}/{app}".encode(), "sha256")

    def proof(self, app: AppId, user: str, timeout: float) -> str:
        """The same for a minute, so that neither side computes one for each request."""
        return _proof(self, app, user, (int(time.time() + max(timeout, WAKE_SECONDS)) // 60 + 1) * 60)

    def key_set(self, app: AppId) -> str:
        """The value of `KEY_VARIABLE`."""
        return json.dumps({"keys": [OctKey.import_key(self.key(app)).as_dict(alg="HS256")]})


@lru_cache(4096)
def _proof(guard: Guard, app: AppId, user: str, expires: int) -> str:
    claims = {"exp": expires, **({"sub": user} if user else {})}
    return jwt.encode({"alg": "HS256"}, claims, OctKey.import_key(guard.key(app)))


def add_proxy(pod: Json, own: Json, revision: Revision, *, image: str, key: Json, strict: bool, wrapped: bool) -> None:
    """Put Envoy in front of the container `own`. `key` is the entry for `KEY_VARIABLE`. Unless `strict`, it lets a
    request without a proof pass, without a user.

    Knative sends requests to the one port that a container declares, and sets `PORT` and accepts probes only there. So
    the app's container declares Envoy's port if it is `wrapped`, which corrects `PORT`."""
    proxy_port, probe_port, *_ = (port for port in PORTS if port != revision.port)
    proxy: Json = {"name": CONTAINER, "image": image}
    serving = own if wrapped else proxy
    own.pop("ports", None)
    serving["ports"] = [{"containerPort": proxy_port, **({"name": "h2c"} if revision.h2c else {})}]
    if wrapped:
        own |= {
            part: [_with_port(word, revision.port) for word in own[part]] for part in ("command", "args") if part in own
        }
    else:
        own["env"] = [*own.get("env", []), {"name": "PORT", "value": str(revision.port)}]
    probes = _redirect_probes(own, revision.port, proxy_port)
    if "readinessProbe" in probes:
        serving["readinessProbe"] = own.pop("readinessProbe")
    settings = {"app_port": revision.port, "proxy_port": proxy_port, "probe_port": probe_port, "probes": probes}
    envoy = ["envoy", "--concurrency", "1", "--disable-hot-restart", "--log-level", "error", "--config-yaml"]
    envoy.append(json.dumps(_bootstrap(revision.port, proxy_port, probe_port, strict=strict), separators=(",", ":")))
    user = {name: value for name, value in (own.get("securityContext") or {}).items() if name.startswith("runAs")}
    proxy |= {
        "command": ["python3", "-ISc", *bundle(Path(sidecar.__file__))],
        "args": [base64.b64encode(json.dumps(settings).encode()).decode(), *envoy],
        "env": [key, *({"name": name, "value": value} for name, value in ENVIRONMENT.items())],
        "resources": {"requests": {"cpu": "25m", "memory": "48Mi"}, "limits": {"cpu": "1", "memory": "512Mi"}},
        "securityContext": {
            **user,
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]},
            "seccompProfile": {"type": "RuntimeDefault"},
        },
    }
    pod["containers"].append(proxy)


def _with_port(word: str, port: int) -> str:
    """The kubelet would expand `$(PORT)` to Envoy's."""
    return re.sub(r"\$\$|\$\(PORT\)", lambda found: "$$" if found[0] == "$$" else str(port), word)


def _redirect_probes(own: Json, app_port: int, proxy_port: int) -> dict[str, Json]:
    """Point the container's network probes at the sidecar. Returns what that does for each."""
    own.setdefault("readinessProbe", {})
    found = {}
    for name in ("readinessProbe", "livenessProbe", "startupProbe"):
        if (probe := own.get(name)) is None or "exec" in probe:
            continue
        if name == "readinessProbe" and "grpc" in probe:  # Knative's proxy runs it, over loopback.
            probe["grpc"] = {**probe["grpc"], "port": probe["grpc"].get("port") or app_port}
            continue
        kind = next((each for each in _HANDLERS if each in probe), "")
        handler = probe.pop(kind, None) or {}
        # Knative ignores the port of a liveness probe, and a name can only be that of the app's port.
        port = handler["port"] if name != "livenessProbe" and isinstance(handler.get("port"), int) else 0
        is_http = kind == "httpGet" and handler.get("scheme", "HTTP") == "HTTP"
        request = _request(handler, port or app_port) if is_http else ""
        found[name] = {"port": port or app_port, "seconds": probe.get("timeoutSeconds") or 1, "request": request}
        probe["httpGet"] = {"path": PROBES + name, "port": proxy_port}
    return found


def _request(handler: Json, port: int) -> str:
    headers = {"host": f"127.0.0.1:{port}", "user-agent": "kube-probe/wingbeat", "accept": "*/*"}
    headers |= {each["name"].lower(): each["value"] for each in handler.get("httpHeaders") or []}
    path = quote("/" + handler.get("path", "").removeprefix("/"), safe="%/:=&?~+!$,;'@()*[]")
    lines = [f"GET {path} HTTP/1.1", *map(": ".join, headers.items()), "connection: close"]
    return "\r\n".join(lines) + "\r\n\r\n"


def _bootstrap(app_port: int, proxy_port: int, probe_port: int, *, strict: bool) -> Json:
    listener = {
        "address": {"socket_address": {"address": "::", "ipv4_compat": True, "port_value": proxy_port}},
        "enable_reuse_port": False,
        "per_connection_buffer_limit_bytes": 1 << 16,
        "filter_chains": [_chain(strict=strict)],
    }
    options = typed(
        "extensions.upstreams.http.v3.HttpProtocolOptions",
        use_downstream_protocol_config={
            "http_protocol_options": {"enable_trailers": True},
            "http2_protocol_options": {},
        },
        # Shorter than any server's, so that no request is sent on a connection that the app is closing.
        common_http_protocol_options={"idle_timeout": "1s", "max_response_headers_kb": 1024},
    )
    as_received = {"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": options}
    clusters = [_cluster("app", app_port, as_received), _cluster("probes", probe_port, protocol(h2=False))]
    return {
        "stats_config": {"stats_matcher": {"reject_all": True}},
        "static_resources": {"listeners": [listener], "clusters": clusters},
    }


def _chain(*, strict: bool) -> Json:
    provider = {
        "local_jwks": {"environment_variable": KEY_VARIABLE},
        "from_headers": [{"name": PROOF}],
        "claim_to_headers": [{"header_name": "x-flyte-user", "claim_name": "sub"}],
        "jwt_cache_config": {"jwt_cache_size": 1000},
    }
    proof: Json = {"provider_name": "gateway"}
    requirement = proof if strict else {"requires_any": {"requirements": [proof, {"allow_missing": {}}]}}
    probes, others = {"prefix": PROBES}, {"prefix": "/"}
    verify = typed(
        "extensions.filters.http.jwt_authn.v3.JwtAuthentication",
        providers={"gateway": provider},
        rules=[{"match": probes}, {"match": {"prefix": ""}, "requires": requirement}],
    )
    strip = typed(
        "extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation",
        mutations=[{"remove_on_match": {"key_matcher": {"safe_regex": {"regex": f"{RESERVED}|x-envoy-.*"}}}}],
    )
    retries = {"retry_on": "refused-stream,reset-before-request"}
    routes = [
        {"match": probes, "route": {"cluster": "probes", "timeout": "0s"}},
        {"match": others, "route": {"cluster": "app", "timeout": "0s", "retry_policy": retries}},
    ]
    return connection_manager(
        "guard",
        use_remote_address=False,
        skip_xff_append=True,
        max_request_headers_kb=96,
        request_headers_timeout="30s",
        common_http_protocol_options={"max_headers_count": 1000},
        early_header_mutation_extensions=[{"name": "strip", "typed_config": strip}],
        local_reply_config={"mappers": [{"filter": status_is(401), "body": {"inline_string": REFUSAL}}]},
        route_config={"virtual_hosts": [{"name": "app", "domains": ["*"], "routes": routes}]},
        http_filters=[{"name": "envoy.filters.http.jwt_authn", "typed_config": verify}, ROUTER],
    )


def _cluster(name: str, port: int, options: Json) -> Json:
    endpoint = {"address": {"socket_address": {"address": "127.0.0.1", "port_value": port}}}
    return {
        "name": name,
        "connect_timeout": "30s",
        "per_connection_buffer_limit_bytes": 1 << 16,
        "typed_extension_protocol_options": options,
        "circuit_breakers": breakers(),
        "load_assignment": {"cluster_name": name, "endpoints": [{"lb_endpoints": [{"endpoint": endpoint}]}]},
    }
