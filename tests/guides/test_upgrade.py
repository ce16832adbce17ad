"""From the last release, which kept the defaults of older ones, with running, suspended, queued and failed runs, and an
app. The tests run in order."""

import json
import threading
from collections import Counter

import psycopg
import pytest
from tests.compatibility.releases import LAST_RELEASE
from tests.support.waiting import until

from . import images, last_release
from .cluster import DEFAULT
from .user import PATIENCE

pytestmark = [pytest.mark.helm, pytest.mark.timeout(1800)]
APP = "https://front-default-development.apps.example.com"
KEPT_DEFAULTS = ("apps_forwarding_headers", "apps_memory_limits", "apps_preflights", "keep_audit", "trigger_state")
OLD_AUDIT_ENTRY = (1, "ada", "", "CreateRun", "default", "first", "ok")
CLAIMED_ADDRESS = "203.0.113.9"


def database(cluster):
    return psycopg.connect(cluster.shell.env["DATABASE_URL"], autocommit=True)


@pytest.fixture(scope="module")
def app_key(cluster, user):
    """Installs the release and an app, and returns the header with the app's key."""
    shell = cluster.shell
    last_release.install(cluster, user)
    with database(cluster) as connection:
        for setting in KEPT_DEFAULTS:
            connection.execute("INSERT INTO kept_defaults VALUES (%s)", (setting,))
    last_release.follow(cluster, "apps.md", "1. Enable apps")  # The new replicas have those defaults.
    shell("flyte serve --root-dir programs programs/web.py front")
    bearer = {"authorization": f"Bearer {shell('wingbeat apps keys add old --app front').split()[0]}"}
    until(lambda: user.app(f"{APP}/reserved", **bearer).text == "2", PATIENCE, "the app answers its key", 1)
    with cluster.neighbour.called():
        yield bearer


@pytest.fixture(scope="module", autouse=True)
def holder(cluster, user, app_key):
    """The condition of the run that holds the only slot of a queue, in which the run `queued` waits."""
    shell, chart = cluster.shell, images.released_checkout(LAST_RELEASE) / "deploy/helm/wingbeat"
    values = json.dumps({"settings": {"run_limits": "warehouse=1", "trigger_state": "auto"}})
    shell(f"helm upgrade wingbeat {chart} -n wingbeat --wait --reuse-values -f -", input=values)
    user.reconnect()
    shell("flyte run --name holder --queue warehouse programs/approval.py main")
    shell("flyte run --name queued --queue warehouse programs/nightly.py work --seconds 3")
    return user.paused("holder")


@pytest.fixture(scope="module", autouse=True)
def failed(cluster, holder):
    cluster.shell("flyte run --name failed programs/billing.py main")
    until(lambda: "KeyError" in cluster.shell("wingbeat why failed || true"), PATIENCE, "the run fails", 3)


@pytest.fixture(scope="module", autouse=True)
def suspended(cluster, user, holder):
    """The condition of a run that the release has suspended."""
    cluster.shell("flyte run --name asleep --env WINGBEAT_SUSPEND_AFTER=2s programs/nightly.py reviewed")
    condition = user.paused("asleep")
    until(lambda: {pod["status"]["phase"] for pod in user.pods("asleep")} == {"Succeeded"}, PATIENCE, "suspended", 1)
    return condition


def children(user, run):
    return [pod for pod in user.pods(run) if pod["metadata"]["labels"]["action"] != "a0"]


def app_has_memory_limit(cluster, namespace):
    containers = cluster.get("ksvc front-default-development", namespace)["spec"]["template"]["spec"]["containers"]
    return "memory" in containers[0]["resources"].get("limits", {})


def apps_have_moved(cluster):
    return len(cluster.get("ksvc", DEFAULT)["items"]) == 2 and "moving" not in cluster.shell("wingbeat apps -o json")


def app_believes_its_client(user, app_key):
    response = user.app(f"{APP}/forwarded", **app_key, **{"x-forwarded-for": CLAIMED_ADDRESS})
    assert response.status_code == 200, response.text
    return CLAIMED_ADDRESS in response.text


def test_the_release_has_the_old_defaults(cluster, user, app_key):
    assert not app_has_memory_limit(cluster, "wingbeat")
    assert app_believes_its_client(user, app_key)


