"""The console needs no session affinity."""

import itertools

import pytest

from .replicas import until

pytestmark = [pytest.mark.ha, pytest.mark.timeout(600)]


async def test_each_poll_can_go_to_another_replica(replicas, node):
    await replicas.start()
    await replicas.flyte("run", "--name", "wide", "flock.py", "main", "--count", "6")
    urls, page, phases = itertools.cycle(each.url for each in replicas.running), {"cursor": ""}, {}
    async with replicas.http() as http:

        async def get(resource, **params):
            url = f"{next(urls)}/wingbeat/v1/default/development/{resource}"
            return (await http.get(url, params={"run": "wide", **params})).raise_for_status().json()

        async def all_are(phase):
            page.update(await get("actions", cursor=page["cursor"], limit=2))
            phases.update({each["id"]: each["phase"] for each in page["actions"]})
            return list(phases.values()) == [phase] * 7

        await until(lambda: all_are("running"))
        for _ in range(6):
            assert (await get("capacity"))["running"]["total"] == 7
        for _ in range(6):
            node.allowed.release()
        await until(lambda: all_are("succeeded"))
        logs = [[line["text"] for line in (await get("log"))["lines"]] for _ in replicas.running]
        assert logs[0] and logs[0] == logs[1] == logs[2]
