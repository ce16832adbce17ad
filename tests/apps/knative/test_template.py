"""What Knative is given to run, as Flyte's own server gives it; and what is refused before Knative sees it."""

import pytest
from flyte.app import Parameter
from flyte.app._parameter import SerializableParameterCollection
from flyte.io import Dir, File
from flyteidl2.app.app_definition_pb2 import (
    AutoscalingConfig,
    Concurrency,
    IngressConfig,
    Replicas,
    RequestRate,
    ScalingMetric,
    SecurityContext,
    Spec,
    TimeoutConfig,
)
from flyteidl2.core.literals_pb2 import KeyValuePair
from flyteidl2.core.security_pb2 import Identity, Secret
from flyteidl2.core.tasks_pb2 import Container, ContainerPort, ExtendedResources, K8sPod, Resources
from google.protobuf.duration_pb2 import Duration
from google.protobuf.json_format import ParseDict
from google.protobuf.struct_pb2 import Struct
from tests.plugins.pod import test_build as tasks

from wingbeat.apps import AppId
from wingbeat.apps.knative.objects import owner, replaced, service, stopped
from wingbeat.apps.knative.template import Templates, TemplateSettings
from wingbeat.apps.specs import revision
from wingbeat.control.rpc.errors import InvalidRequest, Unsupported
from wingbeat.execution import Contract
from wingbeat.execution.fields import Mode, review
from wingbeat.plugins.pod import PodSettings

APP = AppId("local", "shop", "development", "web")
ENTRY = Resources.ResourceEntry


def container(**fields):
    return Container(**{"image": "example/web:1", "args": ["fserve", "--version", "v1", "--", "serve"], **fields})


@pytest.fixture
def convert(make):
    def convert(spec=None, on=None, number=1, **fields):
        settings = make.settings(
            contract=Contract(endpoint="http://wingbeat.flyte:8090", apps_namespace="flyte"),
            cluster=Templates(on or TemplateSettings()),
        )
        spec = spec or Spec(**{"container": container(), **fields})
        return revision(APP, spec, settings, label="web-shop-development", number=number)

    return convert


def annotations(made):
    return made.template["metadata"]["annotations"]


def test_a_container_is_the_only_one_and_keeps_its_image_command_and_port(convert):
    made = convert(container=container(command=["sh"], ports=[ContainerPort(container_port=9000, name="h2c")]))
    (own,) = made.template["spec"]["containers"]
    assert (own["name"], own["image"], own["command"], own["args"][0]) == ("app", "example/web:1", ["sh"], "fserve")
    assert own["ports"] == [{"containerPort": 9000, "name": "h2c"}]
    assert made.template["spec"]["enableServiceLinks"] is False


@pytest.mark.parametrize(
    ("enforced", "requested", "limited", "limit"),
    [(True, "400Mi", "", "400Mi"), (True, "400Mi", "1Gi", "1Gi"), (True, "", "", None), (False, "400Mi", "", None)],
)
def test_a_memory_request_without_a_limit_is_the_limit(convert, enforced, requested, limited, limit):
    requests, limits = ([ENTRY(name=Resources.MEMORY, value=size)] if size else [] for size in (requested, limited))
    asked = container(resources=Resources(requests=requests, limits=limits))
    (own,) = convert(container=asked, on=TemplateSettings(memory_limits=enforced)).template["spec"]["containers"]
    assert own.get("resources", {}).get("limits", {}).get("memory") == limit


def test_an_image_may_know_itself_what_it_runs(convert):
    made = convert(container=Container(image="nginx"))
    assert not {"command", "args"} & made.template["spec"]["containers"][0].keys()


def test_the_contracts_variables_win_over_the_apps_own_and_apps_find_each_other(convert):
    own = [KeyValuePair(key="COLOUR", value="red"), KeyValuePair(key="_U_EP_OVERRIDE", value="http://elsewhere")]
    (made,) = convert(container=container(env=own)).template["spec"]["containers"]
    values = {entry["name"]: entry["value"] for entry in made["env"]}
    assert values["COLOUR"] == "red"
    assert values["_U_EP_OVERRIDE"] == "http://wingbeat.flyte:8090"
    assert values["FLYTE_INTERNAL_EXECUTION_PROJECT"] == "shop"
    assert values["FLYTE_INTERNAL_EXECUTION_DOMAIN"] == "development"
    expected = "http://{app_fqdn}-shop-development.flyte.svc.cluster.local"
    assert values["INTERNAL_APP_ENDPOINT_PATTERN"] == expected


