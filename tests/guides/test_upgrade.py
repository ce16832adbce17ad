"""From the released chart, whose apps Kourier checked cluster-wide. The tests build on each other."""

import json
import re
import threading

import pytest
import yaml
from tests.support.waiting import until

from . import images
from .shell import blocks
from .user import PATIENCE

pytestmark = [pytest.mark.helm, pytest.mark.timeout(1200)]
APP = "http://front-default-development.apps.example.com/reserved"


@pytest.fixture(scope="module")
def app_key(cluster, user):
    """Installs the release, with the workarounds that it needs: its apps get no credentials and no security context."""
    shell, checkout = cluster.shell, images.released_checkout("0.1.0.post1")
    for node in cluster.nodes:
        node.load(images.released_image("0.1.0.post1"))
    shell.follow("install.md", "Create the namespace and its Secrets")
    shell("kubectl label namespace wingbeat pod-security.kubernetes.io/enforce-")
    values = {
        "image": images.RELEASED_IMAGES["0.1.0.post1"],
        "storage": shell.env["STORAGE"],
        "storageSecret": "bucket-access",
        "databaseSecret": "postgres",
        "appsUrl": "http://apps.example.com",
        "pods": {"default-env-vars": cluster.s3.variables},
    }
    shell(f"helm install wingbeat {checkout}/deploy/helm/wingbeat -n wingbeat --wait -f -", input=json.dumps(values))
    manifests = "wingbeat manifests --serve --image x --storage s3://x --namespace wingbeat --apps-url"
    printed = shell(f"kubectl exec -n wingbeat deployment/wingbeat -- {manifests} {values['appsUrl']}")
    for each in yaml.safe_load_all(printed):
        if each["kind"] == "ConfigMap" and each["metadata"]["namespace"] == "knative-serving":
            data = each["data"] | ({"example.org": None} if each["metadata"]["name"] == "config-domain" else {})
            patch = f"kubectl patch -n knative-serving configmap {each['metadata']['name']} --type merge"
            shell(f"{patch} --patch-file /dev/stdin", input=json.dumps({"data": data}))
    shell("kubectl rollout restart -n knative-serving deployment/net-kourier-controller")
    shell("kubectl rollout status -n knative-serving deployment/net-kourier-controller --timeout=3m")
    shell.follow("install.md", "Create the first user")
    user.connect()
    shell("flyte serve --root-dir programs programs/web.py front")
    key = shell("wingbeat apps keys add old").split()[0]
    bearer = {"authorization": f"Bearer {key}"}
    until(lambda: user.app(APP, **bearer).text == "2", PATIENCE, "the app answers its key", 1)
    until(lambda: user.app(APP).status_code == 401, 60, "the app is protected", 1)
    with cluster.neighbour.called():
        yield bearer


def test_upgrade_with_a_run_in_flight(cluster, user, app_key):
    shell = cluster.shell
    shell.follow("install.md", "1. Build the image")
    user.start("flight", "reviewed")
    condition = user.paused("flight")
    (parent,) = (each for each in user.pods("flight") if each["metadata"]["labels"]["action"] == "a0")

    statuses, stop = set(), threading.Event()

    def call_without_a_key():
        while not stop.wait(0.1):
            statuses.add(user.app(APP).status_code)

    thread = threading.Thread(target=call_without_a_key)
    thread.start()
    try:
        steps = blocks("../operations/upgrade.md", "Upgrade from the Kourier authorization check", "console")
        before, after = (re.sub(r"(?m)^\$ ", "", each) for each in steps)
        with pytest.raises(AssertionError, match="would interrupt all Knative services"):
            shell.follow("install.md", "Upgrade")
        shell(before)
        shell.follow("install.md", "Upgrade")
        shell(after)
        until(lambda: user.app(APP, **app_key).text == "2", PATIENCE, "the app answers its old key", 1)
    finally:
        stop.set()
        thread.join()
    assert 401 in statuses and 200 not in statuses

    user.reconnect()
    shell(f"flyte signal condition flight {condition} true")
    assert user.result("flight") == [6]
    assert parent["metadata"]["uid"] in {each["metadata"]["uid"] for each in user.pods("flight")}
    assert len(user.pods("flight")) == 3
    cluster.neighbour.assert_unharmed()


def test_uninstall(cluster, user, app_key):
    cluster.shell.follow("install.md", "Uninstall")
    cluster.shell("kubectl wait -n wingbeat pod -l app=wingbeat --for=delete --timeout=2m")
    assert user.app(APP).status_code in (404, 503)
    cluster.neighbour.assert_unharmed()
