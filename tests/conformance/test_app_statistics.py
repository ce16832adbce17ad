"""What a user sees of an app that crashes: `wingbeat apps`, its logs and the Prometheus metrics."""

import datetime as dt
import json

import httpx
import pytest
from tests.support.waiting import until

from wingbeat.auth.owner import owner_headers


@pytest.mark.usefixtures("starts_processes")
def test_an_app_that_has_crashed_twice_does_not_look_healthy(server):
    def apps(*arguments):
        return server.run("wingbeat", "apps", "--data-dir", str(server.data), *arguments).out

    def show():
        return httpx.post(f"{server.url}/wingbeat/apps/show", json=identity, headers=owner).json()

    def settled(requests, restarts):
        [found] = show()["statistics"]["revisions"]
        counts = sum(found["responses"].values()), sum(found["restarts"].values()), found["cold_starts"]
        return counts == (requests, restarts, restarts + 1) and found["memory_bytes"]

    def metrics():
        text = httpx.get(f"{server.url}/metrics", headers=owner).text
        return [line for line in text.splitlines() if 'app="fragile"' in line]

    server.flyte("serve", "fragile.py", "env")
    identity, owner = {"project": "default", "domain": "development", "name": "fragile"}, owner_headers(server.data)
    url = show()["url"].rstrip("/")
    assert show()["warning"] == ""
    for crashes in (1, 2):
        assert httpx.get(f"{url}/crash", timeout=60).status_code == 503
        until(lambda crashes=crashes: settled(crashes, crashes), 60, lambda: str(show()), interval=0.3)
    middle = dt.datetime.now(dt.UTC)
    for path in ("one", "two"):
        assert httpx.get(f"{url}/{path}", timeout=60).status_code == 200
    until(lambda: settled(4, 2), 60, lambda: str(show()), interval=0.3)

    assert "2 restarts, 2 server errors in the last hour; see: wingbeat apps show fragile" in apps()
    [found] = json.loads(apps("show", "fragile", "-o", "json"))["statistics"]["revisions"]
    assert (found["responses"], found["restarts"]) == ({"200": 2, "503": 2}, {"Crashed": 2})
    details = apps("show", "fragile")
    assert "200=2 503=2" in details and "Crashed: its process exited with code 3" in details
    labels = 'domain="development",project="default",revision="1"'
    assert f'wingbeat_app_restarts_total{{app="fragile",cause="Crashed",{labels}}} 2.0' in metrics()
    assert f'wingbeat_app_requests_total{{app="fragile",code="503",{labels}}} 2.0' in metrics()

    assert apps("logs", "fragile").startswith(("fragile-", "asked for"))
    recent = apps("logs", "fragile", "--since", middle.isoformat())
    assert "/one" in recent and "/crash" not in recent
    assert apps("logs", "fragile", "--since", "1h").count("asked for /crash") == 2
    [line] = apps("logs", "fragile", "--tail", "1", "--timestamps").splitlines()
    assert line.endswith("asked for /two")
    assert dt.datetime.fromisoformat(line.split()[0]) >= middle.replace(microsecond=0)

    server.flyte("delete", "app", "fragile")
    until(lambda: not metrics(), 60, lambda: str(metrics()), interval=0.3)