def test_without_scaling_the_cluster_decides(convert):
    assert "metadata" not in convert().template


def test_scaling_becomes_annotations(convert):
    made = convert(
        autoscaling=AutoscalingConfig(
            replicas=Replicas(min=1, max=5),
            scaledown_period=Duration(seconds=300),
            scaling_metric=ScalingMetric(request_rate=RequestRate(target_value=7)),
        )
    )
    assert annotations(made) == {
        "autoscaling.knative.dev/min-scale": "1",
        "autoscaling.knative.dev/max-scale": "5",
        "autoscaling.knative.dev/metric": "rps",
        "autoscaling.knative.dev/target": "7",
        "autoscaling.knative.dev/window": "5m0s",
    }
    by_concurrency = AutoscalingConfig(scaling_metric=ScalingMetric(concurrency=Concurrency(target_value=3)))
    assert annotations(convert(autoscaling=by_concurrency)) == {
        "autoscaling.knative.dev/metric": "concurrency",
        "autoscaling.knative.dev/target": "3",
    }


def test_a_single_replica_is_kept_by_its_open_connections_whatever_the_metric(convert):
    by_rate = ScalingMetric(request_rate=RequestRate(target_value=7))
    made = convert(autoscaling=AutoscalingConfig(replicas=Replicas(min=0, max=1), scaling_metric=by_rate))
    assert annotations(made)["autoscaling.knative.dev/metric"] == "concurrency"


@pytest.mark.parametrize(("seconds", "text"), [(6, "6s"), (60, "1m0s"), (3600, "1h0m0s")])
def test_the_time_until_an_app_is_scaled_down_is_written_as_go_does(convert, seconds, text):
    made = convert(autoscaling=AutoscalingConfig(scaledown_period=Duration(seconds=seconds)))
    assert annotations(made)["autoscaling.knative.dev/window"] == text


@pytest.mark.parametrize(("seconds", "limit", "first_byte"), [(0, 300, None), (30, 30, None), (900, 900, 900)])
def test_a_long_answer_may_begin_as_late_as_it_may_end(convert, seconds, limit, first_byte):
    spec = convert(timeouts=TimeoutConfig(request_timeout=Duration(seconds=seconds))).template["spec"]
    assert (spec["timeoutSeconds"], spec.get("responseStartTimeoutSeconds")) == (limit, first_byte)


def test_the_apps_own_service_account_wins_over_that_of_the_platform(convert):
    own = SecurityContext(run_as=Identity(k8s_service_account="own"))
    platform = TemplateSettings(default_service_account="platform")
    assert convert(security_context=own, on=platform).template["spec"]["serviceAccountName"] == "own"
    assert convert(on=platform).template["spec"]["serviceAccountName"] == "platform"
    assert "serviceAccountName" not in convert().template["spec"]


def test_gpus_are_asked_for_as_the_cluster_calls_them(convert):
    asked = Resources(requests=[ENTRY(name=Resources.CPU, value="500m"), ENTRY(name=Resources.GPU, value="1")])
    (own,) = convert(container=container(resources=asked)).template["spec"]["containers"]
    assert own["resources"] == {
        "requests": {"cpu": "500m", "nvidia.com/gpu": "1"},
        "limits": {"nvidia.com/gpu": "1"},
    }


PLATFORM = PodSettings(
    default_env_from_secrets=["bucket-access"],
    default_env_from_configmaps=["region"],
    default_labels={"cost-center": "ml"},
    default_node_selector={"pool": "users"},
    default_tolerations=[{"key": "users", "operator": "Exists"}],
    default_security_context={"allowPrivilegeEscalation": False},
    resource_tolerations={"amd.com/gpu": [{"key": "amd", "operator": "Exists"}]},
)


