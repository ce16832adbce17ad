"""The app tests marked `every_back_end`, through the RPCs, on the real local back end and on the Knative one.

Here Knative's webhook is real and its controller is simulated, so autoscaling is tested on a node.
"""

import asyncio
import contextlib

import pytest
from flyteidl2.app.app_definition_pb2 import IngressConfig, Spec
from flyteidl2.app.app_logs_payload_pb2 import TailLogsRequest
from flyteidl2.app.app_payload_pb2 import DeleteRequest
from flyteidl2.core.tasks_pb2 import Resources
from tests.apps import test_addresses, test_backends, test_lifecycle, test_lists, test_tails, test_watch
from tests.apps.conftest import LISTEN, make, serving, start  # noqa: F401
from tests.apps.test_addresses import projects  # noqa: F401
from tests.apps.test_lifecycle import ACTIVE, FAILED, STOPPED, S, refused
from tests.apps.test_lists import three  # noqa: F401

from wingbeat.apps.knative import objects, routing
from wingbeat.apps.knative.backend import KnativeBackend
from wingbeat.apps.knative.template import Templates, TemplateSettings
from wingbeat.apps.settings import Addresses
from wingbeat.concurrency.supervisor import Supervisor, cancel
from wingbeat.execution import Contract

from .knative import Knative
from .kubelet import log_door
from .node import Node

# ruff: noqa: F811
pytestmark = [pytest.mark.kubernetes]

only_knative = pytest.mark.parametrize("where", ["knative"])

for _module in (test_addresses, test_lifecycle, test_lists, test_tails, test_watch):
    for _name, _test in vars(_module).items():
        if _name.startswith("test_") and pytest.mark.every_back_end.mark in getattr(_test, "pytestmark", ()):
            globals()[_name] = _test


class Recording:
    """Opens a back end when the server starts it, and records what is applied."""

    def __init__(self, opening):
        self._opening, self._stack, self.applied = opening, contextlib.AsyncExitStack(), []

    async def start(self):
        self._backend = await self._stack.enter_async_context(self._opening())

    async def close(self, *, keep):
        await self._stack.aclose()

    async def apply(self, revision):
        self.applied.append(revision)
        await self._backend.apply(revision)

    def __getattr__(self, name):
        return lambda *arguments, **options: getattr(self._backend, name)(*arguments, **options)


@pytest.fixture(params=["local", "knative"])
def where(request):
    return request.param


@pytest.fixture
def database(tmp_path):
    return tmp_path / "wingbeat.db"


@pytest.fixture
async def platform(where, client, namespace, tmp_path, knative_resources):
    if where == "local":
        yield lambda: Recording(lambda: test_backends.local(tmp_path)), {}
        return

    @contextlib.asynccontextmanager
    async def opening():
        backend = KnativeBackend(client, namespace)
        await backend.start()
        yield backend
        await backend.close(keep=True)

    node = Node(client, namespace)
    contract = Contract(endpoint="http://127.0.0.1:1", apps_namespace=namespace, app_aliases=True)
    async with log_door(client, node, namespace, tmp_path):
        tasks = [asyncio.create_task(it.run()) for it in (node, Knative(client, namespace, namespace, any_port=True))]
        yield lambda: Recording(opening), {"contract": contract, "cluster": Templates(TemplateSettings())}
        await cancel(*tasks)


async def test_the_url_has_flytes_label_and_no_default_port(start):
    serving = await start(addresses=Addresses.below("https://apps.example.com:443"))
    await serving.deploy("web")
    app = await serving.until("web", ACTIVE)
    assert app.status.ingress.public_url == "https://web-default-development.apps.example.com"


async def test_a_replica_gets_its_variables_and_the_pattern(serving, make, where, namespace):
    shown = "e['_F_MAX_QPS'], e['_U_ORG_NAME'], e['INTERNAL_APP_ENDPOINT_PATTERN'].format(app_fqdn='db')"
    spec = make.spec(f"from os import environ as e; print({shown})\n{LISTEN}")
    for name in ("_F_MAX_QPS", "_U_ORG_NAME"):
        spec.container.env.add(key=name, value="mine")
    await serving.deploy("web", spec)
    url = {
        "local": "http://127.0.0.1:30082/_app/default/development/db",
        "knative": f"http://db-default-development.{namespace}.svc.cluster.local",
    }[where]
    assert f"mine local {url}" in await test_tails.read(
        serving, TailLogsRequest(app_id=make.identifier("web")), "hello"
    )


