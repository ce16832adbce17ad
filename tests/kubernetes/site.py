"""A namespace whose pods the API server asks a webhook about, and whoever makes such pods."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
from typing import Any

from flyteidl2.core import security_pb2

from wingbeat.kubernetes import ApiError, Client, ClusterSecrets, Unreachable
from wingbeat.plugins.pod import secret_annotations
from wingbeat.server.kubernetes.manifests import webhook_name
from wingbeat.server.kubernetes.webhook import secrets_webhook


class Site:
    def __init__(self, client: Client, namespace: str, port: int = 0) -> None:
        """`port`: where the API server calls the webhook, if the test serves it."""
        self.client = client
        self.namespace = namespace
        self.secrets = ClusterSecrets(client, namespace)
        self._port = port

    def served(self) -> contextlib.AbstractAsyncContextManager[Any]:
        return secrets_webhook(self.client, namespace=self.namespace, host="127.0.0.1", port=self._port)

    async def create(self, name: str, *asked: dict[str, Any], dry: bool = False) -> Any:
        """A pod as an operator makes it of a template with marks."""
        metadata: dict[str, Any] = {"name": name}
        if asked:
            labels = {"project": "p", "domain": "d", "inject-flyte-secrets": "true"}
            marks = secret_annotations([security_pb2.Secret(**each) for each in asked])
            metadata |= {"labels": labels, "annotations": marks}
        container = {"name": "main", "image": "i", "env": [{"name": "TOKEN", "value": "mine"}]}
        body = {
            "metadata": metadata,
            "spec": {"containers": [container], "initContainers": [{**container, "name": "i"}]},
        }
        query = {"dryRun": "All"} if dry else {}
        path = f"/api/v1/namespaces/{self.namespace}/pods"
        return json.loads(await self.client.request("POST", path, query=query, body=body))

    async def known(self) -> None:
        """Until the API server has heard of the webhook."""
        async with asyncio.timeout(30):
            while True:
                try:
                    await self.create("probe", {"key": "there-is-none"}, dry=True)
                except ApiError:
                    return
                except Unreachable:
                    pass
                await asyncio.sleep(0.05)

    async def configuration(self) -> Any:
        path = f"/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/{webhook_name(self.namespace)}"
        return json.loads(await self.client.request("GET", path))

    async def bundle(self) -> bytes:
        (hook,) = (await self.configuration())["webhooks"]
        return base64.b64decode(hook["clientConfig"].get("caBundle", ""))
