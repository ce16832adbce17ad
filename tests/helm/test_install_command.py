"""`wingbeat install` and start-up errors, with real Helm and kubectl but without a node. tests/guides has the rest."""

import base64
import json
import os
from functools import partial

import pytest
from deploy_folder import DEPLOY
from tests.support.cli import Cli

from .tools import helm, program

pytestmark = pytest.mark.kubernetes
CHART = DEPLOY / "helm" / "wingbeat"
KEYS = "# keys\nexport FLYTE_AWS_ACCESS_KEY_ID = key\n\nFLYTE_AWS_SECRET_ACCESS_KEY='a=b #c'\n"


@pytest.fixture
def cli(api_server, tmp_path):
    path = f"{api_server.programs}:{program('helm').parent}:{os.environ['PATH']}"
    return partial(Cli(tmp_path), PATH=path, KUBECONFIG=str(api_server.kubeconfig))


def install(cli, namespace, *more):
    given = ("--image", "wingbeat:1", "--storage", "s3://b/p", "--chart", CHART, "--timeout", "1")
    return cli("install", "--namespace", namespace, *given, *more)


def get(api_server, path):
    return json.loads(api_server.request("GET", path))


def test_a_failed_installation_names_the_servers_error_and_can_be_repeated(cli, api_server, namespace, tmp_path):
    new, file = f"{namespace}-new", tmp_path / "bucket.env"
    file.write_text(KEYS, encoding="utf-16", newline="\r\n")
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
    assert '"runAsUser":1000' in settings and '"expand-references":false' in settings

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
