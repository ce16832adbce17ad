"""Routes Kourier to the gateway for the editor of a debug session, with an Ingress that its pod owns."""

from __future__ import annotations

import asyncio

from wingbeat.apps.editors import Session
from wingbeat.apps.knative import objects
from wingbeat.apps.knative.ingress import INGRESSES, Gateway
from wingbeat.control.rpc.errors import NotNow
from wingbeat.kubernetes import ApiError, Client, Unreachable
from wingbeat.kubernetes.client import MERGE

HEADER = "x-wingbeat-editor"
"""Kourier adds the session's PROJECT/DOMAIN/NAME, of which the host name has only a hash."""
READY_SECONDS = 30


async def expose(client: Client, namespace: str, gateway: Gateway, session: Session) -> None:
    """Returns when Kourier routes the session's host name. Raises NotNow."""
    assert session.pod is not None
    spec = gateway.spec(f"{session.label}.{gateway.base_domain}", namespace)
    spec["rules"][0]["http"]["paths"][0]["appendHeaders"] = {HEADER: str(session.app)}
    owner = {"apiVersion": "v1", "kind": "Pod", "name": session.pod.name, "uid": session.pod.uid}
    metadata = {"name": session.label, "annotations": objects.KOURIER, "ownerReferences": [owner]}
    body = {"apiVersion": INGRESSES.api_version, "kind": "Ingress", "metadata": metadata, "spec": spec}
    path = INGRESSES.path(namespace, session.label)
    try:
        try:
            found = await client.request("POST", INGRESSES.path(namespace), body=body)
        except ApiError as error:
            if error.status != 409:
                raise
            found = await client.request("PATCH", path, body=body, content_type=MERGE)
        async with asyncio.timeout(READY_SECONDS):
            while objects.decode(found).status.condition("Ready").status != "True":
                await asyncio.sleep(0.25)
                found = await client.request("PATCH", path, body={}, content_type=MERGE)  # Our role has no `get`.
    except (ApiError, Unreachable, TimeoutError) as error:
        why = str(error) or "Kourier has not marked it ready"
        raise NotNow(f"The Knative Ingress {session.label} does not route the debugger: {why}. Try again.") from None
