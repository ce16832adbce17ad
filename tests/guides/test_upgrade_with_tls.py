"""From release 0.2.0, installed by its own guides, whose apps shared one TLS Secret. The tests run in order."""

import json
import threading
from collections import Counter

import pytest
from tests.support.waiting import until

from . import images
from .shell import blocks
from .user import PATIENCE

pytestmark = [pytest.mark.helm, pytest.mark.timeout(1800)]
RELEASE = "0.2.0"
SECTIONS = ("2. Create the namespace and its Secrets", "3. Install the chart", "4. Connect and verify")
APP = "https://front-default-development.apps.example.com/reserved"


@pytest.fixture(scope="module")
def app_key(cluster, user, request):
    release, (secrets, chart, connect) = request.module.RELEASE, request.module.SECTIONS
    shell, checkout = cluster.shell, images.released_checkout(release)
    for node in cluster.nodes:
        node.load(images.released_image(release))
    new_image, shell.env["IMAGE"] = shell.env["IMAGE"], images.RELEASED_IMAGES[release]
    install, apps = (checkout / "docs/kubernetes" / page for page in ("install.md", "apps.md"))
    for block in (
        *blocks(install, secrets),
        *blocks(install, chart),
        blocks(install, connect)[0],
        *(blocks(install, "3. Run a workflow")[0].splitlines()[:2] if release != RELEASE else ()),
        *blocks(apps, "1. Enable apps"),
    ):
        shell(block.replace("deploy/helm/", f"{checkout}/deploy/helm/"))
    shell.env["IMAGE"] = new_image
    shell("flyte serve --root-dir programs programs/web.py front")
    bearer = {"authorization": f"Bearer {shell('wingbeat apps keys add old --app front').split()[0]}"}
    until(lambda: user.app(APP, **bearer).text == "2", PATIENCE, "the app answers its key", 1)
    with cluster.neighbour.called():
        yield bearer


def test_upgrade_with_a_run_in_flight(cluster, user, app_key):
    shell = cluster.shell
    shell("flyte create secret token --value twigs; flyte deploy programs/deployed.py env")
    user.start("before", "work --seconds 4")
    user.start("flight", "reviewed")
    shell.follow("install.md", "1. Build the image")
    assert user.result("before") == [8]
    condition = user.paused("flight")
    (parent,) = (each for each in user.pods("flight") if each["metadata"]["labels"]["action"] == "a0")

    with_key, without_key, stop = Counter(), Counter(), threading.Event()

    def call():
        while not stop.wait(0.2):
            with_key[user.app(APP, **app_key).status_code] += 1
            without_key[user.app(APP).status_code] += 1

    thread = threading.Thread(target=call)
    thread.start()
    try:
        shell.follow("install.md", "Upgrade")
        user.reconnect()
        secrets = "kubectl get kingress -n wingbeat -o 'jsonpath={.items[*].spec.tls[*].secretName}'"
        until(lambda: "apps-tls" not in shell(secrets).split(), PATIENCE, "no host uses the shared Secret", 1)
        assert shell(secrets)
        shell("kubectl wait -n wingbeat kingress --all --for=condition=Ready --timeout=3m")
    finally:
        stop.set()
        thread.join()
    print(with_key, without_key)
    # Moving a host to its own Secret closes its connections once, which is status 599 here.
    assert set(with_key) - {599} == {200} and set(without_key) - {599} == {401}
    assert with_key[599] + without_key[599] <= 2
    assert user.app(APP, **app_key).text == "2"

    shell(f"flyte signal condition flight {condition} true")
    assert user.result("flight") == [6]
    assert parent["metadata"]["uid"] in {each["metadata"]["uid"] for each in user.pods("flight")}
    assert len(user.pods("flight")) == 3
    cluster.neighbour.assert_unharmed()


def test_runs_logs_deployments_and_secrets_are_kept(cluster, user, app_key):
    shell = cluster.shell
    assert user.result("before") == [8]
    assert "working in" in shell("flyte get logs before")
    assert "leap-day" in shell("flyte get trigger")
    shell("flyte run --name after deployed-task deployed.token_length")
    assert user.result("after") == [5]
    findings = json.loads(shell("wingbeat doctor --output json"))
    assert {each["level"] for each in findings} == {"OK"}, findings
