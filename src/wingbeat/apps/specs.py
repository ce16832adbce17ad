"""From what a client sends to a revision: everything that could be wrong with it is said here, before anything changes.

The result depends on nothing but the message and the settings, so the hash over it tells whether a deployment changes
anything: a new description does not, another command or variable does. Another port of this server does not either:
replicas are told of it without a new revision.
"""

from __future__ import annotations

import hashlib
import math
import re
from collections.abc import Sequence
from functools import partial
from itertools import pairwise
from typing import Any

import msgspec
from flyteidl2.app.app_definition_pb2 import Meta, Spec
from google.protobuf.json_format import MessageToDict

from wingbeat.apps.backend import AppId, Revision, Scale, ScaleMetric, SecretVariable, Timeouts
from wingbeat.apps.names import is_label
from wingbeat.apps.options import Options, options
from wingbeat.apps.settings import ANY, AppSettings
from wingbeat.control.rpc.errors import InvalidRequest, Unsupported
from wingbeat.execution import ADDRESS_VARIABLES, app_environment, render
from wingbeat.machine import impossible
from wingbeat.plugins.attempt.pods import read_pod
from wingbeat.plugins.common.quantities import parse_quantity
from wingbeat.plugins.common.secrets import placement
from wingbeat.resources import normalize_org
from wingbeat.sdk.text import advice

MAX_NAME = 30
MAX_REQUEST_SECONDS = 3600.0
DEFAULT_PORT = 8080
PRIMARY_CONTAINER = "app"
RESERVED_LABELS = frozenset(["api", "admin", "console", "localhost", "wingbeat", "www"])
"""Below the base domain no app gets these names."""

_NAME = re.compile(r"[A-Za-z0-9]([-A-Za-z0-9]*[A-Za-z0-9])?")
_HOST = re.compile(r"(?=.{4,253}\Z)([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.)+[a-z]([-a-z0-9]{0,61}[a-z0-9])?")
_CPU, _MEMORY, _GPU = "cpu", "memory", "gpu"


class _Container(msgspec.Struct, kw_only=True):
    """What both kinds of payload come to."""

    image: str = ""
    argv: list[str] = []
    variables: dict[str, str] = {}
    resources: dict[str, str] = {}
    ports: list[tuple[int, str]] = []
    readiness_path: str = ""
    liveness_path: str = ""


def app_id(message: Any) -> AppId:
    """The identity in an Identifier. Raises InvalidRequest for one that is not whole; old names must stay readable, so
    nothing else is looked at."""
    for part in ("project", "domain", "name"):
        if not getattr(message, part):
            raise InvalidRequest(f"the app has no {part}")
    return AppId(normalize_org(message.org), message.project, message.domain, message.name)


def check_name(name: str) -> None:
    """Raises InvalidRequest for a name that no new app may have."""
    if len(name) > MAX_NAME:
        raise InvalidRequest(
            f"the app name {name[:60]!r} has {len(name)} characters; at most {MAX_NAME} are allowed: "
            f"AppEnvironment(name={name[:MAX_NAME].rstrip('-')!r}, ...). Then deploy it again"
        )
    if not _NAME.fullmatch(name):
        raise InvalidRequest(
            f"the app name {name!r} is not valid: use letters, digits and '-', with a letter or digit at both ends. "
            "Then deploy it again"
        )


def revision(
    app: AppId,
    spec: Any,
    settings: AppSettings,
    *,
    label: str = "",
    number: int = 0,
    known: bool = False,
    credential: int = 0,
) -> Revision:
    """What a back end runs for `spec` (a `flyteidl2.app.Spec`). `known`: the app has its custom domain already; where
    the server does not allow that any more, the app goes on without it. Raises InvalidRequest, Unsupported."""
    try:
        return _revision(app, spec, settings, label, number, known, credential)
    except (InvalidRequest, Unsupported) as error:
        raise type(error)(f"{error}. Then deploy it again") from None


