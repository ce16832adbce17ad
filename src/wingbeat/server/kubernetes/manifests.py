"""What a cluster needs to know of Wingbeat, as Kubernetes objects: the engine alone, or the whole back end. Pure."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Any
from urllib.parse import urlsplit

from wingbeat.resources.crd import GROUP, PLURAL, definition

CONTROLLER, BACK_END = "wingbeat-controller", "wingbeat"
RBAC = "rbac.authorization.k8s.io"
HEALTH_PORT = 8081
PORT, DATA_PORT = 8090, 8091
DATABASE_SECRET = "wingbeat-database"
WEBHOOK, WEBHOOK_PORT, WEBHOOK_PATH = "wingbeat-webhook", 9443, "/mutate--v1-pod"
"""Its service, and the Secret with its certificate."""
SETTINGS_FOLDER, SETTINGS_FILE = "/etc/wingbeat", "pods.yaml"
KNATIVE = "knative-serving"
"""Knative's own namespace, where its ConfigMaps are."""
MAX_REQUEST_SECONDS = 3600
"""The longest answer that the SDK lets an app ask for."""
Json = dict[str, Any]
Rules = tuple[tuple[str, tuple[str, ...], tuple[str, ...]], ...]

JOBS = {
    "ray.io": ("rayjobs", "rayclusters"),
    "sparkoperator.k8s.io": ("sparkapplications",),
    "kubernetes.dask.org": ("daskjobs",),
    "kubeflow.org": ("pytorchjobs", "mpijobs", "tfjobs"),
    "jobset.x-k8s.io": ("jobsets",),
}
"""What operators make pods of, by API group. A cluster need not have them."""

RULES: Rules = (
    (GROUP, (PLURAL,), ("get", "list", "watch", "patch", "delete")),
    (GROUP, (f"{PLURAL}/status",), ("patch",)),
    # Owner references with blockOwnerDeletion need it where OwnerReferencesPermissionEnforcement is on.
    (GROUP, (f"{PLURAL}/finalizers",), ("update",)),
    ("", ("pods",), ("get", "list", "watch", "create", "patch", "delete")),
    ("", ("pods/log", "podtemplates"), ("get",)),
    ("", ("events",), ("list", "create", "patch")),
    *((group, jobs, ("get", "list", "watch", "create", "delete")) for group, jobs in JOBS.items()),
    ("coordination.k8s.io", ("leases",), ("get", "create", "update")),
    # Those that pods ask for, the certificate of the webhook that gives them, and the key to shared pods.
    ("", ("secrets",), ("get", "create", "update")),
)
"""API group, resources, verbs: all that the controller ever asks for, in its own namespace only."""

SERVE_RULES: Rules = (
    *RULES,
    (GROUP, (PLURAL,), ("create",)),
    # `flyte create secret` and the like.
    ("", ("secrets",), ("list", "patch", "delete")),
)
"""The same for the whole back end."""

APP_RULES: Rules = (
    ("serving.knative.dev", ("services",), ("get", "list", "watch", "create", "update", "patch", "delete")),
    ("serving.knative.dev", ("revisions",), ("list", "watch", "delete")),
)
"""What it asks for besides where it serves apps."""


def manifests(
    *, namespace: str, image: str, storage: str, endpoint: str, connectors: str = "", replicas: int = 2
) -> list[Json]:
    """For `wingbeat controller`: the custom resource, an account with its rights, and a deployment; in the order in
    which they are applied."""
    variables = {
        "STORAGE": storage,
        "ENDPOINT": endpoint,
        "NAMESPACE": namespace,
        "WEBHOOK_PORT": str(WEBHOOK_PORT),
        **({"CONNECTORS": connectors} if connectors else {}),
    }
    ports = {"health": HEALTH_PORT, "webhook": WEBHOOK_PORT}
    container = _container("controller", image, variables, ports, {"tmp": "/tmp"})
    return [
        *_common(CONTROLLER, namespace, RULES),
        *webhook(CONTROLLER, namespace),
        _deployment(CONTROLLER, namespace, container, {"tmp": {"emptyDir": {}}}, replicas=replicas),
    ]


