"""Apps behind the gateway, under Knative's own webhook and controller with its default feature flags and limits."""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
from collections.abc import AsyncIterator
from typing import Any

import msgspec
import pytest
import yaml
from flyteidl2.app.app_definition_pb2 import Spec
from google.protobuf.json_format import ParseDict
from tests.apps.local.local_support import HELLO, revision
from tests.apps.test_backends import ready

from wingbeat.apps import Revision, RevisionPhase, Share
from wingbeat.apps.backend import Timeouts
from wingbeat.apps.knative import ingress, objects, routing
from wingbeat.apps.knative.backend import KnativeBackend
from wingbeat.apps.knative.copies import SECRET, SERVICE
from wingbeat.apps.knative.guard import Guard
from wingbeat.apps.knative.objects import PODS, REVISIONS, SERVICES
from wingbeat.apps.knative.template import Templates, TemplateSettings
from wingbeat.concurrency.supervisor import cancel
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.kubernetes import ApiError, Client, Resource
from wingbeat.plugins.pod import PodSettings
from wingbeat.server.kubernetes.chart.render import render
from wingbeat.server.kubernetes.chart.values import Values

from .knative import DOMAIN, MERGE, SINCE, Reconciled
from .test_knative import PLAYED, play

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(120)]

LABEL = revision().label
CONFIGS = Resource("", "v1", "configmaps")
AUTOSCALERS, _, DEPLOYMENTS = PLAYED
DEFAULTS = PodSettings()


@pytest.fixture
async def backend(client: Client, namespace: str, knative_controller: None) -> AsyncIterator[KnativeBackend]:
    player = asyncio.create_task(play(client, namespace))
    made = Reconciled(client, namespace, gateway=ingress.Gateway(DOMAIN, "apps-tls"))
    try:
        await made.start()
        yield made
    finally:
        await made.close(keep=True)
        await cancel(player)


@pytest.fixture
def items(client: Client, namespace: str) -> Any:
    async def items(kind: Resource, labels: str = "") -> list[Any]:
        found = await client.request("GET", kind.path(namespace), query={"labelSelector": labels})
        return list(json.loads(found)["items"])

    return items


async def until(condition: Any) -> Any:
    while not (found := await condition()):
        await asyncio.sleep(0.1)
    return found


def made(number: int = 1, pods: PodSettings = DEFAULTS, spec: Any = None, **fields: Any) -> Revision:
    plain = msgspec.structs.replace(revision(number), **fields)
    body = {"container": {"image": "dev.local/greeter:1", "args": [str(number)]}} | (spec or {})
    template = Templates(TemplateSettings(pods=pods)).template(plain, ParseDict(body, Spec()))
    return msgspec.structs.replace(plain, template=template)


@contextlib.asynccontextmanager
async def configured(client: Client, name: str, data: dict[str, str]) -> AsyncIterator[None]:
    """Changes one of Knative's ConfigMaps, and restores it for other tests."""
    path = CONFIGS.path("knative-serving", name)
    before = json.loads(await client.request("GET", path)).get("data") or {}
    await client.request("PATCH", path, body={"data": data}, content_type=MERGE)
    try:
        yield
    finally:
        await client.request("PATCH", path, body={"data": {key: before.get(key) for key in data}}, content_type=MERGE)


async def refusal(backend: KnativeBackend, wanted: Revision) -> str:
    try:
        await backend.check(wanted)
    except InvalidRequest as error:
        return str(error)
    return ""


PROBED = {
    "name": "app",
    "image": "dev.local/greeter:1",
    "command": ["serve"],
    "startupProbe": {"tcpSocket": {"port": 8080}},
    "readinessProbe": {"grpc": {"port": 8080}},
    "livenessProbe": {"httpGet": {"path": "/alive"}},
}


@pytest.mark.parametrize(
    ("argv", "spec"),
    [
        (("fserve",), {}),
        (("serve",), {"container": {"image": "dev.local/greeter:1", "command": ["serve"]}}),
        ((), {}),
        (("serve",), {"pod": {"podSpec": {"containers": [PROBED, {"name": "helper", "image": "dev.local/other:1"}]}}}),
    ],
    ids=["fserve", "own command", "entry point", "pod template"],
)
async def test_knative_accepts_the_guard_of_each_kind_of_app(client, namespace, knative_controller, argv, spec):
    gateway = ingress.Gateway(DOMAIN, namespace="wingbeat", guard=Guard("dev.local/wingbeat:1", b"s" * 32))
    plain = msgspec.structs.replace(revision(), argv=argv, requires_auth=True, h2c=True)
    parsed = ParseDict(spec or {"container": {"image": "dev.local/greeter:1"}}, Spec())
    wanted = msgspec.structs.replace(plain, template=Templates(TemplateSettings()).template(plain, parsed))
    assert await refusal(KnativeBackend(client, namespace, gateway=gateway), wanted) == ""