@pytest.mark.parametrize(
    ("accelerator", "resource"),
    [
        ({"device": "A100"}, "nvidia.com/gpu"),
        ({"device": "A100", "partitionSize": "1g.5gb"}, "nvidia.com/gpu"),
        ({"device": "MI300X", "deviceClass": "AMD_GPU"}, "amd.com/gpu"),
    ],
)
def test_an_app_gets_the_credentials_placement_gpu_and_shared_memory_of_a_task(convert, accelerator, resource):
    memory = {"mountName": "shm", "mountPath": "/dev/shm", "sizeLimit": "8Gi"}
    extended = ParseDict({"gpuAccelerator": accelerator, "sharedMemory": memory}, ExtendedResources())
    asked = Resources(requests=[ENTRY(name=Resources.GPU, value="1")])
    spec = Spec(container=container(resources=asked), extended_resources=extended)
    task = tasks.template()
    task.container.resources.CopyFrom(asked)
    task.extended_resources.CopyFrom(extended)
    app, pod = convert(spec, on=TemplateSettings(pods=PLATFORM)).template, tasks.build(task, PLATFORM)
    for name in ("nodeSelector", "tolerations", "affinity", "volumes"):
        assert app["spec"][name] == pod["spec"][name]
    (ours,), (theirs,) = app["spec"]["containers"], pod["spec"]["containers"]
    for name in ("envFrom", "securityContext", "volumeMounts"):
        assert ours[name] == theirs[name]
    assert ours["resources"]["limits"] == {resource: "1"}
    assert app["metadata"]["labels"]["cost-center"] == "ml"
    assert not review(spec, Mode.KNATIVE), "nothing is reported as ignored"


def test_the_pods_security_context_moves_to_the_containers_as_far_as_it_can(convert):
    context = {"runAsUser": 1000, "runAsNonRoot": True, "fsGroup": 2000, "fsGroupChangePolicy": "Always"}
    body = {"containers": [{"name": "app"}, {"name": "proxy", "securityContext": {"runAsUser": 101}}]}
    on = TemplateSettings(pods=PodSettings(default_pod_security_context=context))
    spec = convert(Spec(pod=K8sPod(pod_spec=ParseDict(body, Struct()))), on=on).template["spec"]
    assert [each["securityContext"] for each in spec["containers"]] == [
        {"runAsUser": 1000, "runAsNonRoot": True},
        {"runAsUser": 101, "runAsNonRoot": True},
    ]
    assert spec["securityContext"] == {"fsGroup": 2000}


def test_secrets_are_marked_for_flytes_webhook(convert):
    context = SecurityContext(secrets=[Secret(key="password")])
    metadata = convert(security_context=context, on=TemplateSettings(secrets_webhook=True)).template["metadata"]
    assert metadata["labels"] == {
        "organization": "flyte",
        "project": "shop",
        "domain": "development",
        "inject-flyte-secrets": "true",
    }
    assert list(metadata["annotations"]) == ["flyte.secrets/s0"]


