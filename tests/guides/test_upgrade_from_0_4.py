"""From release 0.4.0, with running, suspended, queued and failed runs, and an app. The tests run in order."""

import json

import pytest
from tests.support.waiting import until

from . import images
from .test_upgrade_from_0_3 import suspended as suspended
from .test_upgrade_with_tls import app_key as app_key
from .test_upgrade_with_tls import test_upgrade_with_a_run_in_flight as test_upgrade_with_a_run_in_flight
from .user import PATIENCE

pytestmark = [pytest.mark.helm, pytest.mark.timeout(1800)]
RELEASE = "0.4.0"
SECTIONS = ("Create the namespace and its Secrets", "Install the chart", "Create the first user")


@pytest.fixture(scope="module", autouse=True)
def holder(cluster, user, app_key):
    """The condition of the run that holds the only slot of a queue, in which the run `queued` waits."""
    shell, chart = cluster.shell, images.released_checkout(RELEASE) / "deploy/helm/wingbeat"
    values = json.dumps({"settings": {"run_limits": "warehouse=1"}})
    shell(f"helm upgrade wingbeat {chart} -n wingbeat --wait --reuse-values -f -", input=values)
    user.reconnect()
    shell("flyte run --name holder --queue warehouse programs/approval.py main")
    shell("flyte run --name queued --queue warehouse programs/nightly.py work --seconds 3")
    return user.paused("holder")


@pytest.fixture(scope="module", autouse=True)
def failed(cluster, holder):
    cluster.shell("flyte run --name failed programs/billing.py main")
    until(lambda: "KeyError" in cluster.shell("wingbeat why failed || true"), PATIENCE, "the run fails", 3)


def children(user, run):
    return [pod for pod in user.pods(run) if pod["metadata"]["labels"]["action"] != "a0"]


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


def test_a_failed_run_is_recovered_after_a_fix(cluster, user):
    program = cluster.shell.folder / "programs/billing.py"
    program.write_text(program.read_text().replace('["EUR"]', '["eur"]'))
    printed = cluster.shell("wingbeat run --recover failed --name recovered programs/billing.py main 2>&1")
    assert "Reuse usage" in printed
    assert user.result("recovered") == [60]
    assert len(children(user, "recovered")) == 1


def test_logs_deployments_and_secrets_are_kept(cluster, user):
    shell = cluster.shell
    assert "working in" in shell("flyte get logs before")
    assert "leap-day" in shell("flyte get trigger")
    shell("flyte run --name after deployed-task deployed.token_length")
    assert user.result("after") == [5]
    findings = json.loads(shell("wingbeat doctor --output json"))
    assert {each["level"] for each in findings} == {"OK"}, findings
