"""The commands for a cluster say what is wrong before they do anything."""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
import yaml
from deploy_folder import COMMON, DEPLOY, FOLDERS, generated

from .conftest import Cli, Result

Golden = Callable[[str, Result, dict[str, object]], None]
NEEDED = ("--storage", "/nowhere", "--endpoint", "http://flyte:80")
DEPLOYED = ("--image", "wingbeat:1", "--storage", "s3://bucket", "--endpoint", "http://flyte:80")


def test_a_cluster_that_no_configuration_names(cli: Cli, golden: Golden) -> None:
    golden("no-kubeconfig", cli("controller", *NEEDED, KUBECONFIG=""), {"home": cli.home})


def test_a_context_that_the_configuration_does_not_have(cli: Cli, golden: Golden) -> None:
    config = cli.home / "config"
    config.write_text(yaml.safe_dump({"contexts": [{"name": "one"}, {"name": "two"}]}))
    result = cli("controller", *NEEDED, "--kubeconfig", config, "--context", "three")
    golden("unknown-context", result, {"home": cli.home})


def test_a_setting_for_pods_that_does_not_exist(cli: Cli, golden: Golden) -> None:
    pods = cli.home / "pods.yaml"
    pods.write_text("default-cpu: 1\n")
    golden("unknown-pod-setting", cli("controller", *NEEDED, "--pods", pods), {"home": cli.home})


def test_the_manifests_for_apps_touch_no_other_namespace(cli: Cli) -> None:
    result = cli("manifests", "--serve", "--apps-url", "http://apps.example.com", *DEPLOYED)
    made = [each["metadata"] for each in yaml.safe_load_all(result.out)]
    assert {each.get("namespace", "flyte") for each in made} == {"flyte"}
    assert "wingbeat-apps" in {each["name"] for each in made}


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (("--apps-gateway-port", "8093"), "needs --apps-url"),
        (("--apps-url", "https://apps.example.com", "--apps-tls-secret", "tls"), "needs --apps-gateway-port"),
        (("--apps-url", "https://apps.example.com", "--apps-gateway-port", "8093"), "needs --apps-guard-image"),
        (("--apps-upstream", "kourier"), "is not HOST:PORT"),
    ],
)
def test_serve_refuses_an_incomplete_app_gateway(cli: Cli, options: tuple[str, ...], words: str) -> None:
    cluster = {"name": "one", "cluster": {"server": "https://127.0.0.1:1"}}
    context = {"name": "one", "context": {"cluster": "one", "user": "one"}}
    config = {"clusters": [cluster], "contexts": [context], "users": [{"name": "one", "user": {"token": "t"}}]}
    (cli.home / "config").write_text(yaml.safe_dump(config))
    result = cli("serve", *NEEDED, "--kubeconfig", cli.home / "config", "--context", "one", *options)
    assert result.code == 2 and words in result.err


