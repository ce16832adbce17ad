"""Verifies that Kourier asks this server about requests. If it does not, `requires_auth` would protect nothing."""

from __future__ import annotations

import json
from urllib.parse import urlsplit

from wingbeat._legacy.kourier_config import kourier_settings
from wingbeat.kubernetes import ApiError, Client, Resource

CONFIG = Resource("", "v1", "configmaps").path("knative-serving", "config-kourier")


async def kourier_problem(client: Client, namespace: str, endpoint: str, port: int) -> str:
    """What an administrator has to change; empty if nothing. Raises Unreachable."""
    if not port:
        return "start the server with --apps-auth-port 8092, or with --apps-auth off to leave apps open"
    try:
        data = json.loads(await client.request("GET", CONFIG)).get("data") or {}
    except ApiError as error:
        return f"install Kourier, and let the server read its ConfigMap ({error})"
    host, _, given = data.get("extauthz-host", "").rpartition(":")
    if (
        (host == urlsplit(endpoint).hostname or host.split(".")[1:2] == [namespace])
        and given == str(port)
        and data.get("extauthz-protocol") == "grpc"
        and data.get("extauthz-failure-mode-allow", "").lower() not in ("1", "t", "true")
    ):
        return ""
    patch = json.dumps({"data": kourier_settings(f"wingbeat.{namespace}.svc.cluster.local:{port}")})
    return (
        f"run kubectl -n knative-serving patch configmap config-kourier -p '{patch}' && "
        "kubectl -n knative-serving rollout restart deployment net-kourier-controller"
    )