async def test_only_our_own_ingresses_are_public_and_they_lead_to_the_gateway(backend, items, namespace):
    await backend.apply(made(hosts=("shop.example.org",), shares=(Share(revision=1, tag="old"),), requires_auth=True))
    await ready(backend)
    public = {
        host: (rule["http"]["paths"][0]["splits"][0]["serviceName"], each["spec"]["tls"][0]["secretName"])
        for each in await items(ingress.INGRESSES)
        for rule in each["spec"]["rules"]
        for host in rule["hosts"]
        if rule["visibility"] == "ExternalIP"
    }
    hosts = (f"{LABEL}.{DOMAIN}", f"old-{LABEL}.{DOMAIN}", "shop.example.org")
    assert public == {host: (SERVICE.copy_name(host), SECRET.copy_name(host)) for host in hosts}
    assert all(
        objects.KOURIER.items() <= it["metadata"]["annotations"].items() for it in await items(ingress.INGRESSES)
    )
    assert await items(routing.MAPPINGS) == []
    await backend.apply(made(public=False))
    assert await items(ingress.INGRESSES, ingress.LABEL) == []
    await backend.apply(made())
    await backend.stop(HELLO)
    assert await items(ingress.INGRESSES, ingress.LABEL) == []
    assert "cluster-local name" in await refusal(backend, made(hosts=("api.payments.svc.cluster.local",)))


async def test_a_published_app_is_withdrawn_even_if_its_new_template_is_refused(backend, items, client, namespace):
    before = KnativeBackend(client, namespace)
    await before.apply(made(hosts=("shop.example.org",)))
    await before.close(keep=True)
    assert (await ready(backend)).url and await items(routing.MAPPINGS)
    await backend.apply(made(2, PodSettings(default_node_selector={"a": "b"}), hosts=("shop.example.org",)))
    assert "kubernetes.podspec-nodeselector" in (await backend.observe(HELLO)).revisions[-1].message
    (service,) = await items(SERVICES)
    assert service["metadata"]["labels"][objects.VISIBILITY] == objects.PRIVATE
    assert all("deletionTimestamp" in each["metadata"] for each in await items(routing.MAPPINGS))
    assert len(await items(ingress.INGRESSES, ingress.LABEL)) == 2, "the old revision keeps serving"


async def test_a_host_name_in_conflict_is_reported_and_retried(backend, items, client, namespace):
    await backend.apply(made(hosts=("taken.example.org",)))
    await ready(backend)
    conflict = {"type": "LoadBalancerReady", "status": "False", "reason": "DomainConflict", **SINCE}
    for host, phase in (("taken.example.org", RevisionPhase.READY), (f"{LABEL}.{DOMAIN}", RevisionPhase.DEPLOYING)):
        path = ingress.INGRESSES.path(namespace, ingress.PREFIX + host)
        await client.request("PATCH", f"{path}/status", body={"status": {"conditions": [conflict]}}, content_type=MERGE)
        while b"retried-at" not in await client.request("GET", path):
            await asyncio.sleep(0.1)
        (seen,) = (await backend.observe(HELLO)).revisions
        assert seen.phase is phase and f"{host} is used by another Knative service" in seen.message