@pytest.mark.parametrize(
    "more", [(), ("--serve", "--apps-url", "http://apps.example.com")], ids=["controller", "server"]
)
def test_settings_for_pods_go_along_and_their_secrets_are_the_deployments_too(cli: Cli, more: tuple[str, ...]) -> None:
    text = "# ours\ndefault-env-from-secrets: [bucket-access]\n"
    (cli.home / "pods.yaml").write_text(text)
    folder = cli.home / "made"
    options = (*DEPLOYED, "--pods", cli.home / "pods.yaml", "--folder", folder)
    if more:
        assert "projects.enabled" in cli("manifests", *more, *options).err
        (cli.home / "values.yaml").write_text("projects: {enabled: false}")
        options += ("--values", cli.home / "values.yaml")
    assert cli("manifests", *more, *options).code == 0
    objects = {each["kind"]: each for each in yaml.safe_load_all((folder / "deployment.yaml").read_text())}
    pod = objects["Deployment"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    (path,) = (each["value"] for each in container["env"] if each["name"] == "WINGBEAT_PODS")
    (mount,) = (each for each in container["volumeMounts"] if path.startswith(each["mountPath"] + "/"))
    (volume,) = (each for each in pod["volumes"] if each["name"] == mount["name"])
    assert volume["configMap"]["name"] == objects["ConfigMap"]["metadata"]["name"]
    assert objects["ConfigMap"]["data"] == {Path(path).name: text}
    assert [each["secretRef"]["name"] for each in container["envFrom"]] == ["bucket-access"]


def test_variables_that_kubernetes_makes_of_services_are_not_taken_for_options(cli: Cli) -> None:
    for more in ((), ("--serve",)):
        objects = yaml.safe_load_all(cli("manifests", *more, *DEPLOYED).out)
        (pod,) = (each["spec"]["template"]["spec"] for each in objects if each["kind"] == "Deployment")
        assert pod["enableServiceLinks"] is False


def test_the_engine_that_is_deployed_knows_the_connector_servers(cli: Cli) -> None:
    address = "http://connectors.flyte:8000"
    for more in ((), ("--serve",)):
        objects = yaml.safe_load_all(cli("manifests", *more, "--connectors", address, *DEPLOYED).out)
        (pod,) = (each["spec"]["template"]["spec"] for each in objects if each["kind"] == "Deployment")
        assert {"name": "WINGBEAT_CONNECTORS", "value": address} in pod["containers"][0]["env"]


def test_an_address_of_a_connector_server_that_is_none(cli: Cli) -> None:
    for command in (("controller",), ("serve", "--data-dir", "/nowhere"), ("manifests", "--image", "wingbeat:1")):
        result = cli(*command, *NEEDED, "--connectors", "http://one:8000,two:8000")
        assert result.code == 2
        assert "'two:8000' is not a URL such as" in result.err


def test_an_address_for_apps_that_is_none(cli: Cli) -> None:
    for arguments, words in (
        (("--serve", "--apps-url", "apps"), "is not a URL such as"),
        (("--apps-url", "x"), "--serve"),
    ):
        result = cli("manifests", *arguments, *DEPLOYED)
        assert result.code == 2
        assert words in result.err


def test_the_manifests_are_objects_that_kubectl_reads(cli: Cli) -> None:
    result = cli("manifests", *DEPLOYED)
    assert [each["kind"] for each in yaml.safe_load_all(result.out)] == [
        "ServiceAccount",
        *("Role", "RoleBinding") * 2,  # One pair outlasts an uninstall, to release the pods.
        "Service",
        "MutatingWebhookConfiguration",
        "ClusterRole",
        "ClusterRoleBinding",
        "Deployment",
        "PodDisruptionBudget",
        "NetworkPolicy",
    ]


@pytest.mark.parametrize("name", FOLDERS)
def test_the_folder_deploy_is_what_the_command_writes(cli: Cli, tmp_path: Path, name: str) -> None:
    assert cli("manifests", *COMMON, *FOLDERS[name], "--folder", str(tmp_path / name)).code == 0
    made, kept = ({path.name: path.read_text() for path in (at / name).iterdir()} for at in (tmp_path, DEPLOY))
    assert made == kept, "write it anew: python scripts/deploy_folder.py"


@pytest.mark.parametrize(
    ("links", "words"),
    [
        ("Loki=loki.example/{{ .podName }}", "is not a link such as"),
        ("https://loki.example/{{ .podName }}", "is not a link such as"),
        ("Loki=https://loki.example/{{ .pod }}", "unknown link variable '.pod'; available: .runName"),
    ],
)
def test_a_link_that_would_lead_nowhere(cli: Cli, links: str, words: str) -> None:
    for command in (("up",), ("controller", *NEEDED), ("serve", "--data-dir", "/nowhere", *NEEDED)):
        result = cli(*command, "--log-links", links)
        assert result.code == 2
        assert words in " ".join(result.err.replace("│", " ").split())


def test_the_chart_is_the_same_after_values_were_validated(starts_processes):
    program = "import helm_chart as h; h.free_settings(); print(end=h.files()['templates/deployment.yaml'])"
    printed = subprocess.check_output([sys.executable, "-c", program], cwd=DEPLOY.parent / "scripts", text=True)
    assert printed == (DEPLOY / "helm/wingbeat/templates/deployment.yaml").read_text()


def test_the_chart_is_current():
    assert {name: (DEPLOY / name).read_text() for name in generated()} == generated(), "run: make docs"


@pytest.mark.parametrize("more", [(), ("--serve",), ("--serve", "--crd")])
def test_manifests_hold_no_namespace_and_the_crd_only_on_request(cli, more):
    out = cli("manifests", *more, *DEPLOYED).out
    kinds = {each["kind"] for each in yaml.safe_load_all(out)}
    assert "Namespace" not in kinds
    assert ("CustomResourceDefinition" in kinds) == ("--crd" in more)
    assert ("WINGBEAT_DATABASE_ACTIONS" in out) == (more == ("--serve",))


def test_several_servers_need_postgresql_and_then_have_no_disk(cli):
    command = ("manifests", "--serve", "--replicas=3", *DEPLOYED)
    refused = cli(*command)
    assert refused.code == 2 and "--database-secret" in refused.err
    objects = {each["kind"]: each for each in yaml.safe_load_all(cli(*command, "--database-secret=db").out)}
    spec = objects["Deployment"]["spec"]
    assert (spec["replicas"], spec["strategy"]["type"]) == (3, "RollingUpdate")
    assert "PersistentVolumeClaim" not in objects and "PodDisruptionBudget" in objects


def test_passwords_in_a_flyte_file_stay_out_of_the_manifests(cli):
    (cli.home / "flyte.yaml").write_text("plugins: {k8s: {default-cpus: 7}}\nruns: {password: hunter2}")
    result = cli("manifests", *DEPLOYED, "--pods", cli.home / "flyte.yaml")
    assert '"default-cpus":"7"' in result.out and "runs.*" in result.err
    assert "hunter2" not in result.out + result.err


@pytest.mark.parametrize(
    ("values", "words"),
    [
        ("pods: {default-cpu: 500m}", "did you mean `default-cpus`"),
        ("pods: 'default-cpu: 500m'", "did you mean `default-cpus`"),
        ("settings: {keep_runs: 6M}", "keep_runs (from `settings`): '6M' could mean"),
        ("settings: {keep_run: 6d}", "did you mean keep_runs"),
        ("storage: my-bucket", "`storage` must be a URI"),
        ("databaseSecret: POSTGRES", "databaseSecret is 'POSTGRES'; it must be the name of a Kubernetes object"),
        ("databaseSecret: postgresql://u:hunter2@db/w", "databaseSecret is invalid; it must be the name of"),
        ("ingress: {host: 'a b'}", "ingress.host is 'a b'; it must be the name of"),
        ("podAnnotations: {a: b, team: }", "podAnnotations['team'] is empty; it must be text"),
        ("service: {annotations: {1: b}}", "a key of service.annotations is 1; it must be text"),
        ("connectors: ['http://a', b]", "connectors[1] is 'b'; it must be an http:// or https:// URL"),
        ("replicas: -1", "replicas is -1; it must be a whole number from 0"),
        ("webhookPort: 80", "from 1024 to 65535"),
        ("appsGateway: 'no'", "appsGateway is 'no'; it must be true or false"),
        ("mode: server", "must be one of serve, controller"),
        ("ingress: true", "ingress is True; it must be a mapping"),
        ("ingress: {enable: true}", "ingress.enable is not a known value; did you mean ingress.enabled?"),
    ],
)
def test_values_that_the_server_would_reject_are_rejected_before_it_is_deployed(cli, values, words):
    (cli.home / "values.yaml").write_text(
        yaml.safe_dump({"image": "w:1", "storage": "s3://b"} | yaml.safe_load(values))
    )
    result = cli("manifests", "--values", cli.home / "values.yaml")
    assert (result.code, result.out) == (2, "")
    assert words in " ".join(result.err.split())


@pytest.mark.parametrize("content", ["default-cpu: 500m", None])
def test_config_explains_a_bad_pod_file(cli, content):
    if content:
        (cli.home / "pods.yaml").write_text(content)
    result = cli("config", "--for", "controller", *NEEDED, "--pods", cli.home / "pods.yaml")
    assert result.code == 2 and "pods.yaml" in result.err and "Traceback" not in result.err


def test_manifests_are_printed_without_the_kubernetes_extra(starts_processes):
    program = "import sys, runpy; sys.modules['aiohttp'] = None; runpy.run_module('wingbeat.cli', run_name='__main__')"
    options = ("--serve", "--storage", "s3://bucket", "--image", "registry.example.com/wingbeat:1")
    done = subprocess.run([sys.executable, "-c", program, "manifests", *options], capture_output=True, text=True)
    assert "kind: Deployment" in done.stdout, done.stderr
