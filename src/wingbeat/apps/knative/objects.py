"""Knative's objects: the Service of an app as Flyte's own server makes it, and the parts of what is there that are
looked at. Pure.

An app is known by its annotations, never by its name alone: two identities can come to one name.
"""

from __future__ import annotations

import base64
import datetime as dt
import hashlib
from collections.abc import Mapping
from typing import Any

import msgspec

from wingbeat.apps.backend import AppId, Revision
from wingbeat.apps.knative.template import AUTOSCALING, Json
from wingbeat.kubernetes import Resource
from wingbeat.plugins.pod import Condition
from wingbeat.resources import normalize_org

GROUP = "serving.knative.dev"
SERVICES = Resource(GROUP, "v1", "services")
REVISIONS = Resource(GROUP, "v1", "revisions")
INGRESSES = Resource("networking.internal.knative.dev", "v1alpha1", "ingresses")
PODS = Resource("", "v1", "pods")

MANAGED = "flyte.org/app-managed"
STOPPED = "flyte.org/app-stopped"
APP_ID, APP_ORG = "flyte.org/app-id", "flyte.org/app-org"
SPEC, SPEC_SHA = "flyte.org/spec", "flyte.org/spec-sha"
NUMBER = "wingbeat.dev/revision"
"""A label of what Knative makes of a template: the number of our revision."""
APPLIED = "wingbeat.dev/applied"
"""Hash of the Service as it was written last."""
VISIBILITY = "networking.knative.dev/visibility"
PRIVATE = "cluster-local"
OWNER = f"{GROUP}/service"
"""On Knative's revisions and their pods: the name of the Service."""
INITIAL, LEAST = f"{AUTOSCALING}/initial-scale", f"{AUTOSCALING}/min-scale"
KOURIER = {"networking.knative.dev/ingress.class": "kourier.ingress.networking.knative.dev"}
"""The annotation that selects Kourier, whatever the cluster's default ingress is."""
GRACE = "wingbeat.dev/grace-period"
"""On a pod: the seconds that it has to terminate."""
STARTED = "wingbeat.dev/started"
"""On a template. It changes at a start, to make Knative create a revision if the stop left the template as it was."""
PROTECTION = "wingbeat.dev/protection"
"""On a template and its revision: whether its credentials are in a Secret, and which guard its pods have."""
STOP = "wingbeat.dev/stop"
"""A label of the template that a stop writes, and of its revision."""
NO_ACCOUNT = "wingbeat-app-is-stopped"
"""A ServiceAccount that does not exist, so the API server admits no pod that names it."""
FULL_DUPLEX = "features.knative.dev/http-full-duplex"
"""On a template. Without it, Knative's proxies close an HTTP/1 request's body when the response starts, which truncates
both. HTTP/2 is always full duplex, and Knative logs an error for each such request if the annotation is set."""
MAX_SPEC = 200 * 1024
"""Bytes of text; all annotations together may have 256 KiB."""


def selector(app: AppId) -> str:
    """Of Services that may be the app's."""
    return f"{MANAGED}=true,flyte.org/project={app.project},flyte.org/domain={app.domain},flyte.org/app-name={app.name}"


