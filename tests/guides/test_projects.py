"""docs/kubernetes/projects.md on an installation in use, and then Kueue. Run them with `.ci/run cluster`."""

import ast
import json
import re
import shutil
import tarfile
import threading

import kubernetes_operators
import kueue_server
import pytest
from tests.conformance.cluster import base_image
from tests.kueue.conftest import cluster_queue, create
from tests.real_operators.images import image_archive
from tests.support.waiting import until

from . import images
from .shell import blocks
from .user import PATIENCE

pytestmark = [pytest.mark.helm, pytest.mark.timeout(2400)]
SHOP = "https://shop-default-development.apps.example.com"
OWN = "wingbeat-project-default"
RESULT = """
import flyte, flyte.remote
flyte.init_from_config(project={project!r})
run = flyte.remote.Run.get({run!r})
run.wait(quiet=True)
print("outputs", list(run.outputs()), run.details().action_details.error_info or "")
"""


@pytest.fixture(scope="module")
def shell(cluster, user):
    """Installed with Helm alone, which the other modules do not try."""
    shell = cluster.shell
    shell.follow("install.md", "1. Build the image", "Create the namespace and its Secrets")
    shell(blocks("install.md", "Install the chart")[0].strip() + " --set projects.enabled=false")
    shell.follow("install.md", "Create the first user")
    user.connect()
    shell.follow("apps.md", "1. Enable apps", "2. Deploy")
    cluster.provide_minio_client()
    return shell


def result(shell, run, project="default"):
    printed = shell("python -", input=RESULT.format(run=run, project=project))
    print(printed)
    return ast.literal_eval(re.search(r"^outputs (.*)", printed, re.M)[1])


def explains(shell, run, text):
    until(lambda: text in shell(f"wingbeat why {run} || true"), PATIENCE, f"{run}: {text}", 3)


def pods(shell, run):
    return json.loads(shell(f"kubectl get pods -n {OWN} -l run={run} -o json"))["items"]


def test_one_namespace_keeps_flytes_layout_and_has_no_limited_runners(cluster, shell, user):
    assert {each["metadata"]["name"] for each in cluster.get("ksvc")["items"]} >= {"shop-default-development"}
    assert user.app(SHOP, **user.bearer).json()["prices"] == {"tea": 3, "cake": 5}
    assert "projects.enabled" in shell("! wingbeat users add intern --role default=runner 2>&1")
    shell("wingbeat users add reader --role default=viewer --folder wingbeat-reader")
    assert "projects.enabled" in shell("! wingbeat users set-role reader default=admin 2>&1")


def test_turning_it_on_keeps_runs_secrets_cache_entries_and_urls(cluster, shell, user):
    shell("flyte create secret token --value opensesame --project default --domain development")
    shell("flyte run --name before programs/tenant.py read")
    user.start("across", "reviewed")
    before = result(shell, "before")
    condition = user.paused("across")

    responses, done = [], threading.Event()

    def call():
        while not done.wait(0.5):
            response = user.app(SHOP, **user.bearer)
            responses.append((response.status_code, response.text))

    (caller := threading.Thread(target=call)).start()
    try:
        shell.follow("projects.md", "Move from one namespace")
        user.reconnect()
        shell("flyte run --name after programs/tenant.py read")
        assert result(shell, "after") == before
        assert before[0][2] == "opensesame"
        until(lambda: "moving" not in shell("wingbeat apps -o json"), PATIENCE, "the apps have moved", 2)
        shell(f"flyte signal condition across {condition} true")
        until(lambda: not cluster.get("ksvc")["items"], PATIENCE, "the old apps end with the earlier task", 2)
    finally:
        done.set()
        caller.join()
    assert responses and not [each for each in responses if each[0] != 200]
    assert user.app(SHOP, **user.bearer).json() == {"customer": "admin", "prices": {"tea": 3, "cake": 5}}
    assert user.app(SHOP).status_code == 401

    assert user.result("across") == [6]
    (child,) = pods(shell, "across")
    assert "working in" in shell(f"flyte get logs across {child['metadata']['labels']['action']}")
    assert "every project has its namespace" in shell("wingbeat doctor")


def test_a_task_cannot_read_another_projects_secrets_or_data(shell, user):
    key = result(shell, "before")[0][0].removeprefix("s3://")
    shell("PROJECT=sales; flyte create project --id sales --name sales")
    shell.follow("projects.md", "Give a project its own credentials", "Use your own namespaces")
    user.upgrade("--set settings.keep_runs=90d")  # The new replicas find the credentials at once.
    user.reconnect()
    inputs = f"""--bucket_key {key} --namespaces '["wingbeat", "{OWN}"]'"""
    shell(f"flyte run -p sales --name denied programs/tenant.py access {inputs}")
    assert result(shell, "denied", "sales") == [["403", "403", "403"]]
    shell("flyte create secret token --value second --project sales --domain development")
    shell("flyte deploy -p sales programs/tenant.py env")
    shell("flyte run -p sales --name own programs/tenant.py read")
    assert result(shell, "own", "sales")[0][2] == "second"
    variables = [each["name"] for pod in user.pods("denied") for each in pod["spec"]["containers"][0]["env"]]
    assert "FLYTE_AWS_ENDPOINT" not in variables, "its own Secret leads to the bucket"