async def test_resources_timeout_and_port_are_defaulted_and_validated(serving, make):
    good, memory, timeout, ports = (make.spec() for _ in range(4))
    good.container.ClearField("ports")
    good.container.resources.requests.add(name=Resources.CPU, value="500m")
    await serving.deploy("web", good)
    await serving.until("web", ACTIVE)
    memory.container.resources.requests.add(name=Resources.MEMORY, value="much")
    timeout.timeouts.request_timeout.seconds = 3601
    ports.container.ports.add(container_port=9000)
    for spec, why in ((memory, "much"), (timeout, "maximum is 3600"), (ports, "only one")):
        assert why in (await refused(serving.deploy("web", spec))).message
    made = serving.backend.applied[-1]
    assert (made.number, made.cpus, made.timeouts.request, made.port) == (1, 0.5, 300, 8080)


async def test_conditions_follow_the_app_in_order(serving, make):
    await serving.deploy("web")
    active = await serving.until("web", ACTIVE)
    await serving.deploy("web", make.spec("raise SystemExit(3)"))
    app = await serving.update(await serving.until("web", FAILED), Spec.DESIRED_STATE_STOPPED)
    passing = (S.DEPLOYMENT_STATUS_PENDING, S.DEPLOYMENT_STATUS_DEPLOYING)
    states = [each.deployment_status for each in app.status.conditions]
    assert [state for state in states if state not in passing] == [ACTIVE, FAILED, STOPPED]
    before, times = ([c.last_transition_time.ToNanoseconds() for c in it.status.conditions] for it in (active, app))
    assert times == sorted(times) and times[: len(before)] == before


@pytest.fixture
def names(client, namespace):
    async def names(kind):
        found = objects.parse(await client.request("GET", kind.path(namespace)))["items"]
        return [each["metadata"]["name"] for each in found]

    return names


@only_knative
async def test_domain_mappings_follow_the_app(serving, make, names, client, namespace):
    async def deploy(**ingress):
        return await serving.deploy("web", make.spec(ingress=IngressConfig(**ingress)))

    await deploy(cname="Shop.Example.com", subdomain="shop")
    assert await names(routing.MAPPINGS) == ["shop.example.com", "shop.localhost"]
    while "shop.example.com is not ready" not in (await serving.get("web")).status.conditions[-1].message:
        await asyncio.sleep(0.05)
    await deploy(cname="shop.example.com", private=True)
    assert await names(routing.MAPPINGS) == []
    await serving.update(await deploy(cname="new.example.com"), Spec.DESIRED_STATE_STOPPED)
    assert await names(routing.MAPPINGS) == []

    await deploy(subdomain="shop")
    (theirs,) = routing.mappings(serving.backend.applied[-1])
    theirs["metadata"] = {"name": "theirs.example.com"}
    await client.request("POST", routing.MAPPINGS.path(namespace), body=theirs)
    assert "was not created by Wingbeat" in (await refused(deploy(cname="theirs.example.com"))).message
    await serving.apps.delete(DeleteRequest(app_id=make.identifier("web")))
    assert await names(routing.MAPPINGS) == ["theirs.example.com"]


@only_knative
async def test_a_standby_accepts_changes_and_only_the_leader_applies_them(start, make, names):
    async with Supervisor(leader=False) as one:
        first = await start()
        async with Supervisor(leader=False):
            second = await start()
            await second.deploy("web")
            assert await names(objects.SERVICES) == []
            one.lead()
            await second.until("web", ACTIVE)
            while (await second.get("web")).status.current_replicas != 1:
                await asyncio.sleep(0.05)
            await second.apps.delete(DeleteRequest(app_id=make.identifier("web")))
            assert await names(objects.SERVICES) == []
            assert first.backend.applied and not second.backend.applied