def _revision(
    app: AppId, spec: Any, settings: AppSettings, label: str, number: int, known: bool, credential: int
) -> Revision:
    cluster = settings.cluster
    container = _container(app, spec, on_cluster=cluster is not None)
    if not container.argv and cluster is None:
        raise InvalidRequest(
            f"the app {app.name!r} has no command: this server does not run the image, so its entrypoint is unknown. "
            "Give the AppEnvironment a command, args or an @app.server function"
        )
    if why := impossible(container.argv or ["what the image runs"], container.variables):
        raise InvalidRequest(f"the app {app.name!r} cannot be started: {why}")
    if len(container.ports) > 1:
        raise InvalidRequest(f"the app {app.name!r} declares {len(container.ports)} ports; only one is supported")
    port, protocol = container.ports[0] if container.ports else (DEFAULT_PORT, "")
    if not 0 < port < 65536:
        raise InvalidRequest(f"the app {app.name!r} declares port {port}; it must be between 1 and 65535")
    if protocol not in ("", "http1", "h2c"):
        raise InvalidRequest(
            f"the port of the app {app.name!r} is named {protocol!r}; it can be 'http1' or 'h2c' (for gRPC)"
        )
    resources = _resources(app, container.resources)
    more = options(app, container.variables, spec.profile.type)
    if more.private and not spec.ingress.private:
        spec = Spec.FromString(spec.SerializeToString())
        spec.ingress.private = True
    folder = f"{settings.raw_data_prefix.rstrip('/')}/apps/{app.org}/{app.project}/{app.domain}/{app.name}"
    environment = partial(
        app_environment,
        settings.contract_of(app.project),
        org=app.org,
        project=app.project,
        domain=app.domain,
        name=app.name,
        variables=container.variables,
    )
    made = Revision(
        app=app,
        label=label,
        number=number,
        deployment_id="",
        spec=spec.SerializeToString(deterministic=True),
        image=container.image,
        argv=tuple(render(container.argv, {"rawoutputdataprefix": folder})),
        env=environment(),
        secrets=_secrets(app, spec.security_context),
        port=port,
        h2c=protocol == "h2c",
        readiness_path=more.readiness_path or container.readiness_path or _health_path(spec, container),
        liveness_path=more.liveness_path or container.liveness_path,
        cpus=resources.get(_CPU, 0.0),
        memory=int(resources.get(_MEMORY, 0)),
        gpus=math.ceil(resources.get(_GPU, 0)),
        public=not spec.ingress.private,
        requires_auth=not spec.security_context.allow_anonymous,
        hosts=_hosts(app, spec.ingress, settings, known),
        sticky=more.sticky,
        scale=_scale(app, spec.autoscaling, more.max_concurrency),
        timeouts=_timeouts(app, spec.timeouts, more),
        start_timeout=more.start_timeout,
        read_only_parameters=more.read_only_parameters,
        act_as_caller=more.act_as_caller,
        preflights=more.cors_preflights,
    )
    if settings.place is not None:
        made = settings.place(made, spec)
    # A domain that the server has taken from it makes no other revision of it.
    wished = tuple(dict.fromkeys(filter(None, (*made.hosts, custom_domain(spec.ingress)))))
    functional = msgspec.structs.replace(made, argv=_without_version(made.argv), hosts=wished)
    template = {}
    if cluster is not None:
        functional = msgspec.structs.replace(functional, template=cluster.template(functional, spec))
        if credential:  # It is no part of the hash.
            issued = str(credential)
            made = msgspec.structs.replace(made, credential=issued, env=environment(credential=issued))
        template = cluster.template(made, spec)
    return msgspec.structs.replace(
        made,
        deployment_id=_digest(functional),
        requires_auth=made.requires_auth and settings.requires_auth,
        template=template,
    )


