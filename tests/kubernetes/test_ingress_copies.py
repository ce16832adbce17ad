"""Each host name behind the gateway has its own copy of the apps' certificate and of the gateway's Service."""

import asyncio
import base64
import json

import pytest

from wingbeat.apps.knative.copies import INGRESSES, SECRET, SERVICE, IngressCopies
from wingbeat.apps.knative.ingress import Gateway
from wingbeat.concurrency.supervisor import cancel
from wingbeat.kubernetes import ApiError
from wingbeat.kubernetes.client import MERGE

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(120)]
SECRETS, SERVICES = SECRET.resource, SERVICE.resource
HOSTS = ("web.apps.test", "shop.example.org", f"{'a' * 63}.{'b' * 63}.{'c' * 63}.{'d' * 50}.test")


def pair(text):
    return dict.fromkeys(("tls.crt", "tls.key"), base64.b64encode(text.encode()).decode())


async def test_copies_follow_their_ingresses_and_a_renewal(knative_resources, client, namespace, monkeypatch):
    monkeypatch.setattr("wingbeat.apps.knative.copies.RENEWAL_SECONDS", 0.1)
    monkeypatch.setattr("wingbeat.apps.knative.copies.RETRY_SECONDS", 0.1)
    gateway, owners = Gateway("apps.test", "apps-tls"), {}
    for host in HOSTS:
        body = {"apiVersion": INGRESSES.api_version, "kind": "Ingress", "metadata": {"name": f"app.{host}"}}
        spec = gateway.spec(host, namespace)
        created = json.loads(await client.request("POST", INGRESSES.path(namespace), body=body | {"spec": spec}))
        owners[spec["tls"][0]["secretName"]] = created["metadata"]["uid"]
    assert len(owners) == len(HOSTS), "Kourier would merge the hosts of one Secret into one filter chain"

    async def copied(name, text):
        while True:
            try:
                found = json.loads(await client.request("GET", SECRETS.path(namespace, name)))
                if found["data"] == pair(text):
                    return found["metadata"]["ownerReferences"][0]["uid"]
            except ApiError as error:
                assert error.status == 404
            await asyncio.sleep(0.05)

    copies = IngressCopies(client, namespace, {SERVICE: "missing", SECRET: "apps-tls"}, lambda: True)
    tasks = [asyncio.create_task(copies.ingresses.run()), asyncio.create_task(copies.run())]
    try:
        await copies.ingresses.synced.wait()
        original = {"metadata": {"name": "apps-tls"}, "type": "kubernetes.io/tls", "data": pair("first")}
        await client.request("POST", SECRETS.path(namespace), body=original)
        assert {name: await copied(name, "first") for name in owners} == owners
        path = SECRETS.path(namespace, "apps-tls")
        await client.request("PATCH", path, body={"data": pair("renewed")}, content_type=MERGE)
        assert {name: await copied(name, "renewed") for name in owners} == owners

        name = next(iter(owners))
        await client.request("DELETE", SECRETS.path(namespace, name))
        unready = {"type": "Ready", "status": "False", "lastTransitionTime": "2026-01-01T00:00:00Z"}
        status = {"status": {"conditions": [unready]}}
        await client.request(
            "PATCH", INGRESSES.path(namespace, f"app.{HOSTS[0]}/status"), body=status, content_type=MERGE
        )
        assert await copied(name, "renewed") == owners[name]
    finally:
        await cancel(*tasks)


@pytest.mark.parametrize("selector", [{"app": "wingbeat"}, None], ids=["pods", "outside the cluster"])
async def test_no_two_hosts_share_a_service(knative_resources, client, namespace, selector):
    ports = [{"name": "h2c", "port": 80, "targetPort": 8093, "protocol": "TCP"}]
    original = {
        "metadata": {"name": "wingbeat-apps"},
        "spec": {"type": "NodePort", "selector": selector, "ports": ports},
    }
    await client.request("POST", SERVICES.path(namespace), body=original)
    owners = {}
    for host in HOSTS:
        body = {"apiVersion": INGRESSES.api_version, "kind": "Ingress", "metadata": {"name": f"app.{host}"}}
        spec = Gateway("apps.test").spec(host, namespace)
        created = json.loads(await client.request("POST", INGRESSES.path(namespace), body=body | {"spec": spec}))
        owners[spec["rules"][0]["http"]["paths"][0]["splits"][0]["serviceName"]] = created["metadata"]["uid"]
    assert len(owners) == len(HOSTS), "Kourier would use a deleted Ingress's endpoints for the others"

    copies = IngressCopies(client, namespace, {SERVICE: "wingbeat-apps"}, lambda: True)
    tasks = [asyncio.create_task(copies.ingresses.run()), asyncio.create_task(copies.run())]
    found = {}
    try:
        while not owners.keys() <= found.keys():
            await asyncio.sleep(0.05)
            listed = json.loads(await client.request("GET", SERVICES.path(namespace)))["items"]
            found = {each["metadata"]["name"]: each for each in listed}
    finally:
        await cancel(*tasks)
    outside = {"type": "ExternalName", "externalName": f"wingbeat-apps.{namespace}.svc.cluster.local"}
    expected = {"clusterIP": "None", "selector": selector} if selector else outside
    for name, owner in owners.items():
        assert found[name]["metadata"]["ownerReferences"][0]["uid"] == owner
        assert (expected | {"ports": ports}).items() <= found[name]["spec"].items()
