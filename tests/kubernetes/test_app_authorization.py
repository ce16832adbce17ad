"""`serve --auth` with apps. The test asks as Kourier does; conformance/test_cluster_apps.py has the real one."""

import asyncio
import json
import re

import httpx
import pytest
from tests.server.support import crash_every_loop

from wingbeat.apps.knative import kourier, objects
from wingbeat.apps.knative.ext_authz import SERVICE, CheckRequest, CheckResponse
from wingbeat.auth.owner import owner_headers
from wingbeat.server.kubernetes.manifests import webhook

from .installing import on_loopback
from .test_assembly import logged, running, spans  # noqa: F401

# ruff: noqa: F811
pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(400)]

WEB = {"project": "default", "domain": "development", "name": "web"}
LABEL = "web-default-development"


async def test_requires_auth_after_a_crash_of_every_loop(
    knative_resources, running, client, namespace, tmp_path, unused_tcp_port_factory
):
    ports = {name: unused_tcp_port_factory() for name in ("port", "data_port", "apps_auth_port", "webhook_port")}
    endpoint, data = f"http://127.0.0.1:{ports['port']}", tmp_path / "data"
    settings = {**ports, "endpoint": endpoint, "data_dir": data, "auth": True}
    settings["connectors"] = f"http://127.0.0.1:{unused_tcp_port_factory()}"
    for each in on_loopback(webhook("wingbeat", namespace), ports["webhook_port"]):
        if each["kind"] == "MutatingWebhookConfiguration":
            await client.request(
                "POST", "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations", body=each
            )

    async def call(path, **body):
        return (await http.post(f"{endpoint}/{path}", json=body, headers=owner_headers(data))).json()

    async def deploy():
        spec = {"container": {"image": "dev.local/web:1"}, "ingress": {"cname": "shop.example.com"}}
        return await call("flyteidl2.app.AppService/Create", app={"metadata": {"id": WEB}, "spec": spec})

    async def ask(key="", path="/", route=(), **headers):
        """The status, and the headers that are set or (empty) removed."""
        labels = {objects.MANAGED: "true", objects.OWNER: LABEL, f"{objects.GROUP}/routeNamespace": namespace}
        headers |= {":authority": "shop.example.com", ":path": path, "x-forwarded-proto": "https"}
        request = CheckRequest()
        for name, value in (headers | ({"authorization": f"Bearer {key}"} if key else {})).items():
            request.attributes.request.http.headers.add(key=name.replace("_", "-"), value=value)
        for name, value in {**labels, "visibility": "ExternalIP", **dict(route)}.items():
            request.attributes.context_extensions.add(key=name, value=value)
        url, kind = f"http://127.0.0.1:{ports['apps_auth_port']}/{SERVICE}/Check", {"content-type": "application/proto"}
        response = await http.post(url, content=request.SerializeToString(), headers=kind)
        answer = CheckResponse.FromString(response.raise_for_status().content)
        changes = {h.header.key: h.header.value for h in (*answer.ok_response.headers, *answer.denied_response.headers)}
        status = answer.denied_response.status.code if answer.status.code else 200
        return status, changes | dict.fromkeys(answer.ok_response.headers_to_remove, "")

    async with running("serve", **settings) as (pid, log), httpx.AsyncClient(timeout=60) as http:
        await logged(log, "working")
        config = {"metadata": {"name": "config-kourier"}}
        await client.request("POST", kourier.CONFIG.rpartition("/")[0], body=config)
        advice = re.search(r"patch configmap config-kourier -p '(.*)'", (await deploy())["message"])
        await client.request("PUT", kourier.CONFIG, body=config | json.loads(advice[1]))
        assert "not enforced" not in str((await deploy())["app"]["status"])

        loops, _ = await asyncio.to_thread(crash_every_loop, pid, log)
        assert loops >= {"Knative watch", "app status", "app records", "connector discovery", "webhook certificate"}
        assert loops >= {"stream authentication", "certificate renewal"}

        await call("flyteidl2.project.ProjectService/CreateProject", project={"id": "other"})
        ada = (await call("wingbeat/users/add", name="ada", roles={"default": "viewer"}))["key"]
        eve = (await call("wingbeat/users/add", name="eve", roles={"other": "admin"}))["key"]
        assert [(await ask(key))[0] for key in ("", "wbk_wrong", eve)] == [401, 401, 403]
        admitted = {"x-flyte-user": "ada", "authorization": "", "cookie": "theme=dark"}
        assert await ask(ada, cookie="__Host-wingbeat-session=s; theme=dark") == (200, admitted)

        status, login = await ask(path="/page", accept="text/html")
        session = (await http.post(f"{endpoint}/login", data={"key": ada})).headers.get_list("set-cookie")[0]
        link = endpoint + httpx.URL(login["location"]).raw_path.decode()
        back = (await http.get(link, headers={"cookie": session})).headers["refresh"]
        _, done = await ask(path=back.removeprefix("0; url=https://shop.example.com"), cookie=login["set-cookie"])
        assert (status, done["location"]) == (303, "/page")
        assert (await ask(cookie=done["set-cookie"]))[1]["x-flyte-user"] == "ada"
        await call("wingbeat/users/revoke", name="ada")
        assert (await ask(cookie=done["set-cookie"]))[0] == 401

        phone = (await call("wingbeat/apps/add-key", **WEB, key="phone"))["key"]
        cookie = (await ask(phone, x_wingbeat_remember="1"))[1]["set-cookie"].partition(";")[0]
        assert await ask(cookie=cookie) == (200, {"x-flyte-user": "phone", "cookie": ""})
        await call("wingbeat/apps/remove-key", **WEB, key="phone")
        assert (await ask(phone))[0] == 401

        inside = {"visibility": "ClusterLocal"}
        assert await ask(route=inside) == (200, {"x-flyte-user": ""})
        assert await ask(route=inside, k_original_host="shop.example.com") == (200, {})
        assert (await ask(route=inside, k_original_host="mapped-by-hand.example.com"))[0] == 401
        assert await ask(route={f"{objects.GROUP}/routeNamespace": "another-team"}) == (200, {})
        assert (await ask(route={objects.OWNER: "deleted"}))[0] == 404

    await client.request("DELETE", kourier.CONFIG)
    async with running("serve", **settings), httpx.AsyncClient(timeout=60) as http, asyncio.timeout(60):
        while "not published" not in str(await call("wingbeat/apps/show", **WEB)):
            await asyncio.sleep(0.1)
        service = objects.decode(await client.request("GET", objects.SERVICES.path(namespace, LABEL)))
        assert service.metadata.labels[objects.VISIBILITY] == objects.PRIVATE
