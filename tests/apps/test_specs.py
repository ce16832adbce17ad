"""What a client sends, as what a back end runs; and what is refused, before anything changes."""

import pytest
from flyteidl2.app.app_definition_pb2 import (
    AutoscalingConfig,
    IngressConfig,
    Replicas,
    RequestRate,
    ScalingMetric,
    SecurityContext,
    Spec,
    TimeoutConfig,
)
from flyteidl2.core.literals_pb2 import KeyValuePair
from flyteidl2.core.security_pb2 import Secret
from flyteidl2.core.tasks_pb2 import Container, ContainerPort, K8sPod, Resources
from google.protobuf.duration_pb2 import Duration
from google.protobuf.json_format import ParseDict
from google.protobuf.struct_pb2 import Struct

from wingbeat.apps import AppId, ScaleMetric, Timeouts
from wingbeat.apps.specs import parse, revision
from wingbeat.control.rpc.errors import InvalidRequest, Unsupported
from wingbeat.execution import Contract

APP = AppId("local", "shop", "development", "web")
CPU, GPU, MEMORY = Resources.CPU, Resources.GPU, Resources.MEMORY


def container(**fields):
    return Container(**{"image": "any", "command": ["serve"], **fields})


def pod(**fields):
    body = {"containers": [{"name": "app", "command": ["serve"], **fields}]}
    return K8sPod(pod_spec=ParseDict(body, Struct()))


@pytest.fixture
def convert(make):
    def convert(spec=None, **fields):
        return revision(APP, spec or Spec(**{"container": container(), **fields}), make.settings())

    return convert


def test_the_placeholder_for_raw_data_becomes_a_folder_of_the_app(convert):
    made = convert(container=container(command=["fserve", "--raw-data-path", "{{.rawOutputDataPrefix}}"], args=["x"]))
    assert made.argv == ("fserve", "--raw-data-path", "/data/raw/apps/local/shop/development/web", "x")


def test_the_environment_is_the_one_that_fserve_needs_and_the_apps_own_cannot_change_it(convert):
    own = [KeyValuePair(key="COLOUR", value="red"), KeyValuePair(key="_U_EP_OVERRIDE", value="http://elsewhere")]
    env = convert(container=container(env=own)).env
    assert env["COLOUR"] == "red"
    assert env["_U_EP_OVERRIDE"] == "http://127.0.0.1:1"
    assert env["FLYTE_INTERNAL_EXECUTION_PROJECT"] == "shop"
    assert env["FLYTE_INTERNAL_EXECUTION_DOMAIN"] == "development"
    pattern = env["INTERNAL_APP_ENDPOINT_PATTERN"]
    assert pattern.format(app_fqdn="other") == "http://127.0.0.1:30082/_app/shop/development/other"


def test_resources_are_read_gpus_too(convert):
    entries = [(CPU, "500m"), (MEMORY, "1Gi"), (GPU, "2")]
    asked = Resources(requests=[Resources.ResourceEntry(name=name, value=value) for name, value in entries])
    made = convert(container=container(resources=asked))
    assert (made.cpus, made.memory, made.gpus) == (0.5, 2**30, 2)
    limits = {"cpu": "500m", "memory": "1Gi", "nvidia.com/gpu": "2"}
    made = convert(Spec(pod=pod(resources={"limits": limits})))
    assert (made.cpus, made.memory, made.gpus) == (0.5, 2**30, 2)
    for name in (CPU, MEMORY, GPU):
        wrong = Resources(limits=[Resources.ResourceEntry(name=name, value="much")])
        with pytest.raises(InvalidRequest, match="much"):
            convert(container=container(resources=wrong))