def test_a_pod_template_stays_as_it_is_but_for_the_container_that_serves(convert):
    body = {
        "containers": [
            {"name": "proxy", "image": "proxy:1"},
            {
                "name": "app",
                "image": "web:1",
                "ports": [{"containerPort": 8000}],
                "env": [
                    {"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
                    {"name": "COLOUR", "value": "red"},
                ],
                "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            },
        ],
        "volumes": [{"name": "data", "emptyDir": {}}],
    }
    spec = convert(Spec(pod=K8sPod(pod_spec=ParseDict(body, Struct())))).template["spec"]
    proxy, own = spec["containers"]
    assert proxy == body["containers"][0]
    assert spec["volumes"] == body["volumes"]
    assert own["ports"] == [{"containerPort": 8000}]
    assert own["env"][0]["name"] == "POD_IP"
    assert {"name": "COLOUR", "value": "red"} in own["env"]
    assert "FLYTE_INTERNAL_EXECUTION_PROJECT" in {entry["name"] for entry in own["env"]}


def test_a_change_of_a_side_car_is_a_new_deployment_and_another_version_of_the_sdks_is_none(convert):
    def with_side_car(image):
        body = {"containers": [{"name": "app", "command": ["x"]}, {"name": "side", "image": image}]}
        return convert(Spec(pod=K8sPod(pod_spec=ParseDict(body, Struct())))).deployment_id

    def with_version(version):
        return convert(container=container(args=["fserve", "--version", version, "--tgz", "s3://x"])).deployment_id

    assert with_side_car("a") != with_side_car("b")
    assert with_version("a") == with_version("b")


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        (
            {"autoscaling": AutoscalingConfig(scaledown_period=Duration(seconds=5))},
            "scale-down delay of 5 s.* 6 s to 1 h",
        ),
        ({"autoscaling": AutoscalingConfig(scaledown_period=Duration(seconds=7200))}, "scale-down delay of 7200 s"),
        ({"autoscaling": AutoscalingConfig(replicas=Replicas(min=0, max=0))}, "at least one must be allowed"),
        ({"extended_resources": {"shared_memory": {"mount_name": "shm"}}}, "the app 'web' .* a mount path"),
        ({"container": container(ports=[ContainerPort(container_port=8013)])}, "port 8013, which Knative reserves"),
        ({"container": container(env=[KeyValuePair(key="PORT", value="1")])}, "the environment variable PORT"),
        ({"container": container(resources=Resources(requests=[ENTRY(name=1, value="a lot")]))}, "'a lot' is not"),
        (
            {"security_context": SecurityContext(secrets=[Secret(key="password")])},
            "the secrets webhook is not enabled in this cluster",
        ),
    ],
)
def test_what_knative_would_refuse_or_misread_is_refused_with_words(convert, fields, words):
    with pytest.raises(InvalidRequest, match=words):
        convert(**fields)


def test_limits_that_an_app_names_by_variables_are_knatives_own(convert):
    values = {"MAX_CONCURRENCY": "1", "FIRST_BYTE_TIMEOUT": "20", "IDLE_TIMEOUT": "9.5", "READINESS_PATH": "/ready"}
    own = [KeyValuePair(key=f"WINGBEAT_{key}", value=value) for key, value in values.items()]
    spec = convert(container=container(env=own)).template["spec"]
    assert spec["containerConcurrency"] == 1
    assert (spec["responseStartTimeoutSeconds"], spec["idleTimeoutSeconds"]) == (20, 10)
    assert spec["containers"][0]["readinessProbe"] == {"httpGet": {"path": "/ready"}}


def test_what_knative_has_nothing_for_is_refused(convert):
    with pytest.raises(Unsupported, match="WINGBEAT_WEBSOCKET_TIMEOUT"):
        convert(container=container(env=[KeyValuePair(key="WINGBEAT_WEBSOCKET_TIMEOUT", value="9")]))


# -- the Service ------------------------------------------------------------------------------------------------------


def test_the_service_carries_flytes_labels_and_annotations(convert):
    metadata = service(convert(), "flyte", [])["metadata"]
    assert (metadata["name"], metadata["namespace"]) == ("web-shop-development", "flyte")
    assert metadata["labels"] == {
        "flyte.org/app-managed": "true",
        "flyte.org/project": "shop",
        "flyte.org/domain": "development",
        "flyte.org/app-name": "web",
    }
    assert metadata["annotations"]["flyte.org/app-id"] == "shop/development/web"
    assert len(metadata["annotations"]["flyte.org/spec-sha"]) == 16
    assert owner(metadata["annotations"]) == APP


@pytest.mark.parametrize(("protocol", "expected"), [("", "Enabled"), ("http1", "Enabled"), ("h2c", None)])
def test_full_duplex_is_enabled_for_http1(convert, protocol, expected):
    made = convert(container=container(ports=[ContainerPort(container_port=8080, name=protocol)]))
    annotations = service(made, "flyte", [])["spec"]["template"]["metadata"].get("annotations", {})
    assert annotations.get("features.knative.dev/http-full-duplex") == expected


