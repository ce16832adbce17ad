"""The chart under real Helm, without a node."""

import json
import re

import pytest
import yaml
from deploy_folder import DEPLOY
from tests.support.cli import Cli

from wingbeat.server.kubernetes.chart.monitoring import ALERTS

from .tools import helm, promtool, run

pytestmark = pytest.mark.kubernetes

BASE = {"image": "wingbeat:1", "storage": "s3://b/p"}
AWKWARD = 'a: "b"\n---\n{{ .x }} <&> é %s'
PEERS = [{"namespaceSelector": {"matchLabels": {"a": "b"}}}]
SIDECAR = {
    "name": "agent",
    "image": "agent:1",
    "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
}
ONE_NAMESPACE = {"projects": {"enabled": False}}
CASES = {
    "builds": {
        "projects": {"enabled": True},
        "registry": "r.example/w",
        "registrySecret": "login",
        "builds": {
            "image": "b:1",
            "existingNamespace": "default",
            "podLabels": {"azure.workload.identity/use": "true"},
            "securityContext": {"capabilities": {"drop": ["MKNOD"]}, "seccompProfile": {"type": "RuntimeDefault"}},
        },
        "pods": {"Default-CPUs": "1", "gpu-resource-name": "a/b", "send-object-events": True},
    },
    "projects": {
        "appsUrl": "https://apps.example.com",
        "settings": {"kueue": {"batch": "research"}},
        "projects": {
            "enabled": True,
            "quota": {"requests.cpu": 1.5, "pods": 10},
            "accountAnnotations": {"role": AWKWARD},
            "overrides": {"ml": {"namespace": "ml"}},
        },
    },
    "flyte's file": {"pods": {"plugins": {"k8s": {"default-cpus": 1}}, "other": {}}, "appsDrainSeconds": 0},
    "own namespaces": {"projects": {"enabled": True, "create": False}},
    "default": {},
    "protected": {"createPriorityClass": True, "upgradeStrategy": "replace", "databaseSecret": "db"},
    "open": {"auth": False, "crd": True, "databaseActions": False, "networkPolicy": {"enabled": False}, "replicas": 0},
    "controller": {"mode": "controller", "flyte": {"configMap": "c", "secret": "s"}, "pods": "default-cpus: 1\n"},
    "load balancer": {
        "service": {"type": "LoadBalancer"},
        "tlsSecret": "t",
        "publicUrl": "https://a.test:8090",
        "persistence": {"storageClass": "fast"},
    },
    "openshift": {
        **ONE_NAMESPACE,
        "podSecurityContext": {},
        "restrictedTasks": True,
        "taskServiceAccount": {"name": "123"},
    },
    "adapted": {
        **ONE_NAMESPACE,
        "podSecurityContext": {"runAsUser": 1000900000, "fsGroup": 1000900000},
        "restrictedTasks": True,
        "taskUser": 1000900001,
        "webhookPort": 10250,
        "taskServiceAccount": {"name": "existing", "create": False},
        "env": [{"name": "WINGBEAT_HOST", "value": "::"}, {"name": "A", "value": '"name":"WINGBEAT_STORAGE"'}],
        "initContainers": [{**SIDECAR, "name": "sql-proxy", "restartPolicy": "Always"}],
        "extraContainers": [SIDECAR],
    },
    "everything": {
        **ONE_NAMESPACE,
        "databaseSecret": "db",
        "replicas": 3,
        "storageSecret": "123",
        "restrictedTasks": True,
        "appsUrl": "https://apps.test",
        "appsTlsSecret": "apps-tls",
        "ingress": {
            "enabled": True,
            "host": "a.test",
            "annotations": {"nginx.ingress.kubernetes.io/proxy-body-size": "1g"},
        },
        "networkPolicy": {"clients": PEERS, "monitoring": PEERS},
        "serviceAccount": {"annotations": {"role": "a"}},
        "taskServiceAccount": {"annotations": {"role": "b"}},
        "monitoring": {"enabled": True, "labels": {"release": "p"}},
        "settings": {"gc_ttl": 10000000},
        "pods": {"default-env-vars": {"A": AWKWARD}},
        "podAnnotations": {"a": AWKWARD},
        "podLabels": {"app": "other", "b": "c"},
        "env": [{"name": "A", "value": "1"}],
        "resources": {"limits": {"memory": "2Gi"}},
        "connectors": ["http://a:1", "http://b:1"],
        "tolerations": [{"operator": "Exists"}],
    },
}


def manifests(folder, values, namespace="ml"):
    (folder / "values.yaml").write_text(yaml.safe_dump(values), encoding="utf-8-sig")
    return Cli(folder)("manifests", "--values", folder / "values.yaml", "--namespace", namespace)


def objects(text):
    return {(each["kind"], each["metadata"]["name"]): each for each in yaml.safe_load_all(text) if each}


