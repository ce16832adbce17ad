"""How clients, task pods and the API server reach Wingbeat."""

from __future__ import annotations

from typing import Any

from wingbeat.server.kubernetes.chart.common import (
    APPS_SERVICE,
    BUILD_NAMESPACE,
    DATA_PORT,
    GATEWAY,
    GATEWAY_PORT,
    HEALTH_PORT,
    INGRESS,
    LABEL_SERVER,
    LABELS,
    NAME,
    PORT,
    PROJECTS,
    SERVE,
    WEBHOOK,
    WEBHOOK_NAME,
    WEBHOOK_PATH,
    resource,
)
from wingbeat.server.kubernetes.chart.rbac import grant
from wingbeat.server.kubernetes.chart.template import NAMESPACE, When, call, optional, value
from wingbeat.server.kubernetes.chart.values import Json

_VERSION = "networking.k8s.io/v1"
_PROJECTS = {"namespaceSelector": {"matchLabels": {LABEL_SERVER: NAMESPACE}}}
_NO_PROJECT_CODE = {
    "namespaceSelector": {
        "matchExpressions": [
            {"key": LABEL_SERVER, "operator": "DoesNotExist"},
            {"key": "kubernetes.io/metadata.name", "operator": "NotIn", "values": [BUILD_NAMESPACE]},
        ]
    }
}
_EXTERNAL = ~call("eq", value("service.type"), "ClusterIP")


def _service(metadata: Json, ports: list[Any], **spec: Any) -> Json:
    return resource("v1", "Service", metadata, spec={"selector": LABELS, "ports": ports, **spec})


def _port(name: str, port: int) -> Json:
    return {"name": name, "port": port, "targetPort": name}


def _namespace(name: Any) -> Json:
    return {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}}}


def services() -> list[Any]:
    ports = [_port("http", PORT), _port("data", DATA_PORT)]
    metadata = {"annotations": optional("service.annotations")}
    return [
        When(SERVE, _service(metadata, ports)),
        When(SERVE & _EXTERNAL, _service({"name": "wingbeat-external", **metadata}, ports, type=value("service.type"))),
        # Kourier takes the protocol from the port's name, and understands only a numeric target.
        When(GATEWAY, _service({"name": APPS_SERVICE}, [{"name": "h2c", "port": 80, "targetPort": GATEWAY_PORT}])),
        When(INGRESS, _ingress()),
        When(value("networkPolicy.enabled"), _policy()),
    ]


def _ingress() -> Json:
    host, nginx = value("ingress.host"), "nginx.ingress.kubernetes.io/proxy"
    preset = call(
        "dict", f"{nginx}-body-size", "0", f"{nginx}-request-buffering", "off", f"{nginx}-read-timeout", "3600"
    )
    paths = [
        {"path": path, "pathType": "Prefix", "backend": {"service": {"name": NAME, "port": {"name": port}}}}
        for path, port in (("/upload", "data"), ("/download", "data"), ("/", "http"))
    ]
    spec = {
        "ingressClassName": optional("ingress.className"),
        "tls": [{"hosts": [host], "secretName": optional("tlsSecret")}],
        "rules": [{"host": host, "http": {"paths": paths}}],
    }
    return resource(
        _VERSION, "Ingress", {"annotations": call("merge", value("ingress.annotations"), preset)}, spec=spec
    )


def _policy() -> Json:
    api, clients = [{"port": PORT}, {"port": DATA_PORT}], optional("networkPolicy.clients")
    health, monitoring = [{"port": HEALTH_PORT}], optional("networkPolicy.monitoring")
    rules = [
        {"ports": [{"port": value("webhookPort")}]},  # No portable selector matches the API server.
        When(monitoring.condition | ~PROJECTS, {"ports": health, "from": monitoring}),
        When(PROJECTS & ~monitoring.condition, {"ports": health, "from": [_NO_PROJECT_CODE]}),
        When(SERVE, {"ports": api, "from": [{"podSelector": {}}, When(PROJECTS, _PROJECTS)]}),
        When(PROJECTS & value("registry"), {"ports": [{"port": DATA_PORT}], "from": [_namespace(BUILD_NAMESPACE)]}),
        When(SERVE & (clients.condition | INGRESS | _EXTERNAL), {"ports": api, "from": clients}),
        # Kourier's namespace depends on its installer, and the port grants nothing without a credential.
        When(GATEWAY, {"ports": [{"port": GATEWAY_PORT}]}),
    ]
    spec = {"podSelector": {"matchLabels": LABELS}, "policyTypes": ["Ingress"], "ingress": rules}
    return resource(_VERSION, "NetworkPolicy", spec=spec)


def webhook() -> list[Json]:
    """The server adds the CA bundle."""
    own = {"name": WEBHOOK_NAME, "namespace": None}
    group = "admissionregistration.k8s.io"
    rule = {"apiGroups": [group], "resources": ["mutatingwebhookconfigurations"], "verbs": ["get", "patch"]}
    hook = {
        "name": "secrets.wingbeat.dev",
        "clientConfig": {"service": {"name": WEBHOOK, "namespace": NAMESPACE, "path": WEBHOOK_PATH, "port": 443}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
        "objectSelector": {"matchLabels": {"inject-flyte-secrets": "true"}},
        **_namespace(NAMESPACE),
        # A pod without its secrets would only fail later.
        "failurePolicy": "Fail",
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "timeoutSeconds": 10,
    }
    # There it also copies the Secrets into the pod's namespace.
    hooks = [hook, When(PROJECTS, hook | _PROJECTS | {"name": "projects.wingbeat.dev", "sideEffects": "NoneOnDryRun"})]
    # AKS would take over the namespace selector, and every later server-side apply would conflict with it.
    unmanaged = {"admissions.enforcer/disabled": "true"}
    return [
        _service({"name": WEBHOOK}, [{"name": "https", "port": 443, "targetPort": "webhook"}]),
        resource(f"{group}/v1", "MutatingWebhookConfiguration", own | {"annotations": unmanaged}, webhooks=hooks),
        *grant("ClusterRole", own, [{**rule, "resourceNames": [WEBHOOK_NAME]}]),
    ]