def test_upgrade_with_a_run_in_flight(cluster, user, app_key):
    shell = cluster.shell
    shell("flyte create secret token --value twigs; flyte deploy programs/deployed.py env")
    user.start("before", "work --seconds 4")
    user.start("flight", "reviewed")
    shell.follow("install.md", "1. Build the image")
    assert user.result("before") == [8]
    condition = user.paused("flight")
    (parent,) = (each for each in user.pods("flight") if each["metadata"]["labels"]["action"] == "a0")
    with database(cluster) as connection:
        connection.execute("INSERT INTO audit_log VALUES (%s, %s, %s, %s, %s, %s, %s)", OLD_AUDIT_ENTRY)

    with_key, without_key, stop = Counter(), Counter(), threading.Event()

    def call():
        while not stop.wait(0.2):
            with_key[user.app(f"{APP}/reserved", **app_key).status_code] += 1
            without_key[user.app(f"{APP}/reserved").status_code] += 1

    thread = threading.Thread(target=call)
    thread.start()
    try:
        shell.follow("install.md", "Upgrade")
        user.reconnect()
        until(lambda: apps_have_moved(cluster), PATIENCE, "the apps have moved to their project", 2)
        assert app_has_memory_limit(cluster, DEFAULT)
    finally:
        stop.set()
        thread.join()
    print(with_key, without_key)
    # Status 599 stands for a connection that was closed.
    assert set(with_key) - {599} == {200} and set(without_key) - {599} == {401}
    assert with_key[599] + without_key[599] <= 2
    assert user.app(f"{APP}/reserved", **app_key).text == "2"

    discover = "import os, urllib.request as u; url = os.environ['INTERNAL_APP_ENDPOINT_PATTERN']\n"
    discover += "print(u.urlopen(url.format(app_fqdn='front') + '/reserved').read().decode())"
    assert shell(f"kubectl exec -i -n wingbeat {parent['metadata']['name']} -- python -", input=discover) == "2\n"

    shell(f"flyte signal condition flight {condition} true")
    assert user.result("flight") == [6]
    assert parent["metadata"]["uid"] in {each["metadata"]["uid"] for each in user.pods("flight")}
    assert sorted(each["metadata"]["namespace"] for each in user.pods("flight")) == ["wingbeat", "wingbeat", DEFAULT]
    cluster.neighbour.assert_unharmed()


def test_an_app_no_longer_gets_a_clients_forwarding_headers(user, app_key):
    assert not app_believes_its_client(user, app_key)


def test_the_port_of_kouriers_check_is_closed(cluster):
    assert [port["name"] for port in cluster.get("service wingbeat")["spec"]["ports"]] == ["http", "data"]


def test_a_suspended_run_resumes_without_repeating_its_child(cluster, user, suspended):
    assert "suspended: waiting for 1 signal" in cluster.shell("wingbeat why asleep")
    cluster.shell(f"flyte signal condition asleep {suspended} true")
    assert user.result("asleep") == [6]
    assert len(children(user, "asleep")) == 2


def test_a_queued_run_waits_until_the_slot_is_free(cluster, user, holder):
    assert "warehouse" in cluster.shell("wingbeat why queued")
    assert not user.pods("queued")
    cluster.shell(f"flyte signal condition holder {holder} true")
    assert user.result("holder") == [1]
    assert user.result("queued") == [6]


def test_the_old_apps_end_with_the_last_earlier_task(cluster, user, app_key):
    until(lambda: not cluster.get("ksvc")["items"], PATIENCE, "the old Services are deleted", 2)
    assert user.app(f"{APP}/reserved", **app_key).text == "2"


def test_a_failed_run_is_recovered_after_a_fix(cluster, user):
    program = cluster.shell.folder / "programs/billing.py"
    program.write_text(program.read_text().replace('["EUR"]', '["eur"]'))
    options = "--recover failed --reuse-unchanged"  # The release recorded no packages.
    printed = cluster.shell(f"wingbeat run {options} --name recovered programs/billing.py main 2>&1")
    assert "Reuse usage" in printed
    assert user.result("recovered") == [60]
    assert len(children(user, "recovered")) == 1


def test_logs_deployments_secrets_and_audit_entries_are_kept(cluster, user):
    shell = cluster.shell
    assert "working in" in shell("flyte get logs before")
    assert "leap-day" in shell("flyte get trigger")
    shell("flyte run --name after deployed-task deployed.token_length")
    assert user.result("after") == [5]
    with database(cluster) as connection:
        assert connection.execute("SELECT * FROM audit_log WHERE actor = 'ada'").fetchall() == [OLD_AUDIT_ENTRY]
    findings = json.loads(shell("wingbeat doctor --output json"))
    assert {each["level"] for each in findings} == {"OK"}, findings