def test_a_private_app_has_no_address_outside(convert):
    labels = service(convert(ingress=IngressConfig(private=True)), "flyte", [])["metadata"]["labels"]
    assert labels["networking.knative.dev/visibility"] == "cluster-local"


def test_a_specification_too_large_for_an_annotation_is_left_out(convert):
    made = service(convert(container=container(args=["x" * 300_000])), "flyte", [])
    assert "flyte.org/spec" not in made["metadata"]["annotations"]


def test_what_knative_has_noted_stays_and_what_a_stop_has_left_goes(convert):
    old = service(convert(), "flyte", [])
    old["metadata"] |= {"resourceVersion": "7"}
    old["metadata"]["annotations"]["serving.knative.dev/creator"] = "somebody"
    assert replaced(old, service(convert(), "flyte", [])) is None
    old["metadata"]["labels"] |= stopped()["metadata"]["labels"]
    again = replaced(old, service(convert(), "flyte", []))
    assert again["metadata"]["resourceVersion"] == "7"
    assert again["metadata"]["annotations"]["serving.knative.dev/creator"] == "somebody"
    assert again["metadata"]["labels"] == service(convert(), "flyte", [])["metadata"]["labels"]


def test_a_stop_never_touches_the_upper_limit_which_knative_takes_for_none_at_zero() -> None:
    (scale,) = [stopped()["spec"]["template"]["metadata"]["annotations"]]
    assert scale == {"autoscaling.knative.dev/min-scale": "0", "autoscaling.knative.dev/initial-scale": "0"}


def downloading(*mounts):
    given = [Parameter(name=f"p{n}", value=kind(path="s3://b/x"), mount=at) for n, (kind, at) in enumerate(mounts)]
    return ["fserve", "--parameters", SerializableParameterCollection.from_parameters(given).to_transport, "--"]


@pytest.mark.parametrize(
    ("mounts", "folders"),
    [
        ([(File, "/models/")], ["/models"]),
        ([(Dir, "/mnt/a"), (Dir, "/models/b/"), (File, "//models/"), (File, "/models/c.bin")], ["/mnt/a", "/models"]),
        ([(File, "/service/config.json"), (File, "/model.bin"), (Dir, "model")], []),
        ([(Dir, at) for at in ("/", "/dev", "/app", "/usr/local/", "/home/flyte/", "/tmp/m", "/x/../root")], []),
    ],
)
def test_a_mounted_folder_gets_a_volume_unless_that_could_hide_files_of_the_image(convert, mounts, folders):
    spec = convert(container=container(args=downloading(*mounts))).template["spec"]
    mounted = spec["containers"][0].get("volumeMounts", [])
    assert [each["mountPath"] for each in mounted] == folders
    assert spec.get("volumes", []) == [{"name": each["name"], "emptyDir": {}} for each in mounted]
    assert len({each["name"] for each in mounted}) == len(folders)


def test_the_volumes_and_working_folder_of_a_pod_template_are_not_covered(convert):
    own = {
        "name": "app",
        "args": downloading((Dir, "/data"), (Dir, "/data/model"), (File, "/service/"), (Dir, "/models")),
        "workingDir": "/service/web",
        "volumeMounts": [{"name": "data", "mountPath": "/data/"}],
    }
    body = {"containers": [{"name": "side", "image": "x"}, own], "volumes": [{"name": "data", "emptyDir": {}}]}
    side, app = convert(Spec(pod=K8sPod(pod_spec=ParseDict(body, Struct())))).template["spec"]["containers"]
    assert [each["mountPath"] for each in app["volumeMounts"]] == ["/data/", "/models"]
    assert "volumeMounts" not in side


@pytest.mark.parametrize(("expands", "expected"), [(True, "pa$$$word $(HOME)"), (False, "pa$$$word $$(HOME)")])
def test_variables_are_escaped_for_the_kubelet(convert, expands, expected):
    on = TemplateSettings(pods=PodSettings(expand_references=expands))
    made = convert(on=on, container=container(env=[KeyValuePair(key="DSN", value="pa$$word $(HOME)")]))
    assert {"name": "DSN", "value": expected} in made.template["spec"]["containers"][0]["env"]
