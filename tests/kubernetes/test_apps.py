"""Apps as Knative Services, on a real API server with Knative's own resources."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path
from typing import Any

import msgspec
import pytest
from flyteidl2.app.app_definition_pb2 import Spec
from flyteidl2.core.literals_pb2 import KeyValuePair
from flyteidl2.core.tasks_pb2 import Container
from tests.apps import test_backends as suite
from tests.apps.local.local_support import HELLO, revision

from wingbeat.apps import Revision, Share
from wingbeat.apps.backend import Scale
from wingbeat.apps.knative.template import Templates, TemplateSettings
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.kubernetes import Client

from .knative import Knative, Reconciled
from .kubelet import log_door
from .node import Node

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(300)]


class Templated(Reconciled):
    """Takes revisions as they are for one machine."""

    async def apply(self, revision: Revision) -> None:
        spec = Spec(container=Container(image="any", command=revision.argv[:1], args=revision.argv[1:]))
        spec.container.env.extend(KeyValuePair(key=key, value=value) for key, value in revision.env.items())
        template = Templates(TemplateSettings()).template(revision, spec)
        await super().apply(msgspec.structs.replace(revision, template=template))


@pytest.fixture
async def backend(client: Client, namespace: str, tmp_path: Path, knative_resources: bool) -> AsyncIterator[Any]:
    node = Node(client, namespace)
    async with log_door(client, node, f"node-{namespace}", tmp_path):
        tasks = [asyncio.create_task(each.run()) for each in (node, Knative(client, namespace, f"node-{namespace}"))]
        made = Templated(client, namespace)
        try:
            await made.start()
            yield made
        finally:
            await made.close(keep=False)
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


LOGS_GO = "test_the_log_goes_on_with_new_replicas_and_keeps_the_lines_of_old_ones"
"""On a cluster the log of a pod goes with it."""

for _name, _test in vars(suite).items():
    if _name.startswith("test_") and _name != LOGS_GO:
        globals()[_name] = _test


async def test_who_follows_the_log_hears_new_replicas_too(backend: Any) -> None:
    await backend.apply(revision(env={"SAYS": "one"}))
    await suite.ready(backend)
    said = []
    async with aclosing(backend.logs(HELLO, follow=True)) as log:
        async for line in log:
            said.append(line.text)
            if said == ["starting one"]:
                await backend.apply(revision(2, env={"SAYS": "two"}))
            if said[-1] == "starting two":
                break
    assert said == ["starting one", "starting two"]


async def test_a_split_of_a_sticky_app_is_reported_because_knative_has_no_sessions(backend: Any) -> None:
    await backend.apply(revision(sticky=True, scale=Scale(maximum=1)))
    await suite.ready(backend)
    for percent, warned in ((50, True), (100, False)):
        shares = (Share(revision=1, percent=percent),)
        await backend.apply(revision(2, sticky=True, scale=Scale(maximum=1), shares=shares, others=(revision(),)))
        while not any((seen := each).number == 2 and each.phase == "ready" for each in await revisions(backend)):
            await asyncio.sleep(0.05)
        assert ("WINGBEAT_STICKY has no effect" in seen.message) == warned


async def revisions(backend: Any) -> Any:
    return (await backend.observe(HELLO)).revisions


async def test_what_the_cluster_refuses_is_told_before_anything_changes_or_as_a_failure(backend: Any) -> None:
    bad = revision(label="no_label")
    with pytest.raises(InvalidRequest, match="the cluster rejected the app 'hello'"):
        await backend.check(msgspec.structs.replace(bad, deployment_id="NO", template={"spec": {"containers": "none"}}))
    await backend.apply(bad)
    (told,) = (await backend.observe(HELLO)).revisions
    assert (told.phase, told.reason) == ("failed", "Refused")


@pytest.mark.parametrize(
    ("field", "named"),
    [({"securityContext": {"runAsNonroot": True}}, "runAsNonroot"), ({"lifecycle": {"postStart": {}}}, "lifecycle")],
)
async def test_a_field_that_the_cluster_would_drop_is_refused(backend, field, named):
    template = {"spec": {"containers": [{"image": "example/x:1", **field}]}}
    with pytest.raises(InvalidRequest, match=f"unknown field .*{named}"):
        await backend.check(msgspec.structs.replace(revision(), template=template))


async def test_a_service_of_somebody_else_is_not_overwritten(client: Client, namespace: str, backend: Any) -> None:
    path = f"/apis/serving.knative.dev/v1/namespaces/{namespace}/services"
    theirs = {
        "metadata": {"name": revision().label},
        "spec": {"template": {"spec": {"containers": [{"image": "example/x:1"}]}}},
    }
    body = {"apiVersion": "serving.knative.dev/v1", "kind": "Service", **theirs}
    await client.request("POST", path, body=body)
    await backend.apply(revision())
    (told,) = (await backend.observe(HELLO)).revisions
    assert "not belong to this app" in told.message
    await backend.delete(HELLO)
    await client.request("GET", f"{path}/{revision().label}")


@pytest.mark.parametrize(
    ("template", "words"),
    [
        (
            {"timeoutSeconds": 4000},
            "(?s)is 4000 s; this cluster allows up to 600 s.*--type merge .*timeout-seconds.: .4000",
        ),
        (
            {"containers": [{"image": "example/x:1"}, {"image": "example/y:1"}]},
            "the cluster rejected the app 'hello'.*containers",
        ),
    ],
)
async def test_knatives_own_refusal_reaches_who_deploys(
    backend: Any, knative_resources: bool, template: Any, words: str
) -> None:
    if not knative_resources:
        pytest.skip("Knative's webhook is not built here: python scripts/knative_server.py build")
    made = {"spec": {"containers": [{"image": "example/x:1"}], **template}}
    with pytest.raises(InvalidRequest, match=words):
        await backend.check(msgspec.structs.replace(revision(), template=made))
    await backend.check(
        msgspec.structs.replace(revision(), template={"spec": {"containers": [{"image": "example/x:1"}]}})
    )