def service(revision: Revision, namespace: str, traffic: list[Json], *, gateway: bool = False) -> Json:
    """The Service of an app that shall run. `traffic` is empty where the newest revision gets everything. Behind the
    `gateway`, every Service is cluster-local."""
    app = revision.app
    labels = {
        MANAGED: "true",
        "flyte.org/project": app.project,
        "flyte.org/domain": app.domain,
        "flyte.org/app-name": app.name,
    }
    if gateway or not revision.public:
        labels[VISIBILITY] = PRIVATE
    annotations = {
        SPEC_SHA: hashlib.sha256(revision.spec).hexdigest()[:16],
        APP_ID: str(app),
        APP_ORG: app.org,
        **(KOURIER if gateway else {}),
    }
    # For whoever reads it there; what counts is in the database.
    if len(text := base64.b64encode(revision.spec).decode()) <= MAX_SPEC:
        annotations[SPEC] = text
    metadata = revision.template.get("metadata") or {}
    marked = {**metadata, "labels": {**(metadata.get("labels") or {}), NUMBER: str(revision.number)}}
    if not revision.h2c:
        marked["annotations"] = {FULL_DUPLEX: "Enabled", **(metadata.get("annotations") or {})}
    spec: Json = {"template": {**revision.template, "metadata": marked}}
    if traffic:
        spec["traffic"] = traffic
    made = {
        "apiVersion": SERVICES.api_version,
        "kind": "Service",
        "metadata": {"name": revision.label, "namespace": namespace, "labels": labels, "annotations": annotations},
        "spec": spec,
    }
    annotations[APPLIED] = hashlib.sha256(msgspec.json.encode(made, order="sorted")).hexdigest()[:16]
    return made


def with_stream_timeout(template: Json, revision: Revision, seconds: int) -> Json:
    """The template for an app whose request timeout the gateway enforces. Knative's own timeouts also cut streams,
    and it takes a WebSocket for a response that never starts."""
    metadata, spec = template.get("metadata") or {}, template["spec"]
    request = spec.get("timeoutSeconds", 0)
    first_byte = spec.get("responseStartTimeoutSeconds", 0) if revision.timeouts.first_byte else 0
    return {
        "metadata": {**metadata, "annotations": {**(metadata.get("annotations") or {}), GRACE: str(request or "")}},
        "spec": {**spec, "timeoutSeconds": max(request, seconds), "responseStartTimeoutSeconds": first_byte},
    }


def protection_of(template: Json) -> str:
    return str(((template.get("metadata") or {}).get("annotations") or {}).get(PROTECTION, ""))


def replaced(old: Json, new: Json) -> Json | None:
    """The body that makes of the Service `old` what `new` says; None where it is that already. What others have noted
    on it stays: Knative refuses a Service that has lost its creator."""
    was, is_ = old["metadata"], new["metadata"]
    labels, annotations = was.get("labels") or {}, was.get("annotations") or {}
    if annotations.get(APPLIED) == is_["annotations"][APPLIED] and STOPPED not in labels:
        return None
    kept = {name: value for name, value in labels.items() if name not in (STOPPED, VISIBILITY)}
    before = old["spec"]["template"].get("metadata", {}).get("annotations") or {}
    started = was.get("resourceVersion") if STOPPED in labels and INITIAL not in before else before.get(STARTED)
    template = new["spec"]["template"]
    if started:
        marks = {**(template["metadata"].get("annotations") or {}), STARTED: started}
        template = {**template, "metadata": {**template["metadata"], "annotations": marks}}
    return {
        **new,
        "spec": {**new["spec"], "template": template},
        "metadata": {
            **was,
            "labels": {**kept, **is_["labels"]},
            "annotations": {
                **{name: value for name, value in annotations.items() if name != SPEC},
                **is_["annotations"],
            },
        },
    }


def stopped(*, zero_at_once: bool = True) -> Json:
    """The merge patch with which Flyte stops an app: no public address, and a revision that begins without replicas.
    `zero_at_once` is refused by clusters whose operator has not allowed it."""
    scale = {LEAST: "0", **({INITIAL: "0"} if zero_at_once else {})}
    return {
        "metadata": {"labels": {STOPPED: "true", VISIBILITY: PRIVATE}},
        "spec": {"template": {"metadata": {"annotations": scale}}},
    }


