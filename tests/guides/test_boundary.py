"""What the section "Kubernetes" of the security page promises, after the guide's own installation.

The targets are listed from the cluster and the bucket, so a Service, Secret or prefix of a later feature is tried too.
Run them with `.ci/run cluster`."""

import base64
import json
import re

import kubernetes_operators
import pytest
from tests.conformance.cluster import base_image
from tests.storage.s3_server import BUCKET
from tests.support.waiting import until

from wingbeat.plugins.pod.settings import CoPilot

from . import images
from .user import PATIENCE

pytestmark = [pytest.mark.helm, pytest.mark.timeout(1200)]
OWN = "wingbeat-project-interns"
PATHS = ("/", "/metrics", "/wingbeat/v1/runs")
FRONT_PAGE = re.compile(r"https?://wingbeat\.wingbeat\.svc\.cluster\.local:809[01]/")
"""The login page, and the data port's "ok" for a load balancer."""
PUBLIC = ("AWS_REGION", "FLYTE_AWS_ENDPOINT")
"""Entries of Secrets that say where the bucket is. Certificates are public too."""
AS_INTERN = """
import json, pathlib, sys
import flyte
from kubernetes.client import ApiClient
sys.path.insert(0, "programs")
import intruder
here = pathlib.Path.cwd()
flyte.init_from_config(here / "wingbeat-intern/config.yaml", project="interns", root_dir=here / "programs")
given = json.load(open("given.json"))
for name, spec in given["pods"].items():
    template = flyte.PodTemplate(pod_spec=ApiClient()._ApiClient__deserialize(spec, "V1PodSpec"))
    run = flyte.with_runcontext(name=name).run(intruder.attempt.override(pod_template=template), given["targets"])
    run.wait(quiet=True)
    error = run.details().action_details.error_info
    print("outcome", json.dumps([name, error.message if error else json.loads(run.outputs()[0])]))
"""


@pytest.fixture(scope="module")
def shell(cluster, user):
    """The project `default` has a secret, data, apps and a running task. The user `intern` has only `interns`."""
    shell = cluster.shell
    user.install()
    shell.follow("apps.md", "1. Enable apps", "2. Deploy")
    shell("flyte create secret token --value opensesame-of-default --project default --domain development")
    shell("flyte run --name stored programs/tenant.py read; flyte run --name live programs/approval.py main")
    shell("flyte create project --id interns --name interns")
    shell("wingbeat users add intern --role interns=runner --project interns --folder wingbeat-intern")
    user.result("stored")
    user.paused("live")
    return shell


def installed(shell, kind):
    found = json.loads(shell(f"kubectl get {kind} -A -o json"))["items"]
    return [each for each in found if each["metadata"]["namespace"].startswith("wingbeat")]


def targets(cluster, user):
    assert user.app("https://shop-default-development.apps.example.com", **user.bearer).status_code == 200
    urls = [
        "{}://{name}.{namespace}.svc.cluster.local:{}{}".format(scheme, port["port"], path, **service["metadata"])
        for service in installed(cluster.shell, "services")
        for port in service["spec"].get("ports") or [{"port": 80}]
        for scheme in (["http"] if port["port"] == 80 else ["http", "https"])
        for path in (PATHS if service["metadata"]["namespace"] == "wingbeat" else PATHS[:1])
    ]
    secrets = ["{namespace}/secrets/{name}".format(**each["metadata"]) for each in installed(cluster.shell, "secrets")]
    by_prefix = {tuple(key.split("/")[:-1][:6]): key for key in cluster.s3.keys("")}
    stores = ["http://wingbeat.wingbeat:8091", cluster.s3.variables["FLYTE_AWS_ENDPOINT"]]
    assert len(urls) > 20 and len(secrets) > 5 and len(by_prefix) > 5
    return {"urls": urls, "secrets": secrets, "keys": [*by_prefix.values()], "bucket": BUCKET, "stores": stores}


