"""`wingbeat install` and start-up errors, with real Helm and kubectl but without a node. tests/guides has the rest."""

import base64
import json
import os
import shutil
import urllib.error
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from deploy_folder import DEPLOY
from tests.support.cli import Cli

from .tools import helm, program, until

pytestmark = pytest.mark.kubernetes
CHART = DEPLOY / "helm" / "wingbeat"
KEYS = "# keys\nexport FLYTE_AWS_ACCESS_KEY_ID = key\n\nFLYTE_AWS_SECRET_ACCESS_KEY='a=b #c'\n"


@pytest.fixture
def cli(api_server, tmp_path):
    path = f"{api_server.programs}:{program('helm').parent}:{os.environ['PATH']}"
    return partial(Cli(tmp_path), PATH=path, KUBECONFIG=str(api_server.kubeconfig))


def install(cli, namespace, *more):
    """The value of `--database` goes into the environment, as one with a password must."""
    options, variables = list(more), {}
    if "--database" in options:
        variables["WINGBEAT_DATABASE"] = options.pop(options.index("--database") + 1)
        options.remove("--database")
    given = ("--image", "wingbeat:1", "--storage", "s3://b/p", "--chart", CHART, "--timeout", "1")
    return cli("install", "--namespace", namespace, *given, *options, **variables)


def get(api_server, path):
    return json.loads(api_server.request("GET", path))