def test_scaling_and_timeouts_are_read(convert):
    made = convert(
        autoscaling=AutoscalingConfig(
            replicas=Replicas(min=1, max=5),
            scaledown_period=Duration(seconds=5),
            scaling_metric=ScalingMetric(request_rate=RequestRate(target_value=7)),
        ),
        timeouts=TimeoutConfig(request_timeout=Duration(seconds=3600)),
    )
    assert (made.scale.minimum, made.scale.maximum, made.scale.idle_seconds) == (1, 5, 5.0)
    assert (made.scale.metric, made.scale.target) == (ScaleMetric.RATE, 7.0)
    assert made.timeouts.request == 3600.0


OPTIONS = {
    "PRIVATE": ("1", ["yes", "2"]),
    "STICKY": ("true", ["no"]),
    "CORS_PREFLIGHTS": ("1", ["no"]),
    "MAX_CONCURRENCY": ("4", ["0", "-1", "many", "1001", "²", "1.5"]),
    "FIRST_BYTE_TIMEOUT": ("1.5", ["0", "-1", "1m", "nan", "inf"]),
    "IDLE_TIMEOUT": ("60", ["0", "long"]),
    "WEBSOCKET_TIMEOUT": ("7200", ["0"]),
    "READINESS_PATH": ("/health?full=1", ["health", "/a b", "/\n"]),
    "LIVENESS_PATH": ("/alive", ["http://elsewhere/"]),
}


def test_an_app_says_by_variables_what_the_sdk_has_no_field_for(convert):
    def made(**variables):
        env = [KeyValuePair(key=f"WINGBEAT_{name}", value=value) for name, value in variables.items()]
        return convert(container=container(env=env))

    found = made(**{name: right for name, (right, _) in OPTIONS.items()})
    assert (found.scale.limit, found.timeouts) == (4, Timeouts(request=300, first_byte=1.5, idle=60, websocket=7200))
    assert (found.readiness_path, found.liveness_path) == ("/health?full=1", "/alive")
    assert (found.sticky, made().sticky) == (True, False)
    assert (found.preflights, made().preflights) == (True, False)
    assert (found.public, parse(found.spec).ingress.private, made(PRIVATE="0").public) == (False, True, True)
    for name, (_, wrong) in OPTIONS.items():
        for value in wrong:
            with pytest.raises(InvalidRequest, match=f"WINGBEAT_{name}"):
                made(**{name: value})
    with pytest.raises(InvalidRequest, match="use WINGBEAT_MAX_CONCURRENCY"):
        made(MAX_CONCURENCY="4")
    assert made(COLOUR="red").env["WINGBEAT_COLOUR"] == "red"


def test_without_scaling_an_app_goes_to_zero_and_to_one(convert):
    assert (convert().scale.minimum, convert().scale.maximum) == (0, 1)


def test_a_request_has_five_minutes_unless_the_app_says_otherwise_and_never_more_than_an_hour(convert):
    def seconds(limit):
        return convert(timeouts=TimeoutConfig(request_timeout=Duration(seconds=limit))).timeouts.request

    assert [convert().timeouts.request, seconds(0), seconds(7), seconds(3600)] == [300, 300, 7, 3600]
    for limit in (3601, -1):
        with pytest.raises(InvalidRequest, match="the maximum is 3600 s"):
            seconds(limit)


def test_an_app_has_one_port_for_http_or_grpc(convert):
    def port(*ports):
        made = convert(container=container(ports=[ContainerPort(container_port=n, name=name) for n, name in ports]))
        return made.port, made.h2c

    assert port() == (8080, False)
    assert port((9000, "")) == port((9000, "http1")) == (9000, False)
    assert port((9000, "h2c")) == (9000, True)
    for wrong in ([(0, "")], [(65536, "")], [(9000, "tcp")], [(9000, ""), (9001, "")]):
        with pytest.raises(InvalidRequest):
            port(*wrong)


def test_the_variables_of_the_server_give_way_to_those_of_the_app(make):
    contract = Contract(endpoint="http://127.0.0.1:1", extra={"REGION": "home", "COLOUR": "blue"})
    spec = Spec(container=container(env=[KeyValuePair(key="COLOUR", value="red")]))
    env = revision(APP, spec, make.settings(contract=contract)).env
    assert (env["REGION"], env["COLOUR"]) == ("home", "red")