@pytest.mark.parametrize("case", CASES)
def test_helm_and_the_cli_print_the_same_valid_objects(case, tmp_path, api_server, namespace):
    values = BASE | CASES[case]
    helm("lint", "--strict", values=values)
    rendered = objects(helm("template", "-n", namespace, values=values))
    assert rendered == objects(manifests(tmp_path, values, namespace).out)
    local = [
        each
        for each in rendered.values()
        if "coreos" not in each["apiVersion"] and each["metadata"].get("namespace") == namespace
    ]
    kubectl = (api_server.programs / "kubectl", f"--kubeconfig={api_server.kubeconfig}", f"--cache-dir={tmp_path}")
    run(*kubectl, "label", "namespace", namespace, "pod-security.kubernetes.io/warn=restricted")
    run(*kubectl, "create", "-f-", "--dry-run=server", "--warnings-as-errors", input=yaml.safe_dump_all(local))


@pytest.mark.parametrize(
    ("values", "words"),
    [
        ({"image": ""}, "set `image`"),
        ({"storage": "my-bucket"}, "must be a URI"),
        ({"replicas": 2}, "need PostgreSQL"),
        ({"projects": {"quota": {"requests.memory": "8GB"}}}, "requests.memory"),
        ({"replica": 2}, "replica"),
        ({"webhookPort": 8090}, "webhookPort"),
        ({"appsUrl": "http://apps.test", "appsTlsSecret": "tls"}, "starts with https://"),
        ({"mode": "both"}, "mode"),
        ({"mode": "controller"}, "needs `endpoint`"),
        ({"ingress": {"enabled": True}}, "ingress.host"),
        ({"publicUrl": "http://a.test"}, "https://"),
        ({"settings": {"keep_run": "1d"}}, "keep_run"),
        ({"pods": {"default-cpu": "500m"}}, "default-cpu"),
        ({"settings": {"allow_host": "a"}}, "allow_host"),
        ({"storage": "/shared"}, "projects.enabled"),
        ({"taskServiceAccount": {"annotations": {"role": "a"}}}, "projects.enabled"),
        ({"pods": "default-pod-template-name: gpu"}, "projects.enabled"),
        ({"pods": {"default-env-from-secrets": ["tokens"]}}, "projects.enabled"),
        ({"settings": {"kueue": {"batch": "research"}}}, "projects.enabled"),
        ({"appsUrl": "https://apps.test", "appsGateway": False}, "projects.enabled"),
    ],
)
def test_both_refuse_bad_values(values, words, tmp_path):
    with pytest.raises(AssertionError, match=words):
        helm("template", values=BASE | values)
    result = manifests(tmp_path, BASE | values)
    assert result.code == 2 and words in result.err


@pytest.mark.parametrize(
    ("values", "expected"),
    [({}, True), (ONE_NAMESPACE, False), ({"auth": False}, False), (CASES["controller"], False)],
)
def test_projects_have_namespaces_unless_a_value_says_otherwise(values, expected):
    assert ("WINGBEAT_PROJECTS" in helm("template", values=BASE | values)) is expected


def test_helm_refuses_an_upgrade_that_would_separate_tasks_from_their_objects(api_server, namespace):
    def create(plural, name, **body):
        api_server.request("POST", f"/api/v1/namespaces/{namespace}/{plural}", {"metadata": {"name": name}} | body)

    def upgrade(**values):
        options = ("--is-upgrade", "--dry-run=server", f"--kubeconfig={api_server.kubeconfig}", "-n", namespace)
        given = {"storageSecret": "bucket", "projects": {"ingressFrom": ["operators"]}}
        return helm("template", *options, values=BASE | given | values)

    for name in ("bucket", "wingbeat-keys", "wingbeat-workers", "sh.helm.release.v1.other.v1"):
        create("secrets", name)
    create("secrets", "", metadata={"name": "0123", "labels": {"app.flyte.org/managed": "true"}})
    assert "WINGBEAT_PROJECTS" in upgrade()
    create("serviceaccounts", "spark")
    claim = {"accessModes": ["ReadOnlyMany"], "resources": {"requests": {"storage": "1Gi"}}}
    create("persistentvolumeclaims", "datasets", spec=claim)
    with pytest.raises(AssertionError, match=r"PersistentVolumeClaim datasets, ServiceAccount spark\. Set `projects"):
        upgrade()
    assert "WINGBEAT_PROJECTS" not in upgrade(**ONE_NAMESPACE)
    assert "WINGBEAT_PROJECTS" in upgrade(projects={"enabled": True})


def test_a_cluster_without_admission_policies_is_told_what_to_set():
    with pytest.raises(AssertionError, match=r"needs Kubernetes 1\.30.*projects\.enabled"):
        helm("template", "--kube-version=1.29.4", values=BASE)
    assert helm("template", "--kube-version=1.29.4", values=BASE | ONE_NAMESPACE)