async def test_the_charts_settings_give_a_restricted_pod_with_the_buckets_secret(backend, items, client, namespace):
    values = Values(image="i", storage="s3://b", storage_secret="bucket-access", restricted_tasks=True)
    (text,) = [each["data"]["pods.yaml"] for each in render(values, namespace) if each["kind"] == "ConfigMap"]
    pods = msgspec.convert({k: v for part in yaml.safe_load_all(text) for k, v in (part or {}).items()}, PodSettings)
    enforce = {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}}
    await client.request("PATCH", f"/api/v1/namespaces/{namespace}", body=enforce, content_type=MERGE)
    app = made(pods=pods, spec={"extendedResources": {"sharedMemory": {"mountName": "shm", "mountPath": "/dev/shm"}}})
    await backend.check(app)
    await backend.apply(app)
    (deployment,) = await until(lambda: items(DEPLOYMENTS))
    pod = deployment["spec"]["template"]
    pod["metadata"]["name"] = "replica"
    await client.request("POST", PODS.path(namespace), body=pod, query={"dryRun": "All"})
    assert pod["spec"]["containers"][0]["envFrom"] == [{"secretRef": {"name": "bucket-access", "optional": True}}]
    del pod["spec"]["containers"][0]["securityContext"]
    with pytest.raises(ApiError, match="violates PodSecurity"):
        await client.request("POST", PODS.path(namespace), body=pod, query={"dryRun": "All"})


GPU = {"container": {"image": "dev.local/llm:1", "resources": {"requests": [{"name": "GPU", "value": "1"}]}}}
CLAIM = {
    "containers": [{"name": "app", "image": "dev.local/web:1", "volumeMounts": [{"name": "d", "mountPath": "/d"}]}],
    "volumes": [{"name": "d", "persistentVolumeClaim": {"claimName": "d"}}],
    "securityContext": {"fsGroup": 5},
}


@pytest.mark.parametrize(
    "fields",
    [
        {"spec": GPU | {"extendedResources": {"gpuAccelerator": {"device": "A100"}}}},
        {"spec": {"container": None, "pod": {"podSpec": CLAIM}}},
        {"timeouts": Timeouts(request=3600)},
    ],
    ids=["gpu type", "volume", "timeout"],
)
async def test_the_command_in_a_refusal_lifts_it(backend, client, fields):
    app = made(**fields)
    command = re.search(
        r"kubectl patch configmap (\S+) -n knative-serving --type merge -p '(.*)'", await refusal(backend, app)
    )
    async with configured(client, command[1], json.loads(command[2])["data"]):
        while await refusal(backend, app):
            await asyncio.sleep(0.1)
    await until(lambda: refusal(backend, app))


async def test_knative_allows_streams_its_maximum_but_pods_only_the_request_timeout(backend, items, client, namespace):
    await backend.apply(made(timeouts=Timeouts(request=40)))
    (deployment,) = await until(lambda: items(DEPLOYMENTS))
    pod = deployment["spec"]["template"]
    proxy = {each["name"]: each.get("value") for each in pod["spec"]["containers"][1]["env"]}
    assert (proxy["REVISION_TIMEOUT_SECONDS"], proxy["REVISION_RESPONSE_START_TIMEOUT_SECONDS"]) == ("600", "0")
    pod["metadata"]["name"], pod["spec"]["nodeName"] = "replica", "somewhere"
    await client.request("POST", PODS.path(namespace), body=pod)
    await client.request("DELETE", PODS.path(namespace, "replica"))
    while (await items(PODS))[0]["metadata"]["deletionGracePeriodSeconds"] != 40:
        await asyncio.sleep(0.1)


async def test_a_start_restores_a_split_with_its_minimums_without_zero_initial_scale(backend, items, client):
    async def minimums():
        return [each["metadata"]["annotations"][objects.LEAST] for each in await items(REVISIONS)]

    def zero():
        app = made()
        return msgspec.structs.replace(
            app, template=app.template | {"metadata": {"annotations": {objects.INITIAL: "0"}}}
        )

    scaling = {"autoscaling": {"replicas": {"min": 2, "max": 2}}}
    split = made(2, spec=scaling, shares=(Share(revision=1, percent=20),), others=(made(spec=scaling),))
    async with configured(client, "config-autoscaler", {"allow-zero-initial-scale": "false"}):
        await until(lambda: refusal(backend, zero()))
        for app in (made(spec=scaling), split):
            await backend.apply(app)
            await ready(backend, app.number)
        await backend.stop(HELLO)
        while await minimums() != ["0"]:
            await asyncio.sleep(0.1)
        assert objects.STOPPED in (await items(SERVICES))[0]["metadata"]["labels"]
        for _ in range(2):
            await backend.apply(split)
        await ready(backend, 2)
        while await minimums() != ["2", "2"]:
            await asyncio.sleep(0.1)
        assert [each["percent"] for each in (await items(SERVICES))[0]["status"]["traffic"]] == [20, 80]
    while await refusal(backend, zero()):
        await asyncio.sleep(0.1)
