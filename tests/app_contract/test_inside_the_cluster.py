"""Apps in one namespace, on a node without a NetworkPolicy enforcer. tests/guides/test_protection.py has a namespace
per project. This file needs a cluster of its own."""

import httpx
import pytest

pytestmark = [pytest.mark.slow, pytest.mark.node, pytest.mark.timeout(900)]


@pytest.fixture
def back_end(one_namespace):
    return one_namespace


def test_nobody_inside_names_a_user_and_the_apps_own_port_is_closed(back_end, deploy):
    app = deploy(env={"WINGBEAT_LIVENESS_PATH": "/who", "WINGBEAT_READINESS_PATH": "/who"})
    assert app.get()["headers"]["x-flyte-user"] == "tests"
    assert "x-wingbeat-proof" not in app.get()["headers"]
    assert back_end.users_seen_inside(app) == {None}
    (pod,) = back_end.pods(app)
    with pytest.raises(httpx.ConnectError):
        httpx.get(f"http://{pod['status']['podIP']}:8080/who", trust_env=False)
    assert [each["restartCount"] for each in pod["status"]["containerStatuses"]] == [0, 0, 0]


def test_the_layout_and_the_discovery_pattern_are_flytes(back_end, deploy):
    app = deploy("found")
    (pod,) = back_end.pods(app)
    assert pod["metadata"]["labels"]["serving.knative.dev/service"] == "found-default-development"
    variables = {each["name"]: each.get("value") for each in pod["spec"]["containers"][0]["env"]}
    assert variables["INTERNAL_APP_ENDPOINT_PATTERN"] == "http://{app_fqdn}-default-development.flyte.svc.cluster.local"


def test_a_rollout_that_knative_gives_up_keeps_its_cause(deploy):
    app = deploy()
    assert (
        app.deploy(version=2, image="dev.local/absent:1", env={"WINGBEAT_START_TIMEOUT": "20"}, check=False).code != 0
    )
    app.until(lambda: "ProgressDeadlineExceeded" in app.status()["note"])
    assert "dev.local/absent:1" in app.status()["note"] and app.get()["version"] == 1