def test_network_policies_keep_a_project_away_from_anothers_pods(cluster, shell, user):
    assert user.app(SHOP, **user.bearer).status_code == 200
    apps = json.loads(shell(f"kubectl get pods -n {OWN} -l serving.knative.dev/service -o json"))["items"]
    live = (each for each in apps if "deletionTimestamp" not in each["metadata"])
    address = next(each["status"]["podIP"] for each in live if each["metadata"]["name"].startswith("shop"))
    for project, expected in (("default", True), ("sales", False)):
        assert user.app(SHOP, **user.bearer).status_code == 200  # It must not scale to zero meanwhile.
        shell(f"flyte run -p {project} --name knock programs/probes.py connects --host {address} --port 8012")
        assert result(shell, "knock", project) == [expected]


def test_the_gateway_leads_no_stranger_to_a_private_app(cluster, shell, user):
    gateway = f"http://{cluster.get('service wingbeat-apps')['spec']['clusterIP']}"
    name = re.search(r"app-\w+-prices", shell(f"kubectl get services -n {OWN}"))[0]
    assert user.app(gateway, host=f"{name}.{OWN}.svc.cluster.local").status_code == 403
    for guess in (f"app-{'0' * 24}-prices", "prices-default-development"):
        assert user.app(gateway, host=f"{guess}.{OWN}.svc.cluster.local").status_code == 404
    shell.follow("apps.md", "3. Stop, start and delete")
    until(lambda: not cluster.get("kingress")["items"], 60, "the apps' Ingresses are deleted", 2)


@pytest.fixture(scope="module")
def kueue(cluster, shell, user):
    layer = cluster.folder / "ray-layer.tar"
    with tarfile.open(image_archive()) as ray, layer.open("wb") as file:
        shutil.copyfileobj(ray.extractfile(max(ray, key=lambda member: member.size)), file)
    layers, config = images.task_images()[base_image.NAME]
    config = config | {"User": "0", "Env": [*config["Env"], "HOME=/home/flyte", "USER=flyte"]}
    archive = images.write_images(cluster.folder / "ray.tar", {base_image.NAME: ([*layers, layer], config)})
    for node in cluster.nodes:
        node.load(archive)
    archive.unlink()
    shell("kubectl create namespace kuberay")  # The guide's `ingressFrom` admits it to Ray's head.
    shell("kubectl wait -n kuberay --for=create serviceaccount/default")
    kubernetes_operators.start_kuberay(cluster.api, base_image.NAME, "kuberay")
    for program in ("kueue/programs/training.py", "real_operators/programs/on_ray.py"):
        shutil.copy(images.ROOT / "tests" / program, shell.folder / "programs")
    with kueue_server.running(cluster.api, cluster.folder / "kueue"):
        create(cluster.api, "resourceflavors", "ResourceFlavor", "any")
        create(cluster.api, "workloadpriorityclasses", "WorkloadPriorityClass", "high", value=100)
        cluster_queue(cluster.api, "shared", 1.5)
        values = blocks("kueue.md", "Set it up", "yaml")[0] + blocks("projects.md", "Change the template", "yaml")[0]
        shell(
            "helm upgrade wingbeat deploy/helm/wingbeat -n wingbeat --reset-then-reuse-values --wait -f -", input=values
        )
        user.reconnect()
        yield


def test_kueue_admits_a_job_whole_and_a_preempted_task_resumes(shell, kueue):
    shell("flyte run --name low programs/training.py train")
    logs = f"kubectl logs -n {OWN} -l run=low || true"
    until(lambda: "checkpoint saved" in shell(logs), PATIENCE, "the task has a checkpoint", 3)
    client = kubernetes_operators.environment() / "bin"
    shell("flyte create secret engine-key --value a-key-of-the-engine")
    shell(f"{client}/python {client}/flyte run --name gang --queue batch programs/on_ray.py squares")
    explains(shell, "gang", "insufficient unused quota for cpu")
    assert not pods(shell, "gang"), "the rest of the quota would hold both workers"
    shell("flyte run --name high programs/training.py report")
    assert result(shell, "high") == ["reported"]
    total, hosts = result(shell, "gang")
    assert (total, len(hosts)) == (285, 2)
    assert result(shell, "low") == ["resumed in attempt 0"]
