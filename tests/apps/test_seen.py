"""What people see of apps: the pages behind the links that `flyte serve` prints, and what `wingbeat apps` asks."""

import asyncio
import os
import re
import runpy

import httpx
import msgspec
import pytest
from flyteidl2.app.app_definition_pb2 import IngressConfig, Status
from tests.support.commands import run_command

from wingbeat.apps import records
from wingbeat.apps.backend import Observation
from wingbeat.apps.overview import view
from wingbeat.apps.settings import Addresses
from wingbeat.database import Records
from wingbeat.database.migrate import load
from wingbeat.logs import NoLogs
from wingbeat.server.api import routes
from wingbeat.server.api.apps import AppMonitor
from wingbeat.server.api.query import AppQuery
from wingbeat.server.api.site import Pages
from wingbeat.server.web.application import Application
from wingbeat.server.web.http import HttpServer
from wingbeat.storage import FolderStorage

S = Status.DeploymentStatus
APPS = "/v2/domain/development/project/default/apps"


@pytest.fixture
async def site(serving, tmp_path):
    pages = Pages(
        Records(serving.db),
        FolderStorage(tmp_path / "data"),
        NoLogs(),
        artifacts=None,
        apps=serving.serving,
        data_folder=str(tmp_path / "data"),
        first_command="flyte run hello.py main",
    )
    server = HttpServer(Application([], [*routes.APPS.bind(serving.serving), *routes.PAGES.bind(pages)]))
    _, port = await server.start()
    async with httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}", trust_env=False) as client:
        yield client
    await server.stop(1)


def words(answer):
    assert answer.headers["content-type"].startswith("text/html")
    return re.sub(r"\s+", " ", re.sub(r"<[^>]*>", " ", answer.text))


async def read(site, path, status=200):
    answer = await site.get(path, headers={"accept": "text/html"})
    assert answer.status_code == status
    return answer


async def test_the_page_of_an_app_shows_its_state_its_address_and_what_it_printed(serving, site, make):
    await serving.deploy("web", make.spec(greeting="<b>ada</b>"))
    await serving.until("web", S.DEPLOYMENT_STATUS_ACTIVE)
    await read(site, f"{APPS}/web")
    monitor, web = AppMonitor(serving.serving, counts_requests=True), AppQuery("default", "development", name="web")
    details = await monitor.details(web)
    view = details["view"]
    assert view.browser_url == "http://web-default-development.localhost:30081"
    assert (view.state, view.wants_auth, view.asks_for_key) == ("running", True, False)
    assert (details["revisions"][0]["reason"], details["history"][0].replicas) == ("deployed", 1)
    assert "hello from <b>ada</b>" in str(await monitor.log(web))


async def test_only_apps_with_replicas_are_sampled_in_the_background(serving, make, monkeypatch):
    for name in ("web", "off"):
        await serving.deploy(name, make.spec())
        await serving.until(name, S.DEPLOYMENT_STATUS_ACTIVE)
    await serving.serving.lifecycle.stop(serving.id("off"))
    monkeypatch.setattr("wingbeat.server.api.apps.INTERVAL", 0.01)
    monitor = AppMonitor(serving.serving, counts_requests=True)
    async with asyncio.timeout(60):
        while serving.serving.reconciler.seen(serving.id("off")).replicas:
            await asyncio.sleep(0.05)
        sampling = asyncio.create_task(monitor.run())
        while not monitor._history:
            await asyncio.sleep(0.01)
    sampling.cancel()
    assert list(monitor._history) == [serving.id("web")]


async def test_a_failed_app_says_why_on_its_page(serving, site, make):
    await serving.deploy("web", make.spec("print('in <x>\\n  no model'); raise SystemExit(3)"))
    await serving.until("web", S.DEPLOYMENT_STATUS_FAILED)
    (app,) = await ask(site, "list")
    assert "it exited with code 3" in app["message"] and "no model" in app["message"]


