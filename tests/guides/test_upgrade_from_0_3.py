"""From release 0.3.0, whose database and bucket have no owner record. The tests run in order."""

import pytest
from tests.support.waiting import until

from .shell import blocks
from .test_upgrade_with_tls import app_key as app_key
from .test_upgrade_with_tls import test_upgrade_with_a_run_in_flight as test_upgrade_with_a_run_in_flight
from .user import PATIENCE

pytestmark = [pytest.mark.helm, pytest.mark.timeout(1800)]
RELEASE = "0.3.0"
SECTIONS = ("Create the namespace and its Secrets", "Install the chart", "Create the first user")


@pytest.fixture(scope="module", autouse=True)
def suspended(cluster, user, app_key):
    """The condition of a run that the release has suspended."""
    cluster.shell("flyte run --name asleep --env WINGBEAT_SUSPEND_AFTER=2s programs/nightly.py reviewed")
    condition = user.paused("asleep")
    until(lambda: {pod["status"]["phase"] for pod in user.pods("asleep")} == {"Succeeded"}, PATIENCE, "suspended", 1)
    return condition


def test_a_suspended_run_resumes_without_repeating_its_child(cluster, user, suspended):
    assert "suspended: waiting for 1 signal" in cluster.shell("wingbeat why asleep")
    cluster.shell(f"flyte signal condition asleep {suspended} true")
    assert user.result("asleep") == [6]
    assert sum(pod["metadata"]["labels"]["action"] != "a0" for pod in user.pods("asleep")) == 2


def test_the_upgraded_release_owns_its_data(cluster, user, app_key):
    shell = cluster.shell
    install = blocks("install.md", "2. Install")[0].strip()
    second = f"mkdir second && cp bucket.env second && cd second && {install} --namespace second"
    try:
        with pytest.raises(AssertionError, match=r"(?s)belong.*namespace\s+wingbeat.*--take-over"):
            shell(f'({second} --chart "$OLDPWD/deploy/helm/wingbeat")')
    finally:
        shell("helm uninstall wingbeat -n second --ignore-not-found; kubectl delete ns second --ignore-not-found")
    assert user.result("before") == [8]
    shell("flyte run --name after deployed-task deployed.token_length")
    assert user.result("after") == [5]
