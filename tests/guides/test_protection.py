"""Protected apps and credentials after the guide's installation, with a namespace per project. No NetworkPolicy is in
the way: the test adds one that admits everything. Run them with `.ci/run cluster`."""

import base64
import json
import re

import httpx
import pytest
from tests.support.waiting import until

from .user import PATIENCE

pytestmark = [pytest.mark.helm, pytest.mark.timeout(1200)]
OWN, SERVICE = "wingbeat-project-default", "front-default-development"
FRONT = f"https://{SERVICE}.apps.example.com"
EVERYONE = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "everyone", "namespace": OWN},
    "spec": {"podSelector": {}, "ingress": [{}]},
}
CALL = """
import json, sys, urllib.error, urllib.request
def call(url, headers):
    try:
        request = urllib.request.Request(url, headers={"X-Flyte-User": "admin", **headers})
        return urllib.request.urlopen(request, timeout=60).status
    except urllib.error.HTTPError as error:
        return error.code
    except OSError as error:
        return type(error.reason).__name__
print(json.dumps({name: call(*each) for name, each in json.loads(sys.argv[1]).items()}))
"""


@pytest.fixture(scope="module")
def shell(cluster, user):
    shell = cluster.shell
    user.install()
    shell.follow("apps.md", "1. Enable apps")
    shell("flyte serve --root-dir programs programs/web.py front")
    shell("kubectl apply -f -", input=json.dumps(EVERYONE))
    return shell


def listed(shell, what):
    return json.loads(shell(f"kubectl get -n {OWN} {what} -o json"))


def front_pod(shell):
    pods = listed(shell, f"pods -l serving.knative.dev/service={SERVICE}")["items"]
    return next(each for each in pods if "deletionTimestamp" not in each["metadata"])


def endpoint_of_front(shell):
    return base64.b64decode(listed(shell, f"secret wingbeat-app-{SERVICE}")["data"]["_U_EP_OVERRIDE"]).decode()


def test_its_users_and_its_projects_apps_and_tasks_reach_a_protected_app(shell, user):
    until(lambda: user.app(f"{FRONT}/count", **user.bearer).text == "5", 120, "its dependency is up too", 1)
    assert user.app(f"{FRONT}/", **user.bearer, **{"x-flyte-user": "forged"}).json() == "admin"
    shell("flyte run --name inside programs/probes.py user_seen_by --app front")
    assert user.result("inside") == [0]


def test_no_other_pod_does(shell):
    pod, alias = front_pod(shell), re.search(r"app-\w+-front", shell(f"kubectl get services -n {OWN}"))[0]
    address, revision = pod["status"]["podIP"], pod["metadata"]["labels"]["serving.knative.dev/revision"]
    by_name = {"Knative-Serving-Namespace": OWN, "Knative-Serving-Revision": revision}
    alias = f"{alias}.{OWN}.svc.cluster.local"
    calls = {
        "kourier": (f"http://{SERVICE}.{OWN}.svc.cluster.local/", {}),
        "activator": ("http://activator-service.knative-serving/", by_name),
        "revision": (f"http://{revision}-private.{OWN}/", {}),
        "queue-proxy": (f"http://{address}:8012/", {}),
        "guard": (f"http://{address}:28020/", {}),
        "own port": (f"http://{address}:8080/", {}),
        "alias": (f"http://{alias}/", {}),
        "alias with a claimed address": (f"http://{alias}/", {"X-Forwarded-For": address}),
    }
    neighbour = "kubectl exec -i deployment/catalog-00001-deployment -c user-container -- python -"
    found = json.loads(shell(f"{neighbour} '{json.dumps(calls)}'", input=CALL))
    others = {"own port": "ConnectionRefusedError", "alias": 403, "alias with a claimed address": 403}
    assert found == dict.fromkeys(calls, 401) | others


def test_a_restart_revokes_an_apps_token(shell, user):
    def status(endpoint):
        token = endpoint.rpartition("/")[2]
        url = f"https://127.0.0.1:8090/{token}/flyteidl2.project.ProjectService/ListProjects"
        return httpx.post(url, json={}, verify=False, trust_env=False).status_code

    before = endpoint_of_front(shell)
    assert status(before) == 200
    shell("wingbeat apps restart front")
    until(lambda: status(before) == 401, 120, "the token is revoked", 1)
    after = shell(f"kubectl exec -n {OWN} {front_pod(shell)['metadata']['name']} -c app -- printenv _U_EP_OVERRIDE")
    assert after.strip() == endpoint_of_front(shell) and status(after.strip()) == 200
    assert user.app(f"{FRONT}/count", **user.bearer).text == "5"


def test_no_object_or_log_has_a_token_even_while_the_server_is_away(shell, user):
    shell("flyte run --name waiting programs/approval.py main")
    user.paused("waiting")
    logs = f"kubectl logs -n {OWN} -l run=waiting --tail=-1"
    shell("kubectl scale -n wingbeat deployment/wingbeat --replicas=0")
    until(lambda: re.search(r":8090/(\*\*\*|wbt_)", shell(logs)), PATIENCE, "the SDK prints its endpoint", 3)
    seen = shell(logs) + shell("kubectl get pods,deployments,replicasets,ksvc,revisions,events -A -o json")
    assert "wingbeat-credentials-" in seen and "wbt_" not in seen


def test_an_apps_secret_is_deleted_with_it(shell):
    shell(f"kubectl delete ksvc -n {OWN} {SERVICE}")
    shell(f"kubectl wait -n {OWN} --for=delete secret/wingbeat-app-{SERVICE}")
    assert SERVICE not in shell(f"kubectl get secrets -n {OWN}")
