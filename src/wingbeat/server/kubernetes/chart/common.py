"""Names, ports and derived values that several objects share."""

from __future__ import annotations

from typing import Any

from wingbeat.server.kubernetes.chart.template import NAMESPACE, Variables, call, choose, text, value
from wingbeat.server.kubernetes.chart.values import Json

CONTROLLER, BACK_END, TASKS = "wingbeat-controller", "wingbeat", "wingbeat-tasks"
HEALTH_PORT, PORT, DATA_PORT = 8081, 8090, 8091
APPS_SERVICE, GATEWAY_PORT = "wingbeat-apps", 8093
WEBHOOK, WEBHOOK_PORT, WEBHOOK_PATH = "wingbeat-webhook", 9443, "/mutate--v1-pod"
"""Its service, and the Secret with its certificate."""
KNATIVE = "knative-serving"
"""Knative's own namespace, where its ConfigMaps are."""
LABEL_SERVER, PROJECT_ROLE = "wingbeat.dev/server", "wingbeat-project.%s"
"""The label of projects' namespaces, and our role in them. Both take the server's namespace."""
KEEP = {"helm.sh/resource-policy": "keep", "argocd.argoproj.io/sync-options": "Prune=false,Delete=false"}

let = Variables()
SERVE = let("serve", call("eq", value("mode"), "serve"))
NAME = let("name", choose(SERVE, BACK_END, CONTROLLER))
AUTH = let("auth", SERVE & value("auth"))
_CHOICE = value("projects") & call("toRawJson", value("projects.enabled"))
PROJECTS_BY_DEFAULT = let("projectsByDefault", AUTH & call("eq", _CHOICE | "", "null"))
PROJECTS = let("projects", PROJECTS_BY_DEFAULT | (value("projects") & value("projects.enabled")))
_GATEWAY_UNSET = call("eq", call("toRawJson", value("appsGateway")), "null")
GATEWAY = let("gateway", SERVE & value("appsUrl") & (_GATEWAY_UNSET | value("appsGateway")))
DISK = let("disk", SERVE & (~value("databaseSecret") | value("persistence.keep")))
_UNSET = call("eq", call("toRawJson", value("replicas")), "null")
REPLICAS = let("replicas", call("int", choose(_UNSET, choose(DISK, 1, 2), value("replicas"))))
INGRESS, MONITORING = value("ingress.enabled"), value("monitoring.enabled")
WEBHOOK_NAME = let("webhook", text("wingbeat-secrets.%s", NAMESPACE))
TASK_ACCOUNT = let(
    "taskAccount", value("taskServiceAccount.name") | choose(value("taskServiceAccount.annotations"), TASKS)
)
BUILD_NAMESPACE = let(
    "buildNamespace", (value("registry") & value("builds.existingNamespace")) | text("%s-builds", NAMESPACE)
)
LABELS = {"app": NAME}


def resource(version: str, kind: str, metadata: Json | None = None, **body: Any) -> Json:
    """A namespace of None in `metadata` makes it cluster-scoped."""
    given = {"name": NAME, "namespace": NAMESPACE, "labels": LABELS, **(metadata or {})}
    return {"apiVersion": version, "kind": kind, "metadata": {k: v for k, v in given.items() if v is not None}, **body}
