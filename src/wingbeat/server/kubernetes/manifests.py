"""What a cluster needs to know of Wingbeat, as Kubernetes objects: the engine alone, or the whole back end. Pure."""

from __future__ import annotations

from urllib.parse import urlsplit

from wingbeat._aliases import forward_attributes
from wingbeat.apps.knative.kourier_config import kourier_settings
from wingbeat.server.kubernetes.chart.common import APPS_AUTH_PORT
from wingbeat.server.kubernetes.chart.common import BACK_END as BACK_END
from wingbeat.server.kubernetes.chart.common import KNATIVE as KNATIVE
from wingbeat.server.kubernetes.chart.render import render
from wingbeat.server.kubernetes.chart.values import Json as Json
from wingbeat.server.kubernetes.chart.values import Values

MAX_REQUEST_SECONDS = 3600
"""The longest answer that the SDK lets an app ask for."""


def installation(values: Values, namespace: str) -> list[Json]:
    """The chart's objects, and Knative's settings, which a Helm release cannot own. Raises ValueError."""
    authorizer = f"{BACK_END}.{namespace}.svc.cluster.local:{APPS_AUTH_PORT}" if values.auth else ""
    return [*render(values, namespace), *(knative_settings(values.apps_url, authorizer) if values.apps_url else [])]


def webhook_name(namespace: str) -> str:
    """Of the MutatingWebhookConfiguration and of the right to look after it: those of all namespaces are together."""
    return f"wingbeat-secrets.{namespace}"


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


forward_attributes(__name__)
