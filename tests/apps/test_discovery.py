"""Service discovery reaches the app of that name in the caller's project, or the deployment is refused."""

import json
from urllib.parse import urlsplit

import pytest
from connectrpc.errors import ConnectError
from flyteidl2.app.app_definition_pb2 import IngressConfig, Status
from flyteidl2.project.project_service_pb2 import Project

from wingbeat.apps import AppId, Share
from wingbeat.apps.knative import routing
from wingbeat.apps.knative.ingress import Gateway
from wingbeat.apps.knative.template import Templates, TemplateSettings
from wingbeat.control.rpc.errors import InvalidRequest, Taken
from wingbeat.control.tenancy.projects import _insert
from wingbeat.execution import Contract
from wingbeat.execution.discovery import PATTERN_VARIABLE, alias_prefix

ACTIVE = Status.DeploymentStatus.DEPLOYMENT_STATUS_ACTIVE
LONG = "a-project-with-a-rather-long-name"
KEY = b"signing key"


def knative(*, namespaces=False, gateway=False):
    fields = {"apps_namespace": "flyte", "app_aliases": True, "gateway_aliases": gateway, "signing_key": KEY}
    return {
        "contract": Contract(endpoint="http://127.0.0.1:1", **fields),
        "cluster": Templates(TemplateSettings()),
        "project_namespace": "flyte-{}".format if namespaces else None,
    }


@pytest.fixture
def with_projects(start):
    async def with_projects(**settings):
        serving = await start(**settings)
        for id in ("search", "eu-search", LONG):
            await serving.db.write(lambda c, id=id: _insert(c, "local", Project(id=id, name=id)))
        return serving

    return with_projects


def looked_up(revision):
    """The first label of the host that `env.endpoint` gives for this app."""
    return urlsplit(revision.env[PATTERN_VARIABLE].format(app_fqdn=revision.app.name)).hostname.partition(".")[0]


@pytest.mark.parametrize("namespaces", [False, True])
async def test_an_app_whose_name_in_the_cluster_is_taken_is_refused(with_projects, make, namespaces):
    serving = await with_projects(**knative(namespaces=namespaces))
    await serving.deploy("api-eu", project="search")
    assert looked_up(serving.backend.applied[-1]) == serving.backend.applied[-1].label
    await serving.deploy("web", make.spec(ingress=IngressConfig(subdomain="shop-default-development")))
    await serving.serving.lifecycle.share(serving.id("web"), [Share(revision=1, tag="preview")])
    for name, project in (("api", "eu-search"), ("Web", "default"), ("shop", "default"), ("preview-web", "default")):
        with pytest.raises(ConnectError, match=f"'{name.lower()}-{project}-development'.* belongs to another app"):
            await serving.deploy(name, project=project)
    assert {each.app.name for each in await serving.serving.overview()} == {"api-eu", "web"}


@pytest.mark.parametrize("name", ["3d", "xn--web"])
async def test_one_whose_name_no_service_can_have_is_refused(with_projects, name):
    serving = await with_projects(**knative())
    with pytest.raises(ConnectError, match="no Kubernetes Service can be called"):
        await serving.deploy(name)
    assert await serving.serving.overview() == []


async def test_an_alias_leads_to_an_app_with_any_label_and_to_no_other(with_projects):
    serving = await with_projects(**knative())
    await serving.deploy("3d", project=LONG)
    (alias,) = routing.aliases(applied := serving.backend.applied[-1], [])
    assert looked_up(applied) == alias["metadata"]["name"]
    with pytest.raises(ConnectError, match="belongs to another app"):
        await serving.deploy("3D", project=LONG)
    with pytest.raises(ConnectError, match="reserved"):
        await serving.deploy(alias_prefix(LONG, "development") + "a")
    await serving.deploy("abcdef0123456789-a")
    with pytest.raises(InvalidRequest, match="reserved"):
        await serving.serving.lifecycle.share(serving.id("abcdef0123456789-a"), [Share(revision=1, tag="app")])


async def test_through_the_gateway_colliding_apps_are_both_found(with_projects):
    serving = await with_projects(**knative(namespaces=True, gateway=True))
    gateway, found = Gateway("apps.example.com", namespace="flyte", alias_key=KEY), set()
    for name, project in (("api-eu", "search"), ("api", "eu-search")):
        await serving.deploy(name, project=project)
        applied = serving.backend.applied[-1]
        assert looked_up(applied) == routing.gateway_alias(applied, gateway)["metadata"]["name"]
        found.add(looked_up(applied))
    assert len(found) == 2
    with pytest.raises(ConnectError, match="belongs to another app"):
        await serving.deploy("API", project="eu-search")


@pytest.mark.parametrize("aliases", [False, True])
async def test_an_existing_app_that_collides_is_refused_until_the_other_is_deleted(with_projects, start, make, aliases):
    """On one machine, apps get the labels that 0.4.0 gave them everywhere."""
    before = await with_projects()
    await before.deploy("web")
    url = (await before.deploy("Web")).status.ingress.public_url
    await before.end()

    serving = await start(**knative(namespaces=aliases, gateway=aliases))
    lifecycle = serving.serving.lifecycle
    with pytest.raises(ConnectError, match="belongs to another app"):
        await serving.deploy("Web", make.spec(greeting="again"))
    await lifecycle.stop(serving.id("Web"))
    with pytest.raises(Taken, match="belongs to another app"):
        await lifecycle.start(serving.id("Web"))
    if not aliases:
        await serving.deploy("web", make.spec(greeting="again"))

    await lifecycle.delete(serving.id("web"))
    changed = await serving.deploy("Web", make.spec(greeting="again"))
    assert changed.status.ingress.public_url == url
    message = (await serving.until("Web", ACTIVE, changed.metadata.revision)).status.conditions[-1].message
    assert ("service discovery does not reach it" in message) != aliases


async def test_a_tag_is_refused_unless_its_host_name_is_legal(with_projects):
    serving = await with_projects()
    app = AppId("local", LONG, "development", "a-shop-front")
    await serving.deploy(app.name, project=LONG)
    with pytest.raises(InvalidRequest, match="use a tag of at most 4 characters"):
        await serving.serving.lifecycle.share(app, [Share(revision=1, tag="trial")])
    record = await serving.serving.lifecycle.share(app, [Share(revision=1, tag="test")])
    assert len(f"{record.traffic[0].tag}-{record.label}") == 63


async def test_a_stored_tag_that_cannot_work_is_dropped_and_its_share_stays(with_projects, make):
    serving = await with_projects()
    await serving.deploy("a-shop-front", project=LONG)
    stored = [{"revision": 1, "percent": 60, "tag": "preview"}, {"revision": 1, "tag": "trial"}]
    stored.append({"revision": 1, "tag": "test"})
    await serving.db.write(lambda c: c.execute("UPDATE apps SET traffic = ?", (json.dumps(stored),)))
    await serving.deploy("a-shop-front", make.spec(greeting="again"), project=LONG)
    assert serving.backend.applied[-1].shares == (Share(revision=1, percent=60), Share(revision=1, tag="test"))