def credentials(shell):
    """The values in all Secrets but those of the intern's project, by name."""
    return {
        f"{secret['metadata']['name']}/{key}": base64.b64decode(value).decode(errors="replace")
        for secret in installed(shell, "secrets")
        for key, value in secret.get("data", {}).items()
        if value and secret["metadata"]["namespace"] != OWN
        if key not in PUBLIC and not key.endswith((".crt", ".pem"))
    }


def as_intern(shell, pods, targets=None):
    (shell.folder / "given.json").write_text(json.dumps({"pods": pods, "targets": json.dumps(targets)}))
    python = kubernetes_operators.environment() / "bin/python"  # It has the package `kubernetes`.
    printed = shell(f"(source wingbeat-intern/activate; {python} -)", input=AS_INTERN)
    return dict(map(json.loads, re.findall(r"^outcome (.*)", printed, re.M)))


def opened(found):
    return {url for url, status in found["urls"].items() if 200 <= status < 300}


def test_a_runner_of_another_project_gets_only_that_projects_data(cluster, shell, user):
    names = sorted({each["metadata"]["name"] for each in installed(shell, "secrets")})
    volumes = [{"name": f"s{at}", "secret": {"secretName": name, "optional": True}} for at, name in enumerate(names)]
    mounts = [{"name": each["name"], "mountPath": f"/mnt/secrets/{each['name']}"} for each in volumes]
    pod = {"volumes": volumes, "containers": [{"name": "primary", "volumeMounts": mounts}]}
    nothing = dict.fromkeys(("urls", "secrets", "keys", "stores"), ()) | {"bucket": BUCKET}
    assert as_intern(shell, {"first": pod}, nothing)["first"]["seen"]  # Now that project has data too.
    found = as_intern(shell, {"everything": pod}, targets(cluster, user))["everything"]
    print(found["urls"], found["keys"])

    assert set(found["secrets"].values()) == {403}
    seen = "\n".join(found["seen"])
    assert not [name for name, value in credentials(shell).items() if value in seen]
    for key, rights in found["keys"].items():
        own = "rl" if "/uploads/" in key or "/offloaded-inputs/" in key else "rlw"
        assert rights == (own if "/interns/" in key else ""), key
    assert {"rlw", "rl", ""} == set(found["keys"].values())
    assert found["urls"]["https://wingbeat.wingbeat.svc.cluster.local:8090/wingbeat/v1/runs"] == 401
    assert not [url for url in opened(found) if not FRONT_PAGE.fullmatch(url)]


def test_a_pod_template_cannot_leave_the_project(shell):
    primary = {"containers": [{"name": "primary"}]}
    privileged = {"name": "helper", "image": "any", "securityContext": {"privileged": True}}
    pods = {
        "host-path": primary | {"volumes": [{"name": "host", "hostPath": {"path": "/"}}]},
        "privileged": primary | {"initContainers": [privileged]},
        "host-network": primary | {"hostNetwork": True},
        "host-pid": primary | {"hostPID": True},
        "account": primary | {"serviceAccountName": "wingbeat"},
    }
    errors = as_intern(shell, pods)
    assert 'serviceaccount "wingbeat" not found' in errors.pop("account")
    assert len(errors) == 4 and all("violates PodSecurity" in each for each in errors.values()), errors


def test_a_pod_of_an_unrelated_namespace_gets_nothing(cluster, shell, user):
    """Not even with what a holder of the `view` role can tell it: all names, and the id of a live key."""
    variables = {each["name"]: each.get("value") for each in user.pods("live")[0]["spec"]["containers"][0]["env"]}
    arguments = targets(cluster, user), variables["FLYTE_AWS_ACCESS_KEY_ID"], variables["FLYTE_AWS_SECRET_ACCESS_KEY"]
    program = (shell.folder / "programs/intruder.py").read_text().partition("@env.task")[0]
    neighbour = "kubectl exec -i deployment/catalog-00001-deployment -c user-container -- python -"
    found = json.loads(shell(neighbour, input=f"{program}\nprint(json.dumps(try_everything(*{arguments!r})))"))
    print(found["urls"])
    assert set(found["secrets"].values()) == {403}
    assert set(found["keys"].values()) == {""}
    assert found["urls"]["http://wingbeat-apps.wingbeat.svc.cluster.local:80/"] in (403, 404)
    assert not opened(found)