def _health_path(spec: Any, container: _Container) -> str:
    """llama.cpp listens before it has loaded its model, and responds 503 until then."""
    if spec.profile.type != "llama.cpp":
        return ""
    prefix = container.variables.get("LLAMA_ARG_API_PREFIX", "")
    return f"{dict(pairwise(container.argv)).get('--api-prefix', prefix)}/health"


def _digest(made: Revision) -> str:
    """16 hex digits over all that matters to what runs and how it is reached."""
    fields = _given(made)
    for name in ("app", "label", "number", "deployment_id", "spec", "keys", "preflights"):
        fields.pop(name, None)
    if not made.template:
        del fields["template"]
    fields["env"] = {name: value for name, value in made.env.items() if name not in ADDRESS_VARIABLES}
    return hashlib.sha256(msgspec.json.encode(fields, order="sorted")).hexdigest()[:16]


def _without_version(argv: tuple[str, ...]) -> tuple[str, ...]:
    """The SDK makes up another version at each deployment of some apps, and only names things with it. What code runs
    tells the address of the bundle, which is made of its content."""
    result = list(argv)
    if "--version" in result and result[0].rpartition("/")[2] == "fserve":
        at = result.index("--version")
        del result[at : at + 2]
    return tuple(result)


def _given(value: msgspec.Struct) -> dict[str, Any]:
    """Fields that are not at their default: a later version with more fields comes to the same digest."""
    result = {}
    for field in msgspec.structs.fields(value):
        item = getattr(value, field.name)
        if item != field.default:
            result[field.name] = _given(item) if isinstance(item, msgspec.Struct) else item
    return result


def _hosts(app: AppId, ingress: Any, settings: AppSettings, known: bool) -> tuple[str, ...]:
    """The host names that the client wants beside the app's own. Raises InvalidRequest."""
    result = []
    if subdomain := ingress.subdomain:
        if not is_label(subdomain) or subdomain in RESERVED_LABELS:
            raise InvalidRequest(
                f"the subdomain {subdomain[:80]!r} of the app {app.name!r} cannot be used: it must be one DNS label "
                "of lowercase letters, digits and '-', beginning with a letter, and none of "
                f"{', '.join(sorted(RESERVED_LABELS))}"
            )
        if settings.addresses.base_domain:
            result.append(f"{subdomain}.{settings.addresses.base_domain}")
    why = domain_refused(app, ingress, settings)
    if why and not known:
        raise InvalidRequest(why)
    if not why and (domain := custom_domain(ingress)):
        result.append(domain)
    return tuple(result)


def speaks_h2c(app: AppId, spec: Any) -> bool:
    """For a spec that a cluster has accepted."""
    return any(name == "h2c" for _, name in _container(app, spec, on_cluster=True).ports)


def acts_as_caller(app: AppId, spec: Any) -> bool:
    """For a spec that a cluster has accepted."""
    given = _container(app, spec, on_cluster=True).variables.get(name := "WINGBEAT_ACT_AS_CALLER", "")
    return options(app, {name: given}, spec.profile.type).act_as_caller


def admits_preflights(app: AppId, spec: Any) -> bool:
    """For a spec that a cluster has accepted."""
    given = _container(app, spec, on_cluster=True).variables.get(name := "WINGBEAT_CORS_PREFLIGHTS", "")
    return options(app, {name: given}).cors_preflights


def check_gpus(newest: Revision, others: Sequence[Revision], available: int) -> None:
    """Raises InvalidRequest if replicas that must run at the same time do not fit. `others` share the traffic."""
    needed = max(newest.gpus * newest.scale.minimum, newest.gpus + sum(other.gpus for other in others))
    if newest.gpus <= available < needed:
        app = newest.app
        remedy = advice.END_SPLIT(app, app=app.name, revision="latest")
        raise InvalidRequest(
            f"the app {app.name!r} would need {needed} GPUs at once, but can get {available}, and replicas do not "
            f"share one; {remedy if others else 'lower the minimum: Scaling(replicas=(1, 1))'}"
        )


