"""What a cluster needs to know of Wingbeat, as Kubernetes objects: the engine alone, or the whole back end. Pure."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Any
from urllib.parse import urlsplit

from wingbeat.apps.knative.kourier_config import kourier_settings
from wingbeat.server.kubernetes.chart import network
from wingbeat.server.kubernetes.chart.common import APPS_AUTH_PORT
from wingbeat.server.kubernetes.chart.common import BACK_END as BACK_END
from wingbeat.server.kubernetes.chart.common import CONTROLLER as CONTROLLER
from wingbeat.server.kubernetes.chart.common import DATA_PORT as DATA_PORT
from wingbeat.server.kubernetes.chart.common import HEALTH_PORT as HEALTH_PORT
from wingbeat.server.kubernetes.chart.common import KNATIVE as KNATIVE
from wingbeat.server.kubernetes.chart.common import PORT as PORT
from wingbeat.server.kubernetes.chart.common import WEBHOOK as WEBHOOK
from wingbeat.server.kubernetes.chart.common import WEBHOOK_PATH as WEBHOOK_PATH
from wingbeat.server.kubernetes.chart.common import WEBHOOK_PORT as WEBHOOK_PORT
from wingbeat.server.kubernetes.chart.deployment import DATABASE_SECRET as DATABASE_SECRET
from wingbeat.server.kubernetes.chart.deployment import SETTINGS_FILE as SETTINGS_FILE
from wingbeat.server.kubernetes.chart.deployment import SETTINGS_FOLDER as SETTINGS_FOLDER
from wingbeat.server.kubernetes.chart.rbac import APP_RULES as APP_RULES
from wingbeat.server.kubernetes.chart.rbac import JOBS as JOBS
from wingbeat.server.kubernetes.chart.rbac import RBAC as RBAC
from wingbeat.server.kubernetes.chart.rbac import RULES as RULES
from wingbeat.server.kubernetes.chart.rbac import SERVE_RULES as SERVE_RULES
from wingbeat.server.kubernetes.chart.rbac import Rules as Rules
from wingbeat.server.kubernetes.chart.render import render
from wingbeat.server.kubernetes.chart.template import resolve
from wingbeat.server.kubernetes.chart.values import Json as Json
from wingbeat.server.kubernetes.chart.values import NetworkPolicy, Values

MAX_REQUEST_SECONDS = 3600
"""The longest answer that the SDK lets an app ask for."""


def installation(values: Values, namespace: str) -> list[Json]:
    """The chart's objects, and Knative's settings, which a Helm release cannot own. Raises ValueError."""
    authorizer = f"{BACK_END}.{namespace}.svc.cluster.local:{APPS_AUTH_PORT}" if values.auth else ""
    return [*render(values, namespace), *(knative_settings(values.apps_url, authorizer) if values.apps_url else [])]


def _minimal(namespace: str, connectors: str, **values: Any) -> list[Json]:
    values |= {"auth": False, "network_policy": NetworkPolicy(enabled=False), "disruption_budget": False}
    return installation(Values(connectors=connectors.split(","), **values), namespace)


def manifests(
    *, namespace: str, image: str, storage: str, endpoint: str, connectors: str = "", replicas: int = 2
) -> list[Json]:
    """The least that `wingbeat controller` needs beside Flyte. `installation` has all options."""
    return _minimal(
        namespace, connectors, mode="controller", image=image, storage=storage, endpoint=endpoint, replicas=replicas
    )


def back_end(
    *, namespace: str, image: str, storage: str, endpoint: str, connectors: str = "", apps_url: str = ""
) -> list[Json]:
    """The least that `wingbeat serve` needs, without authentication. `installation` has all options."""
    return _minimal(namespace, connectors, image=image, storage=storage, endpoint=endpoint, apps_url=apps_url)


def with_pod_settings(objects: list[Json], text: str, secrets: Sequence[str]) -> list[Json]:
    """The same, with a deployment that reads its settings for pods from `text`. What pods get from `secrets` it gets
    too: they reach the same bucket."""
    deployment = next(each for each in objects if each["kind"] == "Deployment")
    name, template = deployment["metadata"]["name"], deployment["spec"]["template"]
    (container,) = template["spec"]["containers"]
    container["env"].append({"name": "WINGBEAT_PODS", "value": f"{SETTINGS_FOLDER}/{SETTINGS_FILE}"})
    if secrets:
        container["envFrom"] = [{"secretRef": {"name": each, "optional": True}} for each in secrets]
    container["volumeMounts"].append({"name": "settings", "mountPath": SETTINGS_FOLDER})
    template["spec"]["volumes"].append({"name": "settings", "configMap": {"name": name}})
    # Other settings alone would start no new pod of the deployment.
    template["metadata"]["annotations"] = {"wingbeat.dev/settings": hashlib.sha256(text.encode()).hexdigest()[:12]}
    metadata = dict(deployment["metadata"])
    settings = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {SETTINGS_FILE: text}}
    at = objects.index(deployment)
    return [*objects[:at], settings, *objects[at:]]


def webhook_name(namespace: str) -> str:
    """Of the MutatingWebhookConfiguration and of the right to look after it: those of all namespaces are together."""
    return f"wingbeat-secrets.{namespace}"


def webhook(name: str, namespace: str) -> list[Json]:
    """What has the API server ask the pods of `name` about each new pod that wants secrets, and no others. Its
    certificate is put there by whoever serves it."""
    scope = {"Values": {}, "Release": {"Namespace": namespace}, "$name": name}
    return list(resolve(network.webhook(), scope))


def knative_settings(apps_url: str, authorizer: str = "") -> list[Json]:
    """ConfigMaps of Knative, with only what apps need: applied over those that are there, the rest stays. Kourier
    asks the address `authorizer` about each request."""
    settings = {
        # Each app at `<label>.<domain>`, which Kourier leads to it.
        "network": {
            "ingress-class": "kourier.ingress.networking.knative.dev",
            "domain-template": "{{.Name}}.{{.Domain}}",
            "autocreate-cluster-domain-claims": "true",
        },
        "domain": {urlsplit(apps_url).hostname or "": ""},
        # A stopped app has no replicas from the first moment.
        "autoscaler": {"allow-zero-initial-scale": "true"},
        "defaults": {"max-revision-timeout-seconds": str(MAX_REQUEST_SECONDS)},
        # What pod templates of apps use.
        "features": {
            f"kubernetes.podspec-{name}": "enabled"
            for name in (
                "affinity",
                "nodeselector",
                "tolerations",
                "persistent-volume-claim",
                "persistent-volume-write",
            )
        },
    }
    if authorizer:
        settings["kourier"] = kourier_settings(authorizer)
    return [
        {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": f"config-{name}", "namespace": KNATIVE},
            "data": data,
        }
        for name, data in settings.items()
    ]


# -- as files ----------------------------------------------------------------------------------------------------------

_FILES = {
    "taskactions": ("CustomResourceDefinition",),
    "account": ("Namespace", "ServiceAccount", "Role", "RoleBinding"),
    "webhook": ("MutatingWebhookConfiguration", "ClusterRole", "ClusterRoleBinding"),
    "knative": (KNATIVE,),
    "deployment": ("ConfigMap", "PersistentVolumeClaim", "Deployment", "Service", "PodDisruptionBudget"),
    "network": ("Ingress", "NetworkPolicy"),
    "monitoring": ("PodMonitor", "PrometheusRule"),
}
"""By their kind, or that they are Knative's."""


def kustomization(objects: list[Json]) -> dict[str, list[Json]]:
    """The objects as the files of a kustomize folder, by name."""
    files: dict[str, list[Json]] = {}
    for name, kinds in _FILES.items():
        if chosen := [each for each in objects if _sort(each) in kinds]:
            files[f"{name}.yaml"] = chosen
    head = {"apiVersion": "kustomize.config.k8s.io/v1beta1", "kind": "Kustomization", "resources": list(files)}
    return {"kustomization.yaml": [head], **files}


def _sort(object: Json) -> str:
    return (
        KNATIVE
        if (object["kind"], object["metadata"].get("namespace")) == ("ConfigMap", KNATIVE)
        else str(object["kind"])
    )