def test_helm_refuses_an_upgrade_that_kourier_would_turn_into_an_outage(api_server, namespace, tmp_path):
    def kubectl(*arguments, **options):
        command = (api_server.programs / "kubectl", f"--kubeconfig={api_server.kubeconfig}", f"--cache-dir={tmp_path}")
        run(*command, *arguments, **options)

    def upgrade(host, allow="false"):
        data = {"extauthz-host": f"{host}.svc.cluster.local:8092", "extauthz-failure-mode-allow": allow}
        theirs = [
            {"kind": "Namespace", "metadata": {"name": "knative-serving"}},
            {"kind": "ConfigMap", "metadata": {"name": "config-kourier", "namespace": "knative-serving"}, "data": data},
        ]
        kubectl("apply", "-f-", input=yaml.safe_dump_all({"apiVersion": "v1", **each} for each in theirs))
        options = ("--is-upgrade", "--dry-run=server", f"--kubeconfig={api_server.kubeconfig}", "-n", namespace)
        return helm("template", *options, values=BASE | ONE_NAMESPACE | {"appsUrl": "https://apps.test"})

    released = {"metadata": {"name": "wingbeat"}, "spec": {"ports": [{"name": "apps-auth", "port": 8092}]}}
    api_server.request("POST", f"/api/v1/namespaces/{namespace}/services", released)
    for allow in ("false", "true"):
        with pytest.raises(AssertionError, match=r"Upgrade to 0\.5\.0 first"):
            upgrade(f"wingbeat.{namespace}", allow)
    assert "wingbeat-apps" in upgrade(f"wingbeat.{namespace}-other")


@pytest.mark.parametrize(
    ("values", "seconds"),
    [({}, 10), ({"databaseSecret": "db"}, 600), ({"databaseSecret": "db", "appsDrainSeconds": 0}, 0)],
)
def test_a_pod_outlives_the_drain_of_its_gateway(values, seconds):
    found = objects(helm("template", values=BASE | {"appsUrl": "https://apps.test"} | values))
    pod = found["Deployment", "wingbeat"]["spec"]["template"]["spec"]
    assert {"name": "WINGBEAT_APPS_DRAIN_TIMEOUT", "value": str(seconds)} in pod["containers"][0]["env"]
    assert pod["terminationGracePeriodSeconds"] == seconds + 30


@pytest.mark.parametrize(
    ("given", "added"), [({}, ["SETFCAP"]), ({"capabilities": {"add": ["SYS_ADMIN"]}}, ["SYS_ADMIN"])]
)
def test_build_pods_have_what_cri_o_omits_and_can_be_adapted(given, added):
    builds = {"image": "b:1", "securityContext": given, "podLabels": {"a": "b"}}
    found = objects(helm("template", values=BASE | {"registry": "r.example/w", "builds": builds}))
    template = found["PodTemplate", "wingbeat-builder"]["template"]
    context = template["spec"]["containers"][0]["securityContext"]
    assert (context["capabilities"], context["runAsUser"]) == ({"add": added}, 0)
    assert context["seccompProfile"] == {"type": "Unconfined"} and template["metadata"]["labels"] == {"a": "b"}


def pod_and_task_settings(values):
    found = objects(helm("template", values=BASE | values))
    settings = {}
    for each in yaml.safe_load_all(found["ConfigMap", "wingbeat"]["data"]["pods.yaml"]):
        settings |= each or {}
    return found, found["Deployment", "wingbeat"]["spec"]["template"]["spec"], settings


@pytest.mark.parametrize(
    ("given", "ids"),
    [(None, {"runAsUser": 65532}), ({}, {}), ({"runAsUser": 0, "runAsNonRoot": False},) * 2],
)
def test_the_user_of_the_server_and_of_tasks_can_be_replaced(given, ids):
    _, pod, settings = pod_and_task_settings({"restrictedTasks": True, "podSecurityContext": given})
    expected = {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}} | ids
    assert settings["default-pod-security-context"] == expected
    group = {"fsGroup": 65532} if given is None else {}
    assert pod["securityContext"] == expected | group | {"fsGroupChangePolicy": "OnRootMismatch"}