def test_secrets_are_named_not_held(convert):
    secret = Secret(group="shop", key="api-key", mount_requirement=Secret.ENV_VAR)
    (variable,) = convert(security_context=SecurityContext(secrets=[secret])).secrets
    assert (variable.variable, variable.key, variable.group) == ("SHOP_API_KEY", "api-key", "shop")


def test_authentication_is_asked_for_only_where_the_server_offers_it(make):
    wanted = Spec(container=container())
    anonymous = Spec(container=container(), security_context=SecurityContext(allow_anonymous=True))
    for spec, enforced, expected in (
        (wanted, True, True),
        (wanted, False, False),
        (anonymous, True, False),
        (anonymous, False, False),
    ):
        assert revision(APP, spec, make.settings(requires_auth=enforced)).requires_auth is expected


def test_a_pod_template_comes_to_the_same_as_its_container(convert):
    made = convert(
        Spec(
            pod=pod(
                args=["--fast"],
                env=[{"name": "COLOUR", "value": "red"}],
                ports=[{"containerPort": 9000}],
                resources={"limits": {"nvidia.com/gpu": "1", "memory": "1Gi"}},
                readinessProbe={"httpGet": {"path": "/ready", "port": 9000}},
                livenessProbe={"httpGet": {"path": "/alive", "port": 9000}},
            )
        )
    )
    assert made.argv == ("serve", "--fast")
    assert made.env["COLOUR"] == "red"
    assert (made.port, made.gpus, made.memory, made.readiness_path) == (9000, 1, 2**30, "/ready")
    assert made.liveness_path == "/alive"


def test_the_hash_tells_what_matters_from_what_does_not(convert, make):
    same = [
        Spec(container=container()),
        Spec(container=container(), desired_state=Spec.DESIRED_STATE_STARTED),
        Spec(container=container(), cluster_pool="default"),
    ]
    others = [
        Spec(container=container(command=["other"])),
        Spec(container=container(env=[KeyValuePair(key="A", value="b")])),
        Spec(container=container(), autoscaling=AutoscalingConfig(replicas=Replicas(min=1, max=1))),
        Spec(container=container(), security_context=SecurityContext(allow_anonymous=True)),
        Spec(container=container(), ingress=IngressConfig(private=True)),
    ]
    assert len({convert(spec).deployment_id for spec in same}) == 1
    assert len({convert(spec).deployment_id for spec in [*same, *others]}) == 1 + len(others)
    elsewhere = make.settings(contract=Contract(endpoint="http://127.0.0.1:2"))
    assert revision(APP, same[0], elsewhere).deployment_id == convert(same[0]).deployment_id


def test_the_version_that_the_sdk_makes_up_is_no_change_and_another_bundle_is(convert):
    def command(version, bundle):
        return convert(container=container(command=["fserve", "--version", version, "--tgz", bundle, "--"]))

    assert command("1", "a.tgz").deployment_id == command("2", "a.tgz").deployment_id
    assert command("1", "a.tgz").deployment_id != command("1", "b.tgz").deployment_id


def test_the_hash_of_a_pod_does_not_depend_on_the_order_of_its_maps(convert):
    pairs = [{"name": "A", "value": "1"}, {"name": "B", "value": "2"}]
    assert convert(Spec(pod=pod(env=pairs))).deployment_id == convert(Spec(pod=pod(env=pairs[::-1]))).deployment_id