def back_end(
    *, namespace: str, image: str, storage: str, endpoint: str, connectors: str = "", apps_url: str = ""
) -> list[Json]:
    """For `wingbeat serve`: the same, a disk for its keys and records, and a service under the name of the endpoint.
    With `apps_url` apps are served below it, and Knative's settings for that are among the objects."""
    variables = {
        "STORAGE": storage,
        "ENDPOINT": endpoint,
        "NAMESPACE": namespace,
        "HOST": "0.0.0.0",
        "ALLOW_REMOTE": "true",
        "DATA_DIR": "/data",
        "WEBHOOK_PORT": str(WEBHOOK_PORT),
        **({"CONNECTORS": connectors} if connectors else {}),
        **({"APPS_URL": apps_url} if apps_url else {}),
    }
    listens = {"http": PORT, "data": DATA_PORT, "webhook": WEBHOOK_PORT}
    container = _container("server", image, variables, listens, {"data": "/data", "tmp": "/tmp"})
    container["args"] = ["wingbeat", "serve"]
    url = {"secretKeyRef": {"name": DATABASE_SECRET, "key": "url", "optional": True}}
    container["env"].append({"name": "WINGBEAT_DATABASE", "valueFrom": url})
    volumes: dict[str, Json] = {"data": {"persistentVolumeClaim": {"claimName": BACK_END}}, "tmp": {"emptyDir": {}}}
    metadata = _metadata(BACK_END, namespace)
    ports = [{"name": name, "port": port, "targetPort": name} for name, port in (("http", PORT), ("data", DATA_PORT))]
    disk = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}}
    return [
        *_common(BACK_END, namespace, (*SERVE_RULES, *(APP_RULES if apps_url else ()))),
        *webhook(BACK_END, namespace),
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": disk},
        _deployment(BACK_END, namespace, container, volumes, replicas=1),
        {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": metadata,
            "spec": {"selector": {"app": BACK_END}, "ports": ports},
        },
        *(knative_settings(apps_url) if apps_url else []),
    ]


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
    metadata = _metadata(name, deployment["metadata"]["namespace"])
    settings = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {SETTINGS_FILE: text}}
    at = objects.index(deployment)
    return [*objects[:at], settings, *objects[at:]]


def webhook_name(namespace: str) -> str:
    """Of the MutatingWebhookConfiguration and of the right to look after it: those of all namespaces are together."""
    return f"wingbeat-secrets.{namespace}"


def webhook(name: str, namespace: str) -> list[Json]:
    """What has the API server ask the pods of `name` about each new pod that wants secrets, and no others. Its
    certificate is put there by whoever serves it."""
    own = {"name": webhook_name(namespace), "labels": {"app": name}}
    group = "admissionregistration.k8s.io"
    rule = {"apiGroups": [group], "resources": ["mutatingwebhookconfigurations"], "verbs": ["get", "patch"]}
    asked: Json = {
        "name": "secrets.wingbeat.dev",
        "clientConfig": {"service": {"name": WEBHOOK, "namespace": namespace, "path": WEBHOOK_PATH, "port": 443}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
        "objectSelector": {"matchLabels": {"inject-flyte-secrets": "true"}},
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
        # A pod without its secrets would only fail later.
        "failurePolicy": "Fail",
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "timeoutSeconds": 10,
    }
    return [
        {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": _metadata(WEBHOOK, namespace),
            "spec": {"selector": {"app": name}, "ports": [{"name": "https", "port": 443, "targetPort": "webhook"}]},
        },
        {"apiVersion": f"{group}/v1", "kind": "MutatingWebhookConfiguration", "metadata": own, "webhooks": [asked]},
        {
            "apiVersion": f"{RBAC}/v1",
            "kind": "ClusterRole",
            "metadata": own,
            "rules": [{**rule, "resourceNames": [own["name"]]}],
        },
        {
            "apiVersion": f"{RBAC}/v1",
            "kind": "ClusterRoleBinding",
            "metadata": own,
            "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": own["name"]},
            "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": namespace}],
        },
    ]


