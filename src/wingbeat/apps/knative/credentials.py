"""The Secret of an app. Its Service, revisions and pods only name it, because far more people may read those."""

from __future__ import annotations

import base64
import re

from wingbeat.apps.knative.objects import SERVICES
from wingbeat.apps.knative.template import Json
from wingbeat.kubernetes import ApiError, Client
from wingbeat.kubernetes.secrets import SECRETS
from wingbeat.plugins.pod.credentials import environments, from_secret, is_credential

_KEY_ID = re.compile(r"\bwbd_[\w-]{16,}\.")
"""Of a key to the bucket. It is public, but changes with the credential, which must not change the template."""


def secret_name(service: str) -> str:
    return f"wingbeat-app-{service}"


def extract(template: Json, service: str) -> dict[str, str]:
    """Replace the template's credentials by references, and return their values."""
    values = {}
    for env in environments(template):
        for at, each in enumerate(env):
            if is_credential(each) or _KEY_ID.search(each.get("value") or ""):
                values[each["name"]] = each["value"].replace("$$", "$")
                env[at] = from_secret(each["name"], secret_name(service))
    return values


async def write(client: Client, namespace: str, service: str, values: dict[str, str], owner: str) -> None:
    """`owner` is the uid of the Service, with which the Secret is then deleted; empty before that exists."""
    reference = {"apiVersion": SERVICES.api_version, "kind": "Service", "name": service, "uid": owner}
    body = {
        "metadata": {"name": secret_name(service), "ownerReferences": [reference] if owner else []},
        "data": {key: base64.b64encode(value.encode()).decode() for key, value in values.items()},
    }
    try:
        await client.request("PUT", SECRETS.path(namespace, secret_name(service)), body=body)
    except ApiError as error:
        if error.status != 404:
            raise
        await client.request("POST", SECRETS.path(namespace), body=body)
