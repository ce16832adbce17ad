"""Three replicas with the real SDK, PostgreSQL, API server and load balancer. HA_ACTIONS sets the size of the run."""

import asyncio
import base64
import datetime as dt
import hashlib
import json
import os
import signal
import time

import httpx
import psycopg
import pytest

from wingbeat.control.deployments.scheduler import run_name
from wingbeat.resources import ActionPhase

from .replicas import until

pytestmark = [pytest.mark.ha, pytest.mark.timeout(1800)]

ACTIONS = int(os.environ.get("HA_ACTIONS", "2000"))
PLACE = {"org": "local", "project": "default", "domain": "development"}


@pytest.mark.parametrize("store", ["database", "cluster"])
async def test_faults_lose_nothing_and_run_nothing_twice(replicas, node, postgresql, store):
    def query(sql):
        with psycopg.connect(postgresql.url()) as db:
            return db.execute(sql).fetchall()

    async def kill_leader():
        await replicas.remove(await replicas.leader(), signal.SIGKILL)
        await replicas.add()

    async def kill_standbys():
        for replica in {*replicas.running} - {await replicas.leader()}:
            await replicas.remove(replica, signal.SIGKILL)
        await asyncio.gather(replicas.add(), replicas.add())

    async def roll():
        replicas.settings["gc_ttl"] = "2h"
        for replica in list(replicas.running):
            await replicas.add()
            allow(step // 4)
            assert await replicas.remove(replica, signal.SIGTERM) == 0

    async def restart_postgresql():
        await asyncio.to_thread(postgresql.stop, signal.SIGQUIT)
        async with replicas.http() as http:
            for replica in replicas.running:
                assert (await http.get(f"{replica.url}/readyz")).status_code == 503
        await asyncio.to_thread(postgresql.start)

    def allow(count):
        for _ in range(count):
            node.allowed.release()

    replicas.settings |= {"database_actions": store == "database", "catch_up": 10}
    await replicas.start()
    await replicas.flyte("deploy", "flock.py", "env")
    await replicas.flyte("run", "--name", "wide", "flock.py", "main", "--count", str(ACTIONS))
    faults = [kill_leader, kill_standbys, kill_leader, roll, restart_postgresql, kill_leader]
    step = ACTIONS // (len(faults) + 1)
    for fault in faults:
        # Each fault strikes while pods finish and the parent enqueues more.
        goal = node.leaves + step // 2
        allow(step)
        await until(lambda goal=goal: node.leaves >= goal)
        print(fault.__name__, "after", node.leaves, "actions")
        await fault()
    allow(ACTIONS)
    await until(lambda: query("SELECT ended_at FROM actions WHERE run = 'wide' AND name = 'a0'")[0][0], 600)

    counts = query("SELECT phase, attempts, count(*) FROM actions WHERE run = 'wide' GROUP BY 1, 2")
    assert counts == [(ActionPhase.SUCCEEDED, 1, ACTIONS + 1)]
    assert f"o0={ACTIONS}" in await replicas.flyte("get", "io", "wide")

    triggers = query("SELECT name, greatest(updated_at, deployed_at) / 1000000 FROM triggers")

    def ticks():
        return {
            run_name((*PLACE.values(), "flock.tick", name), dt.datetime.fromtimestamp(at, dt.UTC).isoformat())
            for name, since in triggers
            for at in range(since + 1, int(time.time()) + 1)
            if name == f"at{at % 60}"
        }

    due = ticks()
    succeeded = f"SELECT run FROM actions WHERE run <> 'wide' AND phase = {ActionPhase.SUCCEEDED.value}"
    await until(lambda: due <= {run for (run,) in query(succeeded)})
    assert due and {run for (run,) in query("SELECT run FROM actions WHERE run <> 'wide'")} <= ticks()
    assert set(node.launches.values()) == {1}
    assert node.leaves == ACTIONS
    print(len(due), "ticks,", len(node.launches), "pods,", len(replicas.all), "server processes")


async def test_any_replica_answers(replicas, node):
    await replicas.start()
    leader = await replicas.leader()
    one, two = {*replicas.running} - {leader}
    async with replicas.http() as http:

        async def call(replica, method, **body):
            response = await http.post(f"{replica.url}/{method}", json=body)
            assert response.status_code == 200, response.text
            return response.json()

        async def stream(replica, method, **body):
            data = json.dumps(body).encode()
            frame, kind = len(data).to_bytes(5, "big") + data, {"content-type": "application/connect+json"}
            request = http.build_request("POST", f"{replica.url}/flyteidl2.{method}", content=frame, headers=kind)
            return await http.send(request, stream=True)

        md5 = base64.b64encode(hashlib.md5(b"feather").digest()).decode()
        method = "flyteidl2.dataproxy.DataProxyService/CreateUploadLocation"
        url = httpx.URL((await call(one, method, **PLACE, filename="f", contentMd5=md5))["signedUrl"])
        for replica in replicas.running:
            assert (await http.put(url.copy_with(port=replica.ports[1]), content=b"feather")).is_success

        await replicas.flyte("run", "--name", "held", "flock.py", "main", "--count", "1")
        await until(lambda: len(node.launches) == 2)
        run = {**PLACE, "name": "held"}
        root = {"run": run, "name": "a0"}
        method = "workflow.RunService/WatchActionDetails"
        watches = [await stream(replica, method, actionId=root) for replica in replicas.running]
        await call(two, "flyteidl2.workflow.RunService/AbortRun", runId=run)
        for watch in watches:
            assert b"ACTION_PHASE_ABORTED" in await watch.aread()
        await until(lambda: list((replicas.folder / "storage" / "logs").rglob("a0/1/*.held-a0-0.log")))
        node.logs.clear()  # Only the archive has the log now.
        for replica in replicas.running:
            log = await stream(replica, "dataproxy.DataProxyService/TailLogs", actionId=root)
            assert b"taking off" in await log.aread()
        assert "taking off" in await replicas.flyte("get", "logs", "held")

        key = (await call(one, "wingbeat/users/add", name="grace", roles={"default": "viewer"}))["key"]
        async with replicas.http() as browser:
            del browser.headers["authorization"]
            await browser.post(f"{two.url}/login", data={"key": key})

            async def statuses():
                path = "flyteidl2.project.ProjectService/ListProjects"
                return {(await browser.post(f"{each.url}/{path}", json={})).status_code for each in replicas.running}

            assert await statuses() == {200}
            await call(leader, "wingbeat/users/revoke", name="grace")
            assert await statuses() == {401}

    where = "--endpoint", f"http://127.0.0.1:{one.ports[0]}", "--data-dir", one.folder
    await replicas.command("wingbeat", "prune", "held", "--yes", *where)
    assert list((replicas.folder / "storage" / "logs").rglob("*.log*")) == []
