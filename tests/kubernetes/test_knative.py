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
from flyte.io import File
from flyteidl2.app.app_definition_pb2 import Spec
from flyteidl2.core.tasks_pb2 import Container
from tests.apps.knative.test_template import downloading
from tests.apps.local.local_support import HELLO, revision
from tests.apps.test_backends import ready, until

from wingbeat.apps import Revision, Share
from wingbeat.apps.knative.backend import KnativeBackend
from wingbeat.apps.knative.launch import READINESS_PORT
from wingbeat.apps.knative.objects import PODS, REVISIONS, SERVICES
from wingbeat.apps.knative.restarts import MARK
from wingbeat.apps.knative.template import Templates, TemplateSettings
from wingbeat.kubernetes import ApiError, Client, Resource

from .knative import DOMAIN, MERGE, SINCE, Reconciled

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
    made = Reconciled(client, namespace)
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
    seen = await until(backend, lambda seen: not seen.revisions and not seen.stopping)
    assert not seen.url
    left = json.loads(await client.request("GET", REVISIONS.path(namespace)))["items"]
    names = [each["metadata"]["name"][-1] for each in left]
    assert names == ["3"], "only the revision of the stop is left"

    await backend.apply(made(2))
    await ready(backend, 2)
    await backend.delete(HELLO)
    assert not (await backend.observe(HELLO)).revisions
    async with aclosing(backend.logs(HELLO)) as lines:
        assert [line async for line in lines] == []


async def test_a_restart_rolls_the_deployments_of_a_split_and_a_failed_one_is_rolled_back(
    backend: KnativeBackend, client: Client, namespace: str
) -> None:
    async def templates(mark: str) -> list[Any]:
        """Those of both Deployments, once they have this mark."""
        while True:
            found = json.loads(await client.request("GET", Resource("apps", "v1", "deployments").path(namespace)))
            made = [each["spec"]["template"] for each in found["items"]]
            if [each["metadata"]["annotations"].get(MARK, "") for each in made] == [mark, mark]:
                return made
            await asyncio.sleep(0.1)

    async def run(template: Any, name: str, **container: Any) -> None:
        body = {
            "metadata": {**template["metadata"], "name": name},
            "spec": {"containers": [{"name": "app", "image": "x"}]},
        }
        await client.request("POST", PODS.path(namespace), body=body)
        state = {"name": "app", "image": "x", "imageID": "", "ready": True, "restartCount": 0} | container
        status = {"status": {"phase": "Running", "containerStatuses": [state]}}
        await client.request("PATCH", PODS.path(namespace, name, "status"), body=status, content_type=MERGE)

    await backend.apply(made(1))
    await ready(backend)
    split = msgspec.structs.replace(made(2), shares=(Share(revision=1, percent=20),), others=(made(1),))
    await backend.apply(split)
    await ready(backend, 2)
    before = await templates("")
    for number, template in enumerate(before):
        await run(template, f"old-{number}")
    await until(backend, lambda seen: [each.state for each in seen.replicas] == ["active"] * 2)

    await backend.apply(msgspec.structs.replace(split, restart=5))
    crashed = {"terminated": {"exitCode": 1, "message": "the password is wrong"}}
    await run((await templates("5"))[0], "broken", ready=False, restartCount=2, lastState=crashed)
    assert "the password is wrong" in (await until(backend, lambda seen: seen.restart.failure)).restart.failure
    await backend.apply(split)
    assert await templates("") == before
    await client.request("DELETE", PODS.path(namespace, "broken"))

    await backend.apply(msgspec.structs.replace(split, restart=6))
    for number, template in enumerate(await templates("6")):
        await run(template, f"new-{number}")
        assert not (await backend.observe(HELLO)).restart.done
        await client.request("DELETE", PODS.path(namespace, f"old-{number}"))
    seen = await until(backend, lambda seen: seen.restart.done)
    assert ([each.number for each in seen.revisions], seen.serving) == ([1, 2], 2)


async def test_the_init_process_and_its_sidecar_need_no_feature_flag(
    backend: KnativeBackend, client: Client, namespace: str
) -> None:
    spec = Spec(container=Container(image="dev.local/greeter:1", args=downloading((File, "/models/"))))
    plain = revision(argv=tuple(spec.container.args))
    app = msgspec.structs.replace(plain, template=Templates(TemplateSettings()).template(plain, spec))
    await backend.check(app)
    await backend.apply(app)
    await ready(backend)
    await backend.apply(app)
    found = json.loads(await client.request("GET", Resource("apps", "v1", "deployments").path(namespace)))
    (deployment,) = found["items"]
    own, sidecar, proxy = deployment["spec"]["template"]["spec"]["containers"]
    assert not any(each.get("readOnly") for each in (*own["volumeMounts"], *sidecar["volumeMounts"]))
    probe = json.loads(next(each["value"] for each in proxy["env"] if each["name"] == "SERVING_READINESS_PROBE"))
    assert (probe["httpGet"]["host"], probe["httpGet"]["port"]) == ("127.0.0.1", READINESS_PORT)