def test_a_failed_installation_names_the_servers_error_and_can_be_repeated(cli, api_server, namespace, tmp_path):
    new, file = f"{namespace}-new", tmp_path / "bucket.env"
    file.write_text(KEYS, encoding="utf-8-sig", newline="\r\n")
    (values := tmp_path / "values.yaml").write_text("env: [{name: SINCE, value: 2026-01-01}]")
    options = ("--values", values, "--storage-env", file, "--database", "postgresql://u:first@db/w")
    assert "`helm install` failed" in install(cli, new, *options).err
    there = f"/api/v1/namespaces/{new}"
    assert get(api_server, there)["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] == "restricted"
    keys = {
        name: base64.b64decode(each) for name, each in get(api_server, f"{there}/secrets/bucket-access")["data"].items()
    }
    assert keys == {"FLYTE_AWS_ACCESS_KEY_ID": b"key", "FLYTE_AWS_SECRET_ACCESS_KEY": b"a=b #c"}
    settings = get(api_server, f"{there}/configmaps/wingbeat")["data"]["pods.yaml"]
    assert '"runAsUser":1000' in settings

    (tmp_path / "pods.yaml").write_text("default-cpu: 500m")
    in_pod = partial(cli, POD_NAME="wingbeat-abc", WINGBEAT_NAMESPACE=new)
    for wrong, words in (
        (("--gc-ttl", "soon"), "gc-ttl"),
        (("--pods", tmp_path / "pods.yaml"), "unknown key `default-cpu`"),
    ):
        assert in_pod("serve", "--storage", "s3://b/p", "--endpoint", "http://w:1", *wrong).code == 2
        events = get(api_server, f"{there}/events?fieldSelector=reason=FailedToStart")["items"]
        assert [each["involvedObject"]["name"] for each in events if words in each["message"]] == ["wingbeat-abc"]

    again = install(cli, new, *options[:-1], "postgresql://u:second@db/w")
    assert again.code == 1 and "unknown key `default-cpu`" in again.err and "second" not in again.err
    assert b"second" in base64.b64decode(get(api_server, f"{there}/secrets/postgres")["data"]["url"])


def test_of_errors_within_one_second_the_last_is_named(cli, api_server, namespace):
    for name in "cba":  # The API server lists them in the opposite order.
        event = {
            "metadata": {"name": name},
            "involvedObject": {"kind": "Pod", "namespace": namespace, "name": "wingbeat-abc"},
            "type": "Warning",
            "reason": "FailedToStart",
            "message": f"error {name}",
            "lastTimestamp": "2026-01-01T00:00:00Z",
        }
        api_server.request("POST", f"/api/v1/namespaces/{namespace}/events", event)
    assert install(cli, namespace, "--database", "postgresql://db/w").err.startswith("Error: error a\n")


def test_a_release_that_has_run_is_left_alone(cli, namespace, api_server, tmp_path, monkeypatch):
    (tmp_path / "wingbeat-admin").mkdir()
    monkeypatch.chdir(tmp_path)
    values = {"image": "wingbeat:0", "storage": "s3://b/p"}
    helm("install", "wingbeat", "-n", namespace, f"--kubeconfig={api_server.kubeconfig}", values=values)
    result = install(cli, namespace, "--database", "postgresql://db/w")
    assert result.code == 1 and "already installed" in result.err and "helm upgrade wingbeat" in result.err
    assert "postgres" not in str(get(api_server, f"/api/v1/namespaces/{namespace}/secrets?labelSelector=!owner"))


@pytest.mark.parametrize(
    ("content", "options", "words"),
    [
        ("A=1\nhunter2\n", ("--storage-env",), "line 2 of"),
        ("pods: {default-cpu: 1}", ("--values",), "did you mean `default-cpus`"),
        ("mode: controller", ("--values",), "only `mode: serve`"),
        ("", ("--database", "mysql://u:hunter2@db", "--values"), "postgresql://"),
        ("", ("--database", "postgresql://u:a@hunter2@db/w", "--values"), "percent-encode"),
        ("", ("--database", "postgresql://u:hunter2/a@db/w", "--values"), "percent-encode"),
        ("", ("--database", "postgresql://u:12/hunter2@db/w", "--values"), "percent-encode"),
        ("", ("--database", "postgresql://u:%hunter2@db/w", "--values"), "percent-encode"),
        ("", ("--chart", "missing", "--values"), "no chart at missing"),
    ],
)
def test_bad_input_changes_nothing(cli, namespace, api_server, tmp_path, content, options, words):
    (file := tmp_path / "given").write_text(content)
    result = install(cli, f"{namespace}-new", *options, file)
    assert result.code == 2 and words in result.err and "hunter2" not in result.err
    assert f"{namespace}-new" not in str(get(api_server, "/api/v1/namespaces"))


def test_a_takeover_reaches_the_servers_settings(cli, api_server, namespace):
    assert "`helm install` failed" in install(cli, namespace, "--take-over", "kqzmwhbe").err
    settings = get(api_server, f"/api/v1/namespaces/{namespace}/configmaps/wingbeat")["data"]["wingbeat.yaml"]
    assert json.loads(settings) == {"take_over": "kqzmwhbe"}


def with_program(cli, folder, name, script):
    """The CLI with a script in front of one of its programs. The script runs the real one as $REAL."""
    path = cli.keywords["PATH"]
    (file := folder / "bin" / name).parent.mkdir(exist_ok=True)
    file.write_text(f"#!/bin/sh\nREAL={shutil.which(name, path=path)}\n{script}\n")
    file.chmod(0o755)
    return partial(cli, PATH=f"{file.parent}:{path}")


def test_an_old_helm_is_refused_before_anything_is_created(cli, api_server, namespace, tmp_path):
    old = with_program(cli, tmp_path, "helm", '[ "$1" = version ] && echo v3.9.4+gdbc6d8e || exec $REAL "$@"')
    result = install(old, f"{namespace}-new")
    assert result.code == 2 and "Helm 3.9 is too old; install 3.14 or later" in result.err
    assert f"{namespace}-new" not in str(get(api_server, "/api/v1/namespaces"))


def deployment_path(namespace):
    return f"/apis/apps/v1/namespaces/{namespace}/deployments/wingbeat"


def server_pod(api_server, namespace):
    """As the ReplicaSet would create it, once Helm has created the Deployment."""
    listing = deployment_path(namespace).rpartition("/")[0]
    (deployment,) = until(lambda: get(api_server, listing)["items"], "Helm has created the Deployment")
    template = deployment["spec"]["template"]
    return {"metadata": template["metadata"] | {"name": "wingbeat-abc"}, "spec": template["spec"]}


def set_status(api_server, path, status):
    api_server.request("PUT", f"{path}/status", get(api_server, path) | {"status": status})


def create_pod(api_server, namespace, pod, query=""):
    def created():
        try:
            return json.loads(api_server.request("POST", f"/api/v1/namespaces/{namespace}/pods{query}", pod))
        except urllib.error.HTTPError as error:
            assert "no PriorityClass" in (said := error.read().decode()), said  # Admission reads it from a cache.

    return until(created, "the pod is admitted")


@pytest.mark.parametrize(("values", "limit"), [("", "1"), ("resources: {requests: {cpu: 2}}", "2")])
def test_the_servers_pod_outranks_tasks_and_passes_rules_on_cpu_limits(
    cli, api_server, namespace, tmp_path, values, limit
):
    rule = {"metadata": {"name": "small"}, "spec": {"limits": [{"type": "Container", "default": {"cpu": "100m"}}]}}
    api_server.request("POST", f"/api/v1/namespaces/{namespace}/limitranges", rule)
    (tmp_path / "values.yaml").write_text(values)
    install(cli, namespace, "--values", tmp_path / "values.yaml")
    pod = create_pod(api_server, namespace, server_pod(api_server, namespace), "?dryRun=All")["spec"]
    assert pod["priority"] > 0 and pod["preemptionPolicy"] == "PreemptLowerPriority"
    assert pod["containers"][0]["resources"]["limits"] == {"cpu": limit, "memory": "1Gi"}


def test_an_installer_who_may_not_create_a_priority_class_is_warned(cli, api_server, namespace, tmp_path):
    limited = with_program(cli, tmp_path, "kubectl", '[ "$1" = auth ] && exec $REAL --as=nobody "$@"; exec $REAL "$@"')
    assert "may not create a PriorityClass" in install(limited, namespace).err
    assert "priorityClassName" not in server_pod(api_server, namespace)["spec"]


@pytest.fixture
def installing(cli, namespace):
    """Starts an installation whose own timeout is beyond the test's."""
    with ThreadPoolExecutor(1) as pool:
        yield lambda: pool.submit(install, cli, namespace, "--database", "postgresql://db/w", "--timeout", "3600")


@pytest.mark.parametrize(("code", "restarts"), [(4, 0), (2, 0), (1, 2)])
def test_a_server_that_refuses_to_start_ends_the_wait(installing, cli, api_server, namespace, code, restarts):
    result, there = installing(), f"/api/v1/namespaces/{namespace}"
    create_pod(api_server, namespace, server_pod(api_server, namespace))
    for pod, message in (("wingbeat-abc", "the database belongs to another"), ("wingbeat-old", "an earlier mistake")):
        event = {"metadata": {"name": pod}, "involvedObject": {"kind": "Pod", "namespace": namespace, "name": pod}}
        event |= {"type": "Warning", "reason": "FailedToStart", "message": message}
        api_server.request("POST", f"{there}/events", event)
    server = {"name": "server", "image": "a", "imageID": "", "ready": False, "restartCount": restarts}
    server["state"] = {"terminated": {"exitCode": code}}
    set_status(api_server, f"{there}/pods/wingbeat-abc", {"containerStatuses": [server]})
    assert result.result().code == 1 and result.result().err.startswith("Error: the database belongs to another\n")
    again = install(cli, namespace).err
    assert "`helm install` failed" in again and "belongs" not in again


def test_pods_that_the_namespace_never_admits_end_the_wait(installing, api_server, namespace):
    result = installing()
    server_pod(api_server, namespace)
    message = 'pods "wingbeat-abc" is forbidden: maximum memory usage per Container is 512Mi, but limit is 1Gi'
    condition = {"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message": message}
    set_status(api_server, deployment_path(namespace), {"conditions": [condition]})
    assert result.result().code == 1 and message in result.result().err


@pytest.mark.parametrize("has_admin", [True, False])
def test_an_existing_key_is_neither_in_the_way_nor_touched(cli, namespace, tmp_path, monkeypatch, has_admin):
    monkeypatch.chdir(tmp_path)
    for folder, key in (("wingbeat-admin", "old"), ("pod/wingbeat-admin", "new")):
        (tmp_path / folder).mkdir(parents=True)
        (tmp_path / folder / "key").write_text(key)
    add = "echo \"user 'admin' already exists\" >&2; exit 1" if has_admin else "exec tar -c -C pod wingbeat-admin"
    cli = with_program(cli, tmp_path, "kubectl", f'if [ "$1" = exec ]; then {add}; fi; exec $REAL "$@"')
    without_wait = 'for each; do shift; [ "$each" = --wait ] || set -- "$@" "$each"; done; exec $REAL "$@"'
    cli = with_program(cli, tmp_path, "helm", without_wait)  # There is no node.
    result = install(cli, namespace, "--timeout", "300")
    assert result.code == 0 and (tmp_path / "wingbeat-admin/key").read_text() == "old"
    if has_admin:
        assert "keys stay valid" in result.out and not (tmp_path / "wingbeat-admin-2").exists()
    else:
        assert "source wingbeat-admin-2/activate" in result.out
        assert (tmp_path / "wingbeat-admin-2/key").read_text() == "new"