async def test_the_traffic_of_a_failed_revision_is_shown_for_the_one_that_serves(serving, site, make):
    await serving.deploy("web")
    await serving.until("web", S.DEPLOYMENT_STATUS_ACTIVE)
    await serving.deploy("web", make.spec("raise SystemExit(3)"))
    await serving.until("web", S.DEPLOYMENT_STATUS_FAILED)
    (app,) = await ask(site, "list")
    assert [(part["revision"], part["percent"]) for part in app["traffic"]] == [(2, 0), (1, 100)]


async def test_a_list_of_apps_notes_what_is_no_matter_of_course(start, make):
    serving = await start(custom_domains=("shop.test",))
    for name, spec in (("shop", make.spec(ingress=IngressConfig(cname="shop.test"))), ("plain", make.spec())):
        await serving.deploy(name, spec)
        await serving.until(name, S.DEPLOYMENT_STATUS_ACTIVE)
    await serving.end()
    serving = await start(custom_domains=())
    notes = {}
    while not notes.get("shop"):
        notes = {app.app.name: app.note for app in await serving.serving.overview()}
    assert notes["plain"] == ""
    assert notes["shop"].startswith("this server does not let the app 'shop' use the custom domain 'shop.test'")


OPEN = "requires_auth is not enforced on this server: the app is open to anyone who can reach its address"


@pytest.mark.parametrize(
    ("stored", "message", "note"),
    [
        (f"running; {OPEN}", "", ""),
        ("running; replicas are let go", "running; replicas are let go", ""),
        (f"running; no such domain; {OPEN}", "running; no such domain", "no such domain"),
        ("running out of disk", "running out of disk", "running out of disk"),
    ],
)
async def test_a_status_stored_by_an_earlier_release_is_migrated(serving, make, stored, message, note):
    await serving.deploy("web", make.spec())
    await serving.until("web", S.DEPLOYMENT_STATUS_ACTIVE)
    (current,) = await serving.serving.overview()
    old = [{"at": current.since, "status": S.DEPLOYMENT_STATUS_ACTIVE, "message": stored, "revision": 1}]

    def read_old_row(c):
        c.execute("UPDATE apps SET conditions = ?", (msgspec.msgpack.encode(old),))
        (migration,) = (each for each in load() if each.name == "event_data")
        runpy.run_path(migration.script)["upgrade"](c)
        return records.find(c, current.app)

    shown = view(await serving.db.write(read_old_row), Observation(), serving.serving.settings)
    assert (shown.message, shown.note) == (message, note)


async def test_there_is_no_page_of_an_app_that_is_not_there(serving, site):
    assert "App web not found" in words(await read(site, f"{APPS}/web", 404))


async def ask(site, verb, status=200, **body):
    answer = await site.post(f"/wingbeat/apps/{verb}", json=body)
    assert answer.status_code == status, answer.text
    return answer.json()


async def test_the_verbs_of_the_command_do_what_they_say(serving, site, make):
    web = {"project": "default", "domain": "development", "name": "web"}
    await serving.deploy("web", make.spec(greeting="ada"))
    await serving.until("web", S.DEPLOYMENT_STATUS_ACTIVE)
    (app,) = await ask(site, "list")
    assert (app["state"], app["replicas"], app["revision"], app["serving"]) == ("running", 1, 1, 1)
    assert (await ask(site, "stop", **web))["state"] == "stopped"
    assert (await ask(site, "start", **web))["state"] != "stopped"
    await serving.deploy("web", make.spec(greeting="grace"))
    await serving.until("web", S.DEPLOYMENT_STATUS_ACTIVE, revision=2)
    parts = (await ask(site, "traffic", **web, shares=[{"revision": 1, "percent": 90, "tag": "old"}]))["traffic"]
    assert [(part["revision"], part["percent"]) for part in parts] == [(2, 10), (1, 90)]
    assert parts[1]["tags"] == {"old": "http://old-web-default-development.localhost:30081"}
    assert (await ask(site, "rollback", **web))["revision"] == 3
    assert (await serving.get("web")).spec.container.env[0].value == "ada"