def test_values_adapt_the_pod_to_a_platform():
    found, pod, settings = pod_and_task_settings(CASES["adapted"])
    server = pod["containers"][0]
    assert [each["value"] for each in server["env"] if each["name"] == "WINGBEAT_HOST"] == ["::"]
    variables = {each["name"]: each.get("value") for each in server["env"]}
    assert (variables["WINGBEAT_STORAGE"], variables["WINGBEAT_WEBHOOK_PORT"]) == ("s3://b/p", "10250")
    assert {"name": "webhook", "containerPort": 10250} in server["ports"]
    assert {"ports": [{"port": 10250}]} in found["NetworkPolicy", "wingbeat"]["spec"]["ingress"]
    assert [each["name"] for each in pod["initContainers"] + pod["containers"]] == ["sql-proxy", "server", "agent"]
    assert settings["default-pod-security-context"]["runAsUser"] == pod["securityContext"]["runAsUser"] + 1
    assert settings["default-service-account"] == "existing"
    assert ("ServiceAccount", "existing") not in found
    found, _, settings = pod_and_task_settings(CASES["openshift"])
    assert ("ServiceAccount", settings["default-service-account"]) == ("ServiceAccount", "123") in found


def test_projects_and_their_builds_cannot_read_the_metrics():
    def peers(**values):
        found = objects(helm("template", "-n", "ml", values=BASE | {"monitoring": {"enabled": True}} | values))
        rules = found["NetworkPolicy", "wingbeat"]["spec"]["ingress"]
        return [rule.get("from") for rule in rules if {"port": 8081} in rule["ports"]]

    outside = [
        {"key": "wingbeat.dev/server", "operator": "DoesNotExist"},
        {"key": "kubernetes.io/metadata.name", "operator": "NotIn", "values": ["ml-builds"]},
    ]
    assert peers() == [[{"namespaceSelector": {"matchExpressions": outside}}]]
    assert peers(networkPolicy={"monitoring": PEERS}) == [PEERS]
    assert peers(**ONE_NAMESPACE) == [None]


def test_annotations_stop_argo_cd_pruning_and_aks_edits():
    found = objects(helm("template", "-n", "ml", values=BASE | {"crd": True}))
    annotations = {kind: each["metadata"].get("annotations") for (kind, _), each in found.items()}
    for kind in ("PersistentVolumeClaim", "CustomResourceDefinition"):
        assert annotations[kind]["argocd.argoproj.io/sync-options"] == "Prune=false,Delete=false"
    assert annotations["MutatingWebhookConfiguration"] == {"admissions.enforcer/disabled": "true"}


@pytest.mark.parametrize(
    ("samples", "firing"),
    [("_x50 4x10", 1), ("0x50 1x10", 1), ("4x10 _x40 4x10", 1), ("4x60", 0), ("4x29 stale 4x30", 0), ("_x50 0x10", 0)],
    ids=["new replica", "increase", "second outage", "old loss", "failed scrape", "no loss"],
)
def test_ticks_lost_before_the_first_scrape_raise_an_alert(tmp_path, samples, firing):
    (expression,) = (alert[3] % 'job="a"' for alert in ALERTS if alert[0] == "TicksLost")
    query = {"expr": f"count({expression}) or vector(0)", "eval_time": "60m"}
    case = {
        "interval": "1m",
        "input_series": [{"series": 'wingbeat_trigger_ticks_total{job="a",outcome="missed"}', "values": samples}],
        "promql_expr_test": [{**query, "exp_samples": [{"labels": "{}", "value": firing}]}],
    }
    (tmp_path / "test.json").write_text(json.dumps({"tests": [case]}))
    assert "SUCCESS" in run(promtool(), "test", "rules", tmp_path / "test.json")


def test_every_alert_fires_on_its_metric_and_none_when_healthy(tmp_path):
    rules = objects(helm("template", "-n", "ml", values=BASE | CASES["everything"]))["PrometheusRule", "wingbeat"]
    (tmp_path / "rules.json").write_text(json.dumps(rules["spec"]))
    metrics = [re.search(r"(\w+)\{", alert[3])[1] for alert in ALERTS]
    documented = (DEPLOY.parent / "docs/operations/monitoring.md").read_text()  # tests/docs compares it with the source
    assert [name for name in metrics if f"`{name}`" not in documented] == ["up"]

    def case(healthy, firing):
        def samples(name):
            if name in ("up", "wingbeat_leader", "wingbeat_dependency_up"):
                return f"{int(healthy)}x30"
            if name == "wingbeat_certificate_expiry_seconds":
                return f"{(22 if healthy else 20) * 86400}x30"
            return "0x30" if healthy else "1x30" if "foreign" in name else "2000+100x30"

        labels = '{job="ml/wingbeat",code="internal",outcome="failed"}'
        query = {"expr": 'count(ALERTS{alertstate="firing"}) or vector(0)', "eval_time": "25m"}
        return {
            "interval": "1m",
            "input_series": [{"series": name + labels, "values": samples(name)} for name in metrics],
            "promql_expr_test": [{**query, "exp_samples": [{"labels": "{}", "value": firing}]}],
        }

    (tmp_path / "test.json").write_text(
        json.dumps({"rule_files": ["rules.json"], "tests": [case(True, 0), case(False, len(ALERTS))]})
    )
    assert "SUCCESS" in run(promtool(), "test", "rules", tmp_path / "test.json")
