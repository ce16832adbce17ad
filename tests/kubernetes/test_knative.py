"""Apps under Knative's own webhook and controller. The test is in the place of its autoscaler, of an ingress and of the
cluster's controller of deployments: nothing runs, everything else is real."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing
from typing import Any

import msgspec
import pytest
from flyteidl2.app.app_definition_pb2 import Spec
from flyteidl2.core.tasks_pb2 import Container
from tests.apps.local.local_support import HELLO, revision
from tests.apps.test_backends import ready

from wingbeat.apps import Revision, RevisionPhase, Share
from wingbeat.apps.knative.backend import KnativeBackend
from wingbeat.apps.knative.objects import REVISIONS, SERVICES
from wingbeat.apps.knative.template import Templates, TemplateSettings
from wingbeat.kubernetes import ApiError, Client, Resource

from .knative import DOMAIN, MERGE, SINCE

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(300)]

Status = Callable[[Any], dict[str, Any]]


def _true(*types: str) -> list[dict[str, str]]:
    return [{"type": type, "status": "True", **SINCE} for type in types]


PLAYED: dict[Resource, Status] = {
    Resource("autoscaling.internal.knative.dev", "v1alpha1", "podautoscalers"): lambda it: {
        "conditions": _true("Active", "Ready", "SKSReady", "ScaleTargetInitialized"),
        "serviceName": it["metadata"]["name"],
        "metricsServiceName": "none",
    },
    Resource("networking.internal.knative.dev", "v1alpha1", "ingresses"): lambda it: {
        "conditions": _true("LoadBalancerReady", "NetworkConfigured", "Ready"),
        "publicLoadBalancer": {"ingress": [{"domainInternal": "outside.example.com"}]},
        "privateLoadBalancer": {"ingress": [{"domainInternal": "inside.example.com"}]},
    },
    Resource("apps", "v1", "deployments"): lambda it: {
        "conditions": _true("Available", "Progressing"),
        **dict.fromkeys(("replicas", "readyReplicas", "availableReplicas", "updatedReplicas"), 1),
    },
}


async def play(client: Client, namespace: str) -> None:
    """Have everything that is asked for come true."""
    while True:
        for kind, status in PLAYED.items():
            for each in json.loads(await client.request("GET", kind.path(namespace)))["items"]:
                generation = each["metadata"]["generation"]
                told = each.get("status") or {}
                if told.get("observedGeneration") == generation and told.get("conditions"):
                    continue
                path = kind.path(namespace, each["metadata"]["name"], "status")
                body = {"status": {**status(each), "observedGeneration": generation}}
                try:
                    await client.request("PATCH", path, body=body, content_type=MERGE)
                except ApiError as error:
                    assert error.status in (404, 409), error
        await asyncio.sleep(0.2)


@pytest.fixture
async def backend(client: Client, namespace: str, knative_controller: None) -> AsyncIterator[KnativeBackend]:
    player = asyncio.create_task(play(client, namespace))
    made = KnativeBackend(client, namespace)
    try:
        await made.start()
        yield made
    finally:
        await made.close(keep=True)
        player.cancel()
        await asyncio.gather(player, return_exceptions=True)


def made(number: int) -> Revision:
    """Images of `dev.local` are not looked up."""
    plain = revision(number)
    spec = Spec(container=Container(image="dev.local/greeter:1", args=[str(number)]))
    return msgspec.structs.replace(plain, template=Templates(TemplateSettings()).template(plain, spec))


async def test_an_older_revision_gets_its_part_of_the_requests(
    backend: KnativeBackend, client: Client, namespace: str
) -> None:
    await backend.apply(made(1))
    await ready(backend)
    shares = (Share(revision=1, percent=20, tag="old"),)
    await backend.apply(msgspec.structs.replace(made(2), shares=shares, others=(made(1),)))
    await ready(backend, 2)
    route = json.loads(await client.request("GET", SERVICES.path(namespace, revision().label)))["status"]["traffic"]
    assert [(each["revisionName"][-1], each.get("percent"), each.get("tag")) for each in route] == [
        ("1", 20, "old"),
        ("2", 80, None),
    ]


async def test_an_app_is_deployed_changed_stopped_and_started(
    backend: KnativeBackend, client: Client, namespace: str
) -> None:
    await backend.check(made(1))
    await backend.apply(made(1))
    assert (await ready(backend)).url == f"http://{revision().label}.{DOMAIN}"
    await backend.apply(made(2))
    await ready(backend, 2)

    await backend.stop(HELLO)
    seen = await backend.observe(HELLO)
    assert {each.phase for each in seen.revisions} == {RevisionPhase.RETIRED}
    assert not seen.url
    left = json.loads(await client.request("GET", REVISIONS.path(namespace)))["items"]
    names = [each["metadata"]["name"][-1] for each in left]
    assert names == ["1", "3"], "that which served is gone, and the newest begins without replicas"

    await backend.apply(made(2))
    await ready(backend, 2)
    await backend.delete(HELLO)
    assert not (await backend.observe(HELLO)).revisions
    async with aclosing(backend.logs(HELLO)) as lines:
        assert [line async for line in lines] == []