def custom_domain(ingress: Any) -> str:
    """The host name of its own that the app asks for; empty for none."""
    return str(ingress.cname.lower().rstrip("."))


def domain_refused(app: AppId, ingress: Any, settings: AppSettings) -> str:
    """Why this server does not let the app have its custom domain; empty where it does."""
    domain, base = custom_domain(ingress), settings.addresses.base_domain
    if not domain:
        return ""
    if not _HOST.fullmatch(domain) or (base and domain.endswith(f".{base}")):
        return (
            f"the custom domain {domain[:80]!r} of the app {app.name!r} is invalid or reserved; use a host name such "
            "as app.example.com"
        )
    if domain in (base, *settings.own_names):
        return f"the custom domain {domain!r} of the app {app.name!r} is a name of the server itself; choose another"
    allowed = settings.custom_domains
    if ANY in allowed or any(f".{domain}".endswith(f".{each}") for each in allowed):
        return ""
    there = f"it allows {', '.join(allowed)} and subdomains" if allowed else "it allows none"
    return (
        f"this server does not let the app {app.name!r} use the custom domain {domain!r}: {there} (see the server "
        "option --apps-own-domains)"
    )


def _container(app: AppId, spec: Any, *, on_cluster: bool) -> _Container:
    kind = spec.WhichOneof("app_payload")
    if kind == "container":
        return _plain_container(spec.container)
    if kind == "pod":
        return _pod_container(app, spec.pod, on_cluster=on_cluster)
    raise InvalidRequest(f"the app {app.name!r} has neither a container nor a pod in its specification")


def _plain_container(container: Any) -> _Container:
    names = type(container.resources).ResourceName
    resources = {}
    for entry in (*container.resources.requests, *container.resources.limits):
        if entry.name not in names.values():
            raise InvalidRequest(f"the app asks for the unknown resource {entry.name}; use CPU, memory, GPU or storage")
        resources[names.Name(entry.name).lower()] = entry.value
    return _Container(
        image=container.image,
        argv=[*container.command, *container.args],
        variables={pair.key: pair.value for pair in container.env},
        resources=resources,
        ports=[(port.container_port, port.name) for port in container.ports],
    )


def _pod_container(app: AppId, pod: Any, *, on_cluster: bool) -> _Container:
    """The one container of a pod template that serves. What only a cluster can do is refused elsewhere, not left
    out."""
    body = MessageToDict(pod.pod_spec) if pod.HasField("pod_spec") else {}
    containers = [c for c in body.get("containers") or [] if isinstance(c, dict)]
    wanted = pod.primary_container_name or PRIMARY_CONTAINER
    chosen = next((c for c in containers if c.get("name") == wanted), None)
    if chosen is None:
        raise InvalidRequest(f"the pod template of the app {app.name!r} has no container named {wanted!r}")
    if not on_cluster and (refused := read_pod({"podSpec": body}, wanted).refused):
        raise Unsupported(
            f"the pod template of the app {app.name!r} needs Kubernetes for: {', '.join(refused)}. Remove these from "
            "the template: flyte.Secret provides secrets, and a sidecar can be a separate app"
        )
    given = (pair for pair in chosen.get("env") or [] if "valueFrom" not in pair)
    variables = {str(pair.get("name", "")): str(pair.get("value", "")) for pair in given}
    asked = chosen.get("resources") or {}
    resources = {**(asked.get("requests") or {}), **(asked.get("limits") or {})}
    ready, alive = ((chosen.get(name) or {}).get("httpGet") or {} for name in ("readinessProbe", "livenessProbe"))
    try:
        ports = [(int(p["containerPort"]), str(p.get("name", ""))) for p in chosen.get("ports") or []]
    except (KeyError, TypeError, ValueError):
        raise InvalidRequest(f"a port in the pod template of the app {app.name!r} has no number") from None
    return _Container(
        image=str(chosen.get("image", "")),
        argv=[str(word) for word in (*(chosen.get("command") or []), *(chosen.get("args") or []))],
        variables=variables,
        resources={_GPU if name.endswith("/gpu") else name: str(value) for name, value in resources.items()},
        ports=ports[:1],
        readiness_path=str(ready.get("path", "")),
        liveness_path=str(alive.get("path", "")),
    )