async def test_a_split_says_why_a_starting_revision_has_no_traffic_yet(serving, make, tmp_path):
    await serving.deploy("web")
    await serving.until("web", S.DEPLOYMENT_STATUS_ACTIVE)
    await serving.deploy("web", make.spec("import time; time.sleep(600)"))
    await serving.until("web", S.DEPLOYMENT_STATUS_DEPLOYING, revision=2)
    server = HttpServer(Application([], routes.APPS.bind(serving.serving)))
    _, port = await server.start()
    command = ["wingbeat", "apps", "traffic", "default/development/web", "1=90"]
    command += ["--endpoint", f"http://127.0.0.1:{port}", "--data-dir", tmp_path]
    done = await asyncio.to_thread(run_command, command, env=dict(os.environ), timeout=90)
    await server.stop(1)
    assert done.stdout.splitlines() == ["revision 2    0 %", "revision 1  100 %"]
    assert "Revision 2 is starting, and gets its share once it is ready." in done.stderr


@pytest.mark.parametrize(
    ("verb", "other", "said"),
    [("stop", "start", "started it"), ("start", "stop", "stopped it"), ("start", "deploy", "deployed revision 2")],
)
async def test_a_command_fails_if_another_overtakes_it(serving, make, tmp_path, monkeypatch, verb, other, said):
    async def view_and_overtake(app):
        monkeypatch.setattr(serving.serving, "view", view)
        found = await view(app)
        if other == "deploy":
            await serving.deploy("web", make.spec(greeting="grace"))
        else:
            await getattr(serving.serving.lifecycle, other)(app)
        return found

    await serving.deploy("web")
    await serving.until("web", S.DEPLOYMENT_STATUS_ACTIVE)
    view = serving.serving.view
    monkeypatch.setattr(serving.serving, "view", view_and_overtake)
    server = HttpServer(Application([], routes.APPS.bind(serving.serving)))
    _, port = await server.start()
    command = ["wingbeat", "apps", verb, "default/development/web"]
    command += ["--endpoint", f"http://127.0.0.1:{port}", "--data-dir", tmp_path]
    done = await asyncio.to_thread(run_command, command, env=dict(os.environ), timeout=90)
    await server.stop(1)
    assert done.returncode == 1 and f"another command has {said}" in done.stderr


async def test_what_the_command_asks_wrongly_is_answered_in_words(serving, site):
    web = {"project": "default", "domain": "development", "name": "web"}
    assert "app 'web' not found" in (await ask(site, "stop", 404, **web))["error"]
    assert "the request must specify the app's project, domain and name" in (await ask(site, "stop", 409))["error"]
    assert "invalid request" in (await ask(site, "stop", 400, colour="red"))["error"]
    assert "unknown operation" in (await ask(site, "dance", 404))["error"]


async def test_a_private_app_is_shown_with_its_internal_address(serving, site, make):
    await serving.deploy("web", make.spec(ingress=IngressConfig(private=True)))
    (app,) = await ask(site, "list")
    assert app["url"] == app["browser_url"] == app["internal_url"]
    assert app["url"] == "http://127.0.0.1:30082/_app/default/development/web"


async def test_the_listing_shows_the_host_name_beside_a_path_address(start, make, tmp_path):
    serving = await start(addresses=Addresses(port=30081, by_host=False))
    await serving.deploy("web")
    server = HttpServer(Application([], routes.APPS.bind(serving.serving)))
    _, port = await server.start()
    command = ["wingbeat", "apps", "--endpoint", f"http://127.0.0.1:{port}", "--data-dir", tmp_path]
    listing = (await asyncio.to_thread(run_command, command, env=dict(os.environ), timeout=90)).stdout
    await server.stop(1)
    assert "http://127.0.0.1:30081/_app/default/development/web" in listing
    assert "http://web-default-development.localhost:30081" in listing