def knative_settings(apps_url: str) -> list[Json]:
    """ConfigMaps of Knative, with only what apps need: applied over those that are there, the rest stays."""
    settings = {
        # Each app at `<label>.<domain>`, which Kourier leads to it.
        "network": {
            "ingress-class": "kourier.ingress.networking.knative.dev",
            "domain-template": "{{.Name}}.{{.Domain}}",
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
    return [
        {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": f"config-{name}", "namespace": KNATIVE},
            "data": data,
        }
        for name, data in settings.items()
    ]


# -- parts -------------------------------------------------------------------------------------------------------------


def _metadata(name: str, namespace: str) -> Json:
    return {"name": name, "namespace": namespace, "labels": {"app": name}}


def _common(name: str, namespace: str, rules: Rules) -> list[Json]:
    metadata = _metadata(name, namespace)
    return [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}},
        definition(),
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata},
        {
            "apiVersion": f"{RBAC}/v1",
            "kind": "Role",
            "metadata": metadata,
            "rules": [
                {"apiGroups": [group], "resources": list(resources), "verbs": list(verbs)}
                for group, resources, verbs in rules
            ],
        },
        {
            "apiVersion": f"{RBAC}/v1",
            "kind": "RoleBinding",
            "metadata": metadata,
            "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": name},
            "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": namespace}],
        },
    ]


def _container(name: str, image: str, settings: dict[str, str], ports: dict[str, int], mounts: dict[str, str]) -> Json:
    """Its health is asked at the first port."""
    environment: list[Json] = [{"name": f"WINGBEAT_{key}", "value": value} for key, value in settings.items()]
    environment.append({"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}})
    health = next(iter(ports))
    return {
        "name": name,
        "image": image,
        "args": ["wingbeat", name],
        "env": environment,
        "ports": [{"name": key, "containerPort": port} for key, port in ports.items()],
        "livenessProbe": {"httpGet": {"path": "/healthz", "port": health}, "periodSeconds": 10},
        "readinessProbe": {"httpGet": {"path": "/readyz", "port": health}, "periodSeconds": 10},
        "resources": {"requests": {"cpu": "200m", "memory": "256Mi"}, "limits": {"memory": "1Gi"}},
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "capabilities": {"drop": ["ALL"]},
            "readOnlyRootFilesystem": True,
        },
        "volumeMounts": [{"name": key, "mountPath": path} for key, path in mounts.items()],
    }


def _deployment(name: str, namespace: str, container: Json, volumes: dict[str, Json], *, replicas: int) -> Json:
    metadata = _metadata(name, namespace)
    user = 65532
    security = {"runAsNonRoot": True, "runAsUser": user, "seccompProfile": {"type": "RuntimeDefault"}}
    if any("persistentVolumeClaim" in volume for volume in volumes.values()):
        security["fsGroup"] = user
    pod = {
        "serviceAccountName": name,
        # A service named `wingbeat` would set WINGBEAT_PORT, which is an option of ours.
        "enableServiceLinks": False,
        "securityContext": security,
        "terminationGracePeriodSeconds": 30,
        "containers": [container],
        "volumes": [{"name": key, **volume} for key, volume in volumes.items()],
    }
    spec: Json = {
        "replicas": replicas,
        "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": pod},
    }
    if "fsGroup" in security:
        # A disk is held by one at a time.
        spec["strategy"] = {"type": "Recreate"}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}


# -- as files ----------------------------------------------------------------------------------------------------------

_FILES = {
    "taskactions": ("CustomResourceDefinition",),
    "account": ("Namespace", "ServiceAccount", "Role", "RoleBinding"),
    "webhook": ("MutatingWebhookConfiguration", "ClusterRole", "ClusterRoleBinding"),
    "knative": (KNATIVE,),
    "deployment": ("ConfigMap", "PersistentVolumeClaim", "Deployment", "Service"),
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
    return KNATIVE if object["metadata"].get("namespace") == KNATIVE else str(object["kind"])
