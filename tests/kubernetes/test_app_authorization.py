"""`serve --auth` with the app gateway. The test calls it as Kourier does; conformance/test_cluster_apps.py has the real
Kourier."""

import asyncio
import sys
from pathlib import Path

import httpx
import pytest
from tests.server.support import crash_every_loop

from wingbeat.apps.knative import ingress, objects
from wingbeat.auth.owner import owner_headers

from .installations import webhook
from .installing import on_loopback
from .test_assembly import logged, running, spans  # noqa: F401

sys.path.insert(0, str(Path(__file__).parents[1] / "dataplane"))

import dataplane_support

# ruff: noqa: F811
pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(400)]

WEB = {"project": "default", "domain": "development", "name": "web"}
LABEL = "web-default-development"


async def test_requires_auth_after_a_crash_of_every_loop(
    knative_resources, running, client, namespace, tmp_path, unused_tcp_port_factory
):
    names = ("port", "data_port", "apps_gateway_port", "webhook_port")
    ports = {name: unused_tcp_port_factory() for name in names}
    endpoint, data = f"http://127.0.0.1:{ports['port']}", tmp_path / "data"
    settings = {**ports, "endpoint": endpoint, "data_dir": data, "auth": True, "apps_url": "https://apps.example.com"}
    settings["apps_guard_image"] = "wingbeat:1"
    settings["connectors"] = f"http://127.0.0.1:{unused_tcp_port_factory()}"
    for each in on_loopback(webhook("wingbeat", namespace), ports["webhook_port"]):
        if each["kind"] == "MutatingWebhookConfiguration":
            await client.request(
                "POST", "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations", body=each
            )

    async def call(path, **body):
        return (await http.post(f"{endpoint}/{path}", json=body, headers=owner_headers(data))).json()

    async def get(key="", path="/", **headers):
        sent = {"host": "shop.example.com", "x-forwarded-proto": "https"}
        sent |= {name.replace("_", "-"): value for name, value in headers.items()}
        http.cookies.clear()
        url = f"http://127.0.0.1:{ports['apps_gateway_port']}{path}"
        return await http.get(url, headers=sent | ({"authorization": f"Bearer {key}"} if key else {}))

    async with (
        dataplane_support.running(dataplane_support.mirror) as upstream,
        running("serve", **settings, apps_upstream=f"127.0.0.1:{upstream}") as (pid, log),
        httpx.AsyncClient(timeout=60) as http,
    ):
        await logged(log, "working")
        spec = {"container": {"image": "dev.local/web:1"}, "ingress": {"cname": "shop.example.com"}}
        deployed = await call("flyteidl2.app.AppService/Create", app={"metadata": {"id": WEB}, "spec": spec})
        assert "not enforced" not in str(deployed["app"]["status"])

        loops, _ = await asyncio.to_thread(crash_every_loop, pid, log)
        assert loops >= {"Knative watch", "app status", "app records", "connector discovery", "webhook certificate"}
        assert loops >= {"stream authentication", "certificate renewal", "app gateway"}

        await call("flyteidl2.project.ProjectService/CreateProject", project={"id": "other"})
        ada = (await call("wingbeat/users/add", name="ada", roles={"default": "viewer"}))["key"]
        eve = (await call("wingbeat/users/add", name="eve", roles={"other": "viewer"}))["key"]
        assert [(await get(key)).status_code for key in ("", "wbk_wrong", eve)] == [401, 401, 403]
        seen = (await get(ada, cookie="__Host-wingbeat-session=s; theme=dark")).json()["headers"]
        assert (seen["x-flyte-user"], seen["cookie"], "authorization" in seen) == ("ada", "theme=dark", False)
        assert "appsTlsSecret" in (await get(ada, x_forwarded_proto="http")).text

        login = await get(path="/page", accept="text/html")
        session = (await http.post(f"{endpoint}/login", data={"key": ada})).headers.get_list("set-cookie")[0]
        link = endpoint + httpx.URL(login.headers["location"]).raw_path.decode()
        back = (await http.get(link, headers={"cookie": session})).headers["refresh"]
        done = await get(path=back.removeprefix("0; url=https://shop.example.com"), cookie=login.headers["set-cookie"])
        assert (login.status_code, done.headers["location"]) == (303, "/page")
        assert (await get(cookie=done.headers["set-cookie"])).json()["headers"]["x-flyte-user"] == "ada"
        await call("wingbeat/users/revoke", name="ada")
        assert (await get(cookie=done.headers["set-cookie"])).status_code == 401

        phone = (await call("wingbeat/apps/add-key", **WEB, key="phone"))["key"]
        assert (await get(phone)).json()["headers"]["x-flyte-user"] == "phone"
        await call("wingbeat/apps/remove-key", **WEB, key="phone")
        assert (await get(phone)).status_code == 401

    settings["apps_gateway_port"] = 0
    async with running("serve", **settings), httpx.AsyncClient(timeout=60) as http, asyncio.timeout(60):
        while "not published" not in str(await call("wingbeat/apps/show", **WEB)):
            await asyncio.sleep(0.1)
        service = objects.decode(await client.request("GET", objects.SERVICES.path(namespace, LABEL)))
        assert service.metadata.labels[objects.VISIBILITY] == objects.PRIVATE
        assert objects.parse(await client.request("GET", ingress.INGRESSES.path(namespace)))["items"] == []
