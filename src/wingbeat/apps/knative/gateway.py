"""The app gateway: an Envoy beside each server replica, between Kourier and the apps' cluster-local addresses.

Its configuration is static. For each request it sends the headers to `admission.py`, which refuses the request or says
where it goes. Bodies and streams never pass through Python.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import tempfile
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import structlog

from wingbeat.apps.knative.ext_authz import ADDRESS, TARGET
from wingbeat.apps.knative.guard import PROOF
from wingbeat.apps.local.envoy.admin import AdminError
from wingbeat.apps.local.envoy.bootstrap import ADMIN_SOCKET, RUNTIME
from wingbeat.apps.local.envoy.filter import preflight_filter
from wingbeat.apps.local.envoy.parts import ROUTER, Json, breakers, connection_manager, protocol, typed
from wingbeat.apps.local.envoy.process import EnvoyProcess
from wingbeat.apps.local.envoy.responses import ResponseLog, response_logger
from wingbeat.apps.local.forwarding import RESERVED
from wingbeat.apps.recorder import Recorder
from wingbeat.concurrency.supervisor import cancel, supervise

log = structlog.get_logger("wingbeat.apps")

PROTOCOL = "x-wingbeat-protocol"
"""The check sets it to `http1` or `h2c`, which are also the names of the two clusters."""
PREFLIGHT = "x-wingbeat-preflight"
"""Marks a CORS preflight for the check, which removes it unless it admits the request without a credential."""
CHECK_SECONDS, DRAIN_SECONDS = 15, 10
WORKERS = 2
COVERAGE = "Only requests through the gateway of this server replica are counted, not calls inside the cluster."
_AUTHZ = "envoy.filters.http.ext_authz"
_ACTIVE = "downstream_rq_active"
_STRIPPED = f"{RESERVED}|{PROTOCOL}|{PREFLIGHT}|{PROOF}|x-envoy-.*"
_MARK_PREFLIGHT = preflight_filter(
    "mark_preflight",
    f"""
    function envoy_on_request(handle)
      if preflight.matches(handle) then handle:headers():replace("{PREFLIGHT}", "1") end
    end
    """,
)
_REDUCE_PREFLIGHT = preflight_filter(
    "reduce_preflight",
    f"""
    function envoy_on_request(handle)
      local own = "{PROTOCOL} {PROOF} k-original-host x-envoy-upstream-rq-timeout-ms"
      if handle:headers():get("{PREFLIGHT}") then preflight.reduce_request(handle, own) end
    end
    function envoy_on_response(handle) preflight.reduce_response(handle) end
    """,
)


@contextlib.asynccontextmanager
async def running(
    folder: Path,
    host: str,
    port: int,
    check_port: int,
    drain_seconds: float = DRAIN_SECONDS,
    recorder: Recorder | None = None,
) -> AsyncIterator[None]:
    """Serve `host:port`, with the check on the loopback port `check_port`. At the end, requests in progress get
    `drain_seconds` to finish. Raises DataPlaneUnavailable."""
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    address = str((await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM))[0][4][0])
    with tempfile.TemporaryDirectory(prefix="wingbeat-") as sockets:
        admin = Path(sockets, ADMIN_SOCKET)
        envoy = EnvoyProcess(folder, admin, str(folder), log)
        await envoy.adopt_running(bootstrap(address, port, check_port, admin, folder), workers=WORKERS)
        responses = ResponseLog(folder, envoy.admin, recorder or Recorder(), COVERAGE)
        envoy.trim_log()
        try:
            await envoy.restart()  # This also ends the Envoy of a server that was killed.
            restarts = supervise("app gateway", envoy.keep_alive)
            counting = supervise("app statistics", partial(responses.run, checkpoints=False))
            try:
                yield
            finally:
                await cancel(restarts, counting)
                await _drain(envoy, drain_seconds)
        finally:
            await envoy.end()


async def _drain(envoy: EnvoyProcess, seconds: float) -> None:
    async def active() -> int:
        return int((await envoy.admin.statistics()).get(f"http.gateway.{_ACTIVE}", "0"))

    with contextlib.suppress(AdminError):
        if left := await active():
            log.info("waiting for requests to apps", requests=left, seconds=seconds)
        try:
            async with asyncio.timeout(seconds):
                while left := await active():  # noqa: ASYNC110
                    await asyncio.sleep(0.1)
        except TimeoutError:
            if left:
                log.warning("closing requests to apps that outlasted --apps-drain-timeout", requests=left)


def bootstrap(address: str, port: int, check_port: int, admin: Path, folder: Path | None = None) -> Json:
    """`folder` is for the log of responses."""
    loggers = [response_logger(str(folder), f"%DYNAMIC_METADATA({_AUTHZ}:{TARGET})%")] if folder else []
    listener = {
        "name": "gateway",
        "enable_reuse_port": False,
        "address": _address(address, port),
        "filter_chains": [_chain(check_port, loggers)],
    }
    return {
        "node": {"id": "wingbeat", "cluster": "wingbeat"},
        "admin": {"address": {"pipe": {"path": str(admin), "mode": 0o600}}},
        "layered_runtime": {"layers": [{"name": "strict", "static_layer": RUNTIME}]},
        "stats_config": {"stats_matcher": {"inclusion_list": {"patterns": [{"suffix": f".{_ACTIVE}"}]}}},
        "static_resources": {"listeners": [listener], "clusters": [_check(check_port), _apps("http1"), _apps("h2c")]},
    }


def _address(address: str, port: int) -> Json:
    return {"socket_address": {"address": address, "port_value": port}}


def _chain(check_port: int, loggers: list[Json]) -> Json:
    check = typed(
        "extensions.filters.http.ext_authz.v3.ExtAuthz",
        grpc_service={
            "envoy_grpc": {"cluster_name": "check", "authority": f"127.0.0.1:{check_port}"},
            "timeout": f"{CHECK_SECONDS}s",
        },
        transport_api_version="V3",
        status_on_error={"code": "ServiceUnavailable"},
        clear_route_cache=True,
    )
    strip = typed(
        "extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation",
        mutations=[{"remove_on_match": {"key_matcher": {"safe_regex": {"regex": _STRIPPED}}}}],
    )
    unchecked = {"match": {"prefix": "/"}, "direct_response": {"status": 503}}
    routes = [_probe(), _forward("http1"), _forward("h2c"), _options(unchecked), unchecked]
    return connection_manager(
        "gateway",
        # Kourier is the edge, and the check decides which of its forwarding headers reach the app.
        use_remote_address=False,
        skip_xff_append=True,
        max_request_headers_kb=96,
        request_headers_timeout="30s",
        access_log=loggers,
        early_header_mutation_extensions=[{"name": "strip", "typed_config": strip}],
        route_config={"name": "gateway", "virtual_hosts": [{"name": "apps", "domains": ["*"], "routes": routes}]},
        http_filters=[_MARK_PREFLIGHT, {"name": _AUTHZ, "typed_config": check}, _REDUCE_PREFLIGHT, ROUTER],
    )


def _with_header(name: str, value: str) -> Json:
    return {"prefix": "/", "headers": [{"name": name, "string_match": {"exact": value}}]}


def _options(unchecked: Json) -> Json:
    """A request's first route selects its filters, so only OPTIONS requests pay for those of preflights."""
    enabled = typed("extensions.filters.http.lua.v3.LuaPerRoute")
    filters = {each["name"]: enabled for each in (_MARK_PREFLIGHT, _REDUCE_PREFLIGHT)}
    return unchecked | {"match": _with_header(":method", "OPTIONS"), "typed_per_filter_config": filters}