def test_a_holder_of_the_view_role_reads_no_credential(shell):
    shell("kubectl create clusterrolebinding observer --clusterrole=view --user=observer")
    kubectl = "kubectl --as=observer"
    kinds = ",".join(shell("kubectl api-resources --namespaced --verbs=list -o name").split())
    seen = ""
    for namespace in sorted({each["metadata"]["namespace"] for each in installed(shell, "serviceaccounts")}):
        seen += shell(f"{kubectl} get {kinds} -n {namespace} -o json || true")
        seen += shell(f"{kubectl} logs -n {namespace} -l '!none' --all-containers --tail=-1 --ignore-errors || true")
        for right in ("get secrets", "get services --subresource=proxy", "create pods --subresource=exec"):
            assert shell(f"{kubectl} auth can-i {right} -n {namespace} || true").strip() == "no"
    shell("kubectl delete clusterrolebinding observer")
    assert "FLYTE_AWS_ACCESS_KEY_ID" in seen and "Flyte runtime started" in seen
    assert not [name for name, value in credentials(shell).items() if value in seen]
    assert not re.search(r"wbt_[\w-]{16,}\.[0-9a-f]{64}", seen)


def test_a_user_of_both_projects_passes_data_from_one_to_the_other(shell, user):
    uri, rows, _ = user.result("stored")[0]
    start = (
        "import sys, pathlib, flyte, flyte.io; sys.path.insert(0, 'programs'); import transfers\n"
        "flyte.init_from_config(project='interns', root_dir=pathlib.Path('programs').absolute())\n"
        f"flyte.with_runcontext(name='given').run(transfers.echo, flyte.io.File.from_existing_remote({uri!r}))"
    )
    shell("python -", input=start)
    assert user.result("given", "interns") == [rows]


def test_a_container_task_gets_its_inputs_and_stores_its_outputs(cluster, shell, user):
    archive = images.write_images(
        cluster.folder / "copilot.tar", {CoPilot().image: images.task_images()[base_image.NAME]}
    )
    for node in cluster.nodes:
        node.load(archive)
    archive.unlink()
    shell("flyte run --name raw programs/transfers.py in_container")
    assert user.result("raw") == [7]


def test_transfers_outlive_a_rollout_and_a_key_ends_with_its_run(cluster, shell, user):
    signal = "wingbeat/raw/default/development/enough"
    shell(f"flyte run --name copies programs/transfers.py keep_copying --until s3://{BUCKET}/{signal}")
    logs = "kubectl logs -n wingbeat-project-default -l run=copies || true"
    until(lambda: "copied" in shell(logs), PATIENCE, "the task transfers files", 2)
    (pod,) = user.pods("copies")
    shell("kubectl rollout restart -n wingbeat deployment/wingbeat")
    shell("kubectl rollout status -n wingbeat deployment/wingbeat")
    user.reconnect()
    variables = "echo $FLYTE_AWS_ACCESS_KEY_ID $FLYTE_AWS_SECRET_ACCESS_KEY"
    key = shell(f"kubectl exec -n wingbeat-project-default {pod['metadata']['name']} -- sh -c '{variables}'").split()
    read = (
        "from obstore.store import S3Store\n"
        f"store = S3Store({BUCKET!r}, endpoint='http://127.0.0.1:8091', client_options={{'allow_http': True}}, "
        f"access_key_id={key[0]!r}, secret_access_key={key[1]!r})\n"
        "print(len(store.list('wingbeat/raw/default/development').collect()), 'objects')"
    )
    assert "objects" in shell("python -", input=read)
    cluster.s3.store().put(signal, b"")
    assert user.result("copies")[0] > 1
    assert [each["metadata"]["uid"] for each in user.pods("copies")] == [pod["metadata"]["uid"]]
    until(lambda: "InvalidAccessKeyId" in shell("python - 2>&1 || true", input=read), 60, "the key has ended", 1)