def stopped_service(old: Json) -> Json | None:
    """The body that stops the Service `old`; None where it is that already.

    Its template keeps the images and settings, which the cluster's policies have accepted. But no pod can be made of
    it, and in a cluster that made one anyway, its containers would not run the app."""
    template, flyte = old["spec"]["template"], stopped(zero_at_once=False)
    labels = {**(old["metadata"].get("labels") or {}), **flyte["metadata"]["labels"]}
    if STOP in (template.get("metadata", {}).get("labels") or {}) and labels == old["metadata"].get("labels"):
        return None
    pod = {**template["spec"], "serviceAccountName": NO_ACCOUNT}
    for kind in ("containers", "initContainers"):
        if kind in pod:
            pod[kind] = [{**each, "command": [f"/{NO_ACCOUNT}"], "args": []} for each in pod[kind]]
    before = template.get("metadata") or {}
    metadata = {
        "labels": {name: value for name, value in (before.get("labels") or {}).items() if name != NUMBER}
        | {STOP: "true"},
        "annotations": {name: value for name, value in (before.get("annotations") or {}).items() if name != INITIAL}
        | flyte["spec"]["template"]["metadata"]["annotations"],
    }
    return {
        **old,
        "metadata": {**old["metadata"], "labels": labels},
        "spec": {**old["spec"], "template": {"metadata": metadata, "spec": pod}},
    }


def owner(annotations: Mapping[str, str]) -> AppId | None:
    """The app that a Service is of."""
    project, _, rest = annotations.get(APP_ID, "").partition("/")
    domain, _, name = rest.partition("/")
    return AppId(normalize_org(annotations.get(APP_ORG, "")), project, domain, name) if name else None


# -- what is there ----------------------------------------------------------------------------------------------------


class _Part(msgspec.Struct, rename="camel", kw_only=True, frozen=True):
    pass


class Metadata(_Part, frozen=True):
    name: str = ""
    uid: str = ""
    resource_version: str = ""
    generation: int = 0
    creation_timestamp: dt.datetime | None = None
    deletion_timestamp: dt.datetime | None = None
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}


class Target(_Part, frozen=True):
    """A part of the traffic, as it is."""

    revision_name: str = ""
    percent: int = 0
    tag: str = ""


class Status(_Part, frozen=True):
    conditions: list[Condition] = []
    observed_generation: int = 0
    url: str = ""
    latest_ready_revision_name: str = ""
    traffic: list[Target] = []
    latest_created_revision_name: str = ""

    def condition(self, type: str) -> Condition:
        """Without a status where there is none."""
        return next((each for each in self.conditions if each.type == type), Condition())


class Object(_Part, frozen=True):
    """A Service or a revision of Knative."""

    metadata: Metadata = Metadata()
    status: Status = Status()

    @property
    def stopped(self) -> bool:
        return STOPPED in self.metadata.labels

    @property
    def settled(self) -> bool:
        """Whether Knative has made of it what it says now."""
        told = self.status.observed_generation == self.metadata.generation
        return told and self.status.condition("ConfigurationsReady").status == "True"

    @property
    def is_stop(self) -> bool:
        """Whether a revision is that of a stop."""
        return STOP in self.metadata.labels

    @property
    def protection(self) -> str:
        return self.metadata.annotations.get(PROTECTION, "")

    @property
    def is_ready(self) -> bool:
        return self.status.condition("Ready").status == "True"

    @property
    def was_routed(self) -> bool:
        """Whether a Route names a revision, or once did."""
        return self.metadata.labels.get(f"{GROUP}/routingState", "pending") != "pending"

    def routes_to(self, revision: Object) -> bool:
        """Whether the route that a Service has in effect names `revision`."""
        return any(each.revision_name == revision.metadata.name for each in self.status.traffic)

    @property
    def generation(self) -> int:
        """How many templates of its Service came before that of a revision, and this one."""
        text = self.metadata.labels.get(f"{GROUP}/configurationGeneration", "")
        return int(text) if text.isdigit() else 0

    @property
    def number(self) -> int:
        """Of our revision that Knative's was made for; 0 where somebody else made it."""
        text = self.metadata.labels.get(NUMBER, "")
        return int(text) if text.isdigit() else 0


_decoder = msgspec.json.Decoder(Object)


def decode(data: bytes | msgspec.Raw) -> Object:
    found = _decoder.decode(data)
    found.metadata.annotations.pop(SPEC, None)  # large, and not looked at
    return found


def parse(data: bytes) -> Any:
    return msgspec.json.decode(data)