def _probe() -> Json:
    """Kourier marks an Ingress ready when its back end echoes this hash."""
    no_check = typed("extensions.filters.http.ext_authz.v3.ExtAuthzPerRoute", disabled=True)
    return {
        "match": _with_header("k-network-probe", "probe"),
        "direct_response": {"status": 200},
        "response_headers_to_add": [{"header": {"key": "k-network-hash", "value": "%REQ(k-network-hash)%"}}],
        "typed_per_filter_config": {_AUTHZ: no_check},
    }


def _forward(cluster: str) -> Json:
    """The check sets each request's timeout. Only requests that were never sent are retried."""
    retries = {"retry_on": "connect-failure,refused-stream,reset-before-request", "num_retries": 3}
    return {
        "match": _with_header(PROTOCOL, cluster),
        "route": {"cluster": cluster, "timeout": "0s", "retry_policy": retries},
        "request_headers_to_remove": [PROTOCOL],
    }


def _cluster(name: str, *, h2: bool) -> Json:
    return {
        "name": name,
        "connect_timeout": "5s",
        "typed_extension_protocol_options": protocol(h2=h2),
        "circuit_breakers": breakers(),
    }


def _check(port: int) -> Json:
    endpoints = [{"lb_endpoints": [{"endpoint": {"address": _address("127.0.0.1", port)}}]}]
    return _cluster("check", h2=True) | {"load_assignment": {"cluster_name": "check", "endpoints": endpoints}}


def _apps(name: str) -> Json:
    """Connects to the address that the check returned as metadata, which no client can set."""
    return _cluster(name, h2=name == "h2c") | {
        "type": "ORIGINAL_DST",
        "lb_policy": "CLUSTER_PROVIDED",
        "original_dst_lb_config": {"metadata_key": {"key": _AUTHZ, "path": [{"key": ADDRESS}]}},
    }