REFUSED = {
    "no payload": Spec(),
    "no command": Spec(container=Container(image="nginx")),
    "two ports": Spec(container=container(ports=[ContainerPort(container_port=n) for n in (1, 2)])),
    "a port out of range": Spec(container=container(ports=[ContainerPort(container_port=70000)])),
    "a port with a strange name": Spec(container=container(ports=[ContainerPort(container_port=1, name="tcp")])),
    "a bad quantity": Spec(
        container=container(resources=Resources(requests=[Resources.ResourceEntry(name=MEMORY, value="much")]))
    ),
    "a quantity without end": Spec(
        container=container(resources=Resources(requests=[Resources.ResourceEntry(name=MEMORY, value="1e400")]))
    ),
    "a command that no process can have": Spec(container=container(args=["a\0b"])),
    "an empty word for a program": Spec(container=container(command=[""])),
    "a variable that no process can have": Spec(container=container(env=[KeyValuePair(key="A=B", value="1")])),
    "a variable with a NUL": Spec(container=container(env=[KeyValuePair(key="A", value="1\0")])),
    "no replicas at all": Spec(container=container(), autoscaling=AutoscalingConfig(replicas=Replicas(min=0, max=0))),
    "more at least than at most": Spec(
        container=container(), autoscaling=AutoscalingConfig(replicas=Replicas(min=3, max=2))
    ),
    "a target of nothing": Spec(
        container=container(),
        autoscaling=AutoscalingConfig(scaling_metric=ScalingMetric(request_rate=RequestRate(target_value=0))),
    ),
    "a timeout of two hours": Spec(
        container=container(), timeouts=TimeoutConfig(request_timeout=Duration(seconds=7200))
    ),
    "a reserved subdomain": Spec(container=container(), ingress=IngressConfig(subdomain="admin")),
    "a subdomain with a dot": Spec(container=container(), ingress=IngressConfig(subdomain="a.b")),
    "a custom domain that is none": Spec(container=container(), ingress=IngressConfig(cname="localhost")),
    "a custom domain below ours": Spec(container=container(), ingress=IngressConfig(cname="x.localhost")),
    "a pod without the container": Spec(pod=K8sPod(pod_spec=ParseDict({"containers": [{"name": "x"}]}, Struct()))),
    "a pod without a specification": Spec(pod=K8sPod()),
    "a sidecar": Spec(
        pod=K8sPod(pod_spec=ParseDict({"containers": [{"name": "app", "command": ["x"]}, {"name": "log"}]}, Struct()))
    ),
    "a volume": Spec(pod=pod(volumeMounts=[{"name": "v", "mountPath": "/v"}])),
    "a variable from the cluster": Spec(pod=pod(env=[{"name": "A", "valueFrom": {"fieldRef": {}}}])),
    "the variables of a ConfigMap": Spec(pod=pod(envFrom=[{"configMapRef": {"name": "prices"}}])),
    "a working directory": Spec(pod=pod(workingDir="/models")),
    "a start hook": Spec(pod=pod(lifecycle={"postStart": {"exec": {"command": ["migrate"]}}})),
    "an isolating runtime": Spec(
        pod=K8sPod(pod_spec={"containers": [{"name": "app", "command": ["x"]}], "runtimeClassName": "gvisor"})
    ),
}


@pytest.mark.parametrize("case", REFUSED)
def test_what_cannot_be_served_is_refused_in_words(case, convert):
    with pytest.raises((InvalidRequest, Unsupported)) as caught:
        convert(REFUSED[case])
    assert "'web'" in str(caught.value) or "cluster" in str(caught.value)


def test_what_the_sdk_makes_of_an_environment_is_accepted(convert, tmp_path):
    """The real serialization, as `flyte serve` sends it."""
    import flyte.app
    from flyte.app._runtime import translate_app_env_to_idl
    from flyte.models import SerializationContext

    env = flyte.app.AppEnvironment(
        name="web", image="any", command="python -m http.server 8080", resources=flyte.Resources(cpu=1, memory="1Gi")
    )
    context = SerializationContext(
        org="local", project="shop", domain="development", version="1", root_dir=tmp_path, code_bundle=None
    )
    message = translate_app_env_to_idl(env, context)
    made = convert(message.spec)
    assert made.argv == ("python", "-m", "http.server", "8080")
    assert (made.cpus, made.memory, made.requires_auth) == (1.0, 2**30, False)