def _resources(app: AppId, texts: dict[str, str]) -> dict[str, float]:
    result = {}
    for name, text in texts.items():
        try:
            result[name] = parse_quantity(text)
        except ValueError as error:
            raise InvalidRequest(f"the {name} of the app {app.name!r}: {error}") from None
    return result


def _secrets(app: AppId, context: Any) -> tuple[SecretVariable, ...]:
    result = []
    for secret in context.secrets:
        if secret.mount_requirement == type(secret).FILE:
            result.append(SecretVariable(secret.env_var, secret.key, secret.group, as_file=True))
            continue
        result.append(SecretVariable(placement(secret).variables[0], secret.key, secret.group))
    return tuple(result)


def _scale(app: AppId, config: Any, limit: int) -> Scale:
    defaults = Scale()
    least, most = defaults.minimum, defaults.maximum
    if config.HasField("replicas"):
        least, most = config.replicas.min, config.replicas.max
    if most < 1 or not 0 <= least <= most:
        raise InvalidRequest(
            f"the app {app.name!r} requests {least} to {most} replicas; at least one must be allowed, as in "
            "Scaling(replicas=(0, 1)); `wingbeat apps stop` stops an app"
        )
    idle = defaults.idle_seconds
    if config.HasField("scaledown_period"):
        idle = _seconds(config.scaledown_period)
        if idle < 0:
            raise InvalidRequest(f"the app {app.name!r} has a scale-down delay of {idle:g} s; it cannot be negative")
    metric, target = defaults.metric, defaults.target
    kind = config.scaling_metric.WhichOneof("metric")
    if kind:
        metric = ScaleMetric.RATE if kind == "request_rate" else ScaleMetric.CONCURRENCY
        target = float(getattr(config.scaling_metric, kind).target_value)
        if target <= 0:
            raise InvalidRequest(
                f"the app {app.name!r} has an autoscaling {metric} target of {target:g}; it must be above 0"
            )
    return Scale(minimum=least, maximum=most, metric=metric, target=target, idle_seconds=idle, limit=limit)


def _timeouts(app: AppId, config: Any, more: Options) -> Timeouts:
    seconds = _seconds(config.request_timeout)
    if not 0 <= seconds <= MAX_REQUEST_SECONDS:
        raise InvalidRequest(
            f"the request timeout of the app {app.name!r} is {seconds:g} s; the maximum is {MAX_REQUEST_SECONDS:g} s"
        )
    return Timeouts(
        request=seconds or Timeouts().request,
        first_byte=more.first_byte_timeout,
        idle=more.idle_timeout,
        websocket=more.websocket_timeout,
    )


def _seconds(duration: Any) -> float:
    return float(duration.seconds) + float(duration.nanos) / 1e9


def consumes(spec: bytes, artifact: Any) -> bool:
    """Whether an app was deployed with the artifact as a parameter. What a `ConsumedArtifactFilter` leaves empty may be
    anything."""
    for given in parse(spec).inputs.items:
        if given.WhichOneof("value") == "artifact_id":
            key = given.artifact_id.key
            found = (key.project, key.domain, key.name, given.artifact_id.version)
            wanted = (artifact.project, artifact.domain, artifact.name, artifact.version)
            if all(want in ("", have) for want, have in zip(wanted, found, strict=True)):
                return True
    return False


def parse(spec: bytes) -> Any:
    """The message in a record or a `Revision`."""
    return Spec.FromString(spec)


def parse_meta(meta: bytes) -> Any:
    return Meta.FromString(meta)
