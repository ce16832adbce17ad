"""Whether the server still uses the bucket's current keys. Kubernetes reads `envFrom` only when a container starts."""

from __future__ import annotations

import base64
import json
import os
from collections.abc import Mapping

from wingbeat.kubernetes import ApiError, Client, Resource
from wingbeat.server.kubernetes.projects.secrets import read_secret
from wingbeat.storage.access import access_variables

_PODS = Resource("", "v1", "pods")


async def outdated_keys(client: Client, namespace: str, storage: str, environ: Mapping[str, str]) -> str:
    """Names the variables in which this pod differs from its Secrets. Raises Unreachable."""
    if not environ.get("POD_NAME"):
        return ""
    try:
        pod = json.loads(await client.request("GET", _PODS.path(namespace, environ["POD_NAME"])))
        container = pod["spec"]["containers"][0]
        current: dict[str, tuple[str, str]] = {}
        for source in container.get("envFrom", ()):
            if secret := source.get("secretRef", {}).get("name"):
                found = await read_secret(client, namespace, secret) or {}  # A reference may be optional.
                for key, value in (found.get("data") or {}).items():
                    current[source.get("prefix", "") + key] = secret, os.fsdecode(base64.b64decode(value))
    except ApiError:
        return ""  # It runs elsewhere, or `doctor` reports the missing permission.
    overridden = {each["name"] for each in container.get("env", ())}
    stored = access_variables(storage, {name: value for name, (_, value) in current.items() if name not in overridden})
    names = sorted(name for name in stored.keys() & current.keys() if environ.get(name) != current[name][1])
    secrets = ", ".join(sorted({current[name][0] for name in names}))
    return f"Secret {secrets} has changed since the server started: {', '.join(names)}" if names else ""
