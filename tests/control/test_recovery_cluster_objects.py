"""On a cluster, the objects from which a pod gets variables and files count for reuse."""

import pytest
from tests.control.test_recovery_reruns import Flow

from wingbeat.control.recovery.cluster_objects import POD_TEMPLATE
from wingbeat.control.recovery.secret_versions import UNREADABLE
from wingbeat.control.tenancy.secrets import ScopedValue
from wingbeat.database.run_facts import Fact, add_fact
from wingbeat.resources import RunId

STAGING = ScopedValue(b"staging", "")


@pytest.fixture
def objects():
    return {}


@pytest.fixture
def more_options(objects):
    async def read(run, group, key):
        return objects[group, key]

    return {"read_from_cluster": read}


@pytest.mark.parametrize(
    ("before", "after", "reason"),
    [
        (STAGING, STAGING, ""),
        (STAGING, ScopedValue(b"production", ""), "a default of the cluster's pods changed"),
        (
            *[ScopedValue(b"", UNREADABLE)] * 2,
            "run first did not record the version of a default of the cluster's pods",
        ),
    ],
    ids=["unchanged", "changed", "forbidden"],
)
async def test_a_task_is_reused_only_if_they_are_known_to_be_unchanged(plane, make, objects, before, after, reason):
    flow = Flow(plane, make)
    objects[POD_TEMPLATE, ""] = before
    await flow.begin("first")
    await flow.calls("query")
    objects[POD_TEMPLATE, ""] = after
    await flow.begin("second", "first")
    await flow.calls("query")
    assert await flow.reasons() == ({"query": reason} if reason else {})


@pytest.mark.parametrize(("after", "ran"), [(STAGING, []), (ScopedValue(b"production", ""), ["query"])])
async def test_one_failed_read_does_not_cost_a_run_its_reuse(plane, make, objects, after, ran):
    flow = Flow(plane, make)
    objects[POD_TEMPLATE, ""] = STAGING
    await flow.begin("first")
    await flow.calls("query")
    run, name = RunId("local", "default", "development", "first"), ascii(f"{POD_TEMPLATE}/")
    await plane.db.write(lambda c: add_fact(c, run, Fact.SECRET, name, UNREADABLE))
    objects[POD_TEMPLATE, ""] = after
    await flow.begin("second", "first")
    assert await flow.calls("query") == ran
