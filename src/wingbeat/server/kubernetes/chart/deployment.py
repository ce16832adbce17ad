"""The Deployment, with its settings, volume and disruption budget."""

from __future__ import annotations

import json
from typing import Any

from wingbeat.resources.taskaction import SERVER_PRIORITY
from wingbeat.server.kubernetes.chart.common import (
    AUTH,
    DATA_PORT,
    DISK,
    GATEWAY,
    GATEWAY_PORT,
    HEALTH_PORT,
    INGRESS,
    KEEP,
    LABELS,
    MONITORING,
    NAME,
    PORT,
    PROJECTS,
    REPLICAS,
    SERVE,
    TASK_ACCOUNT,
    let,
    resource,
)
from wingbeat.server.kubernetes.chart.template import NAMESPACE, Each, Expr, When, call, choose, optional, text, value
from wingbeat.server.kubernetes.chart.values import Json
from wingbeat.settings.fields import NAMES
from wingbeat.settings.retired import RETIRED_NAMES

DATABASE_SECRET = "wingbeat-database"
SETTINGS_FOLDER, SETTINGS_FILE = "/etc/wingbeat", "pods.yaml"
_TLS_FOLDER, _FLYTE_FOLDER = "/etc/wingbeat-tls", "/etc/flyte"
_USER = 65532
_SECURITY = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}


def _pod_security(*default: Any) -> Expr:
    """What Pod Security `restricted` requires, with `podSecurityContext` or else the keys and values of `default`."""
    given = value("podSecurityContext")
    required = call("dict", "runAsNonRoot", True, "seccompProfile", call("dict", "type", "RuntimeDefault"))
    unset = call("eq", call("toRawJson", given), "null")
    return call("mergeOverwrite", required, choose(unset, call("dict", *default), given))


def _pod_settings() -> Expr:
    """A stream of YAML documents, of which later ones win."""
    own, secret = value("pods"), value("storageSecret")
    user = choose(value("taskUser"), call("dict", "runAsUser", call("int", value("taskUser"))), call("dict"))
    restricted = text(
        f"default-pod-security-context: %s\ndefault-security-context: {json.dumps(_SECURITY)}\n---\n",
        call("toRawJson", call("mergeOverwrite", _pod_security("runAsUser", _USER), user)),
    )
    return text(
        "%s%s%s%s",
        let("podSecret", choose(secret, text('default-env-from-secrets: ["%s"]\n---\n', secret))),
        let("podAccount", choose(TASK_ACCOUNT, text('default-service-account: "%s"\n---\n', TASK_ACCOUNT))),
        let("podSecurity", choose(value("restrictedTasks"), restricted)),
        let("podValues", choose(own, choose(call('kindIs "string"', own), own, call("toRawJson", own)))),
    )


_PODS = let("pods", _pod_settings())
_SETTINGS = let("settings", choose(value("settings"), call("toRawJson", value("settings"))))
_ENABLED = call("merge", call("dict", "enabled", True), value("projects") | call("dict"))
_PROJECTS = let("projectsFile", choose(PROJECTS, call("toRawJson", _ENABLED)))
_FILES = _PODS | _SETTINGS | _PROJECTS
_CERTIFICATE = let("certificate", AUTH & ~INGRESS & value("tlsSecret"))
_FLYTE = value("flyte.configMap")
_DATABASE_FOLDER = "/etc/wingbeat-database"
_OWN_DATABASE = call("contains", '"name":"WINGBEAT_DATABASE"', call("toRawJson", value("env")))
_DATABASE_FILE = let("databaseFile", SERVE & value("databaseSecret") & ~_OWN_DATABASE)
"""Unlike a variable, a mounted Secret follows a rotated password."""
_DRAIN_UNSET = call("eq", call("toRawJson", value("appsDrainSeconds")), "null")
_DRAIN = let("drain", call("int", choose(_DRAIN_UNSET, choose(DISK, 10, 600), value("appsDrainSeconds"))))
"""600 is Knative's default limit for a request. With a disk, the next pod cannot start before this one has ended."""
_OWN_PRIORITY = value("createPriorityClass") & ~value("priorityClassName")
_PRIORITY_CLASS = let(
    "priorityClass", choose(_OWN_PRIORITY, text(f"{SERVER_PRIORITY}%s", NAMESPACE), value("priorityClassName"))
)
_PRIORITY = 100_000_000
"""Above what administrators usually give to workloads, and below the classes of Kubernetes itself."""
_STRATEGY = value("upgradeStrategy") | "surge"
_QUOTA = let("quota", Expr('(include "wingbeat.quota" .)', lambda scope: ""))
"""What `upgradeStrategy: auto` finds in the cluster, which only Helm can ask: see scripts/helm_chart.py."""
_SEVERAL = call("gt", REPLICAS, 1)
_REPLACE = let("replace", call("eq", _STRATEGY, "replace") | call("eq", _QUOTA, "full") | (_QUOTA & _SEVERAL))
_RECREATE = let("recreate", DISK | (_REPLACE & ~_SEVERAL))
_ENV = let("env", call("toRawJson", value("env")))


def _variable(name: str, content: Any, condition: Expr | None = None) -> Any:
    entry = {"name": f"WINGBEAT_{name}", "value": content}
    return When(condition, entry) if condition else entry


def _built_in_variables() -> list[Any]:
    ingress = let("ingressUrl", choose(INGRESS, text("https://%s", value("ingress.host"))))
    names = "wingbeat,wingbeat.%s,wingbeat.%s.svc,wingbeat.%s.svc.cluster.local,%s"
    if_set = {
        "STORAGE": value("storage"),
        "ENDPOINT": let("endpoint", value("endpoint") | choose(SERVE, text(f"http://wingbeat.%s:{PORT}", NAMESPACE))),
        # Not localhost, for which the SDK prints links with port 8080.
        "PUBLIC_URL": let("publicUrl", value("publicUrl") | ingress | choose(AUTH, f"https://127.0.0.1:{PORT}")),
        "DATA_ENDPOINT": value("dataUrl") | choose(~AUTH, ingress),
        "CONNECTORS": call("join", ",", value("connectors")),
        "APPS_URL": value("appsUrl"),
        "APPS_TLS_SECRET": value("appsTlsSecret"),
        "REGISTRY": value("registry"),
        "REGISTRY_SECRET": value("registrySecret"),
        "STORAGE_SECRET": PROJECTS & value("storageSecret"),
        "TASK_DATA_ENDPOINT": choose(PROJECTS, text(f"http://wingbeat.%s:{DATA_PORT}", NAMESPACE)),
        "BUILD_NAMESPACE": value("registry") & value("builds.existingNamespace"),
    }
    database = {"name": value("databaseSecret") | DATABASE_SECRET, "key": "url", "optional": ~value("databaseSecret")}
    return [
        {"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
        _variable("NAMESPACE", NAMESPACE),
        _variable("WEBHOOK_PORT", text("%d", call("int", value("webhookPort")))),
        *(_variable(name, content, content) for name, content in if_set.items()),
        _variable("PODS", f"{SETTINGS_FOLDER}/{SETTINGS_FILE}", _PODS),
        _variable("CONFIG", f"{SETTINGS_FOLDER}/wingbeat.yaml", _SETTINGS),
        _variable("PROJECTS", f"{SETTINGS_FOLDER}/projects.yaml", _PROJECTS),
        _variable("FLYTE_CONFIG", _FLYTE_FOLDER, _FLYTE),
        _variable("HOST", "0.0.0.0", SERVE),
        _variable(
            "ALLOW_HOST", text(names, NAMESPACE, NAMESPACE, NAMESPACE, call("join", ",", value("allowHosts"))), SERVE
        ),
        _variable("DATA_DIR", "/data", SERVE),
        _variable("SHUTDOWN_DELAY", "5", SERVE & ~DISK),
        _variable("DATABASE_ACTIONS", "true", SERVE & value("databaseActions")),
        _variable("DATABASE_FILE", f"{_DATABASE_FOLDER}/url", _DATABASE_FILE),
        _variable("REQUIRE_POSTGRESQL", "true", SERVE & value("databaseSecret")),
        _variable("AUTH", choose(AUTH, "true", "false"), SERVE),
        _variable("ALLOW_REMOTE", "true", SERVE & ~AUTH),
        _variable("TLS", "proxy", AUTH & INGRESS),
        _variable("TLS", f"{_TLS_FOLDER}/tls.crt", _CERTIFICATE),
        _variable("TLS_KEY", f"{_TLS_FOLDER}/tls.key", _CERTIFICATE),
        _variable("METRICS_PORT", str(HEALTH_PORT), SERVE & MONITORING),
        _variable("APPS_GATEWAY_PORT", str(GATEWAY_PORT), GATEWAY),
        _variable("APPS_GUARD_IMAGE", value("image"), GATEWAY),
        _variable("APPS_DRAIN_TIMEOUT", text("%d", _DRAIN), GATEWAY),
        When(SERVE, {"name": "WINGBEAT_DATABASE", "valueFrom": {"secretKeyRef": database}}),
    ]


def _name(variable: Any) -> str:
    return str((variable.node if isinstance(variable, When) else variable)["name"])


def _environment() -> list[Any]:
    """Server-side apply refuses duplicate names, so a variable of `env` takes the place of a built-in one."""
    kept = (When(~call("contains", f'"name":"{_name(each)}"', _ENV), each) for each in _built_in_variables())
    return [*kept, Each(value("env"))]


def free_settings() -> set[str]:
    """The keys allowed in `settings`. The chart's own variables and ports would override or contradict the others."""
    managed = {_name(each).removeprefix("WINGBEAT_").lower() for each in _built_in_variables()}
    return {*NAMES["serve"], *NAMES["controller"], *RETIRED_NAMES} - managed - {"port", "data_port"}


def _volumes() -> list[tuple[Expr, str, Json]]:
    """Each with its condition and mount path."""
    flyte = [{"configMap": {"name": _FLYTE}}, When(value("flyte.secret"), {"secret": {"name": value("flyte.secret")}})]
    return [
        (DISK, "/data", {"name": "data", "persistentVolumeClaim": {"claimName": NAME}}),
        (SERVE & ~DISK, "/data", {"name": "scratch", "emptyDir": {}}),
        (_FILES, SETTINGS_FOLDER, {"name": "settings", "configMap": {"name": NAME}}),
        (_CERTIFICATE, _TLS_FOLDER, {"name": "tls", "secret": {"secretName": value("tlsSecret")}}),
        (_DATABASE_FILE, _DATABASE_FOLDER, {"name": "database-url", "secret": {"secretName": value("databaseSecret")}}),
        (_FLYTE, _FLYTE_FOLDER, {"name": "flyte", "projected": {"sources": flyte}}),
    ]


def _container() -> Json:
    def probe(path: str, period: int, failures: int) -> Json:
        request = {"path": path, "port": choose(SERVE, "http", "health")}
        return {"httpGet": request, "periodSeconds": period, "timeoutSeconds": 6, "failureThreshold": failures}

    secret = value("storageSecret")
    return {
        "name": choose(SERVE, "server", "controller"),
        "image": value("image"),
        "args": ["wingbeat", value("mode")],
        "env": _environment(),
        "envFrom": When(
            secret | value("envFrom"), [When(secret, {"secretRef": {"name": secret}}), Each(value("envFrom"))]
        ),
        "ports": [
            When(SERVE, {"name": "http", "containerPort": PORT}),
            When(SERVE, {"name": "data", "containerPort": DATA_PORT}),
            When(GATEWAY, {"name": "apps", "containerPort": GATEWAY_PORT}),
            When(~SERVE | MONITORING, {"name": "health", "containerPort": HEALTH_PORT}),
            {"name": "webhook", "containerPort": value("webhookPort")},
        ],
        "startupProbe": probe("/healthz", 2, 300),  # A database migration may take minutes.
        "livenessProbe": probe("/healthz", 10, 3),
        "readinessProbe": probe("/readyz", 10, 3),
        "resources": value("resources"),
        "securityContext": {**_SECURITY, "readOnlyRootFilesystem": True},
        "volumeMounts": [
            {"name": "tmp", "mountPath": "/tmp"},
            *(When(condition, {"name": volume["name"], "mountPath": path}) for condition, path, volume in _volumes()),
            Each(value("volumeMounts")),
        ],
    }


def deployment() -> list[Any]:
    selector = {"matchLabels": LABELS}
    spread = {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "ScheduleAnyway"}
    pod = {
        "serviceAccountName": NAME,
        # A service named `wingbeat` would set WINGBEAT_PORT, which is an option of ours.
        "enableServiceLinks": False,
        # By default every mount would make the key files readable by the group.
        "securityContext": call(
            "mergeOverwrite",
            call("dict", "fsGroupChangePolicy", "OnRootMismatch"),
            _pod_security("runAsUser", _USER, "fsGroup", _USER),
        ),
        "terminationGracePeriodSeconds": call("add", 30, choose(GATEWAY, _DRAIN, 0)),
        # Counting the pods that a rollout replaces would leave all new ones on one node.
        "topologySpreadConstraints": [{**spread, "labelSelector": selector, "matchLabelKeys": ["pod-template-hash"]}],
        **{key: optional(key) for key in ("imagePullSecrets", "nodeSelector", "tolerations", "affinity")},
        "priorityClassName": When(_PRIORITY_CLASS, _PRIORITY_CLASS),
        "initContainers": optional("initContainers"),
        "containers": [_container(), Each(value("extraContainers"))],
        "volumes": [
            {"name": "tmp", "emptyDir": {}},
            *(When(condition, volume) for condition, _, volume in _volumes()),
            Each(value("volumes")),
        ],
    }
    # Changed settings alone would start no rollout.
    checksum = call("dict", "wingbeat.dev/settings", call("sha256sum", text("%s%s%s", _PODS, _SETTINGS, _PROJECTS)))
    metadata = {
        "labels": call("merge", call("dict", "app", NAME), value("podLabels")),
        "annotations": call("merge", checksum, value("podAnnotations")),
    }
    strategy = {
        "type": choose(_RECREATE, "Recreate", "RollingUpdate"),
        # A surge pod that a quota keeps refusing would put its ReplicaSet into a backoff of many minutes.
        "rollingUpdate": When(
            ~_RECREATE, {"maxUnavailable": choose(_REPLACE, 1, 0), "maxSurge": choose(_REPLACE, 0, 1)}
        ),
    }
    priority = resource(
        "scheduling.k8s.io/v1",
        "PriorityClass",
        {"name": _PRIORITY_CLASS, "namespace": None},
        value=_PRIORITY,
        description="Only for Wingbeat's own pods, so that tasks cannot take their place.",
    )
    spec = {
        "replicas": REPLICAS,
        "strategy": strategy,
        "selector": selector,
        "template": {"metadata": metadata, "spec": pod},
    }
    files = {
        SETTINGS_FILE: When(_PODS, _PODS),
        "wingbeat.yaml": When(_SETTINGS, _SETTINGS),
        "projects.yaml": When(_PROJECTS, _PROJECTS),
    }
    disk = {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": optional("persistence.storageClass"),
        "resources": {"requests": {"storage": value("persistence.size")}},
    }
    budget = {"maxUnavailable": 1, "unhealthyPodEvictionPolicy": "AlwaysAllow", "selector": selector}
    return [
        When(_OWN_PRIORITY, priority),
        When(_FILES, resource("v1", "ConfigMap", data=files)),
        When(DISK, resource("v1", "PersistentVolumeClaim", {"annotations": KEEP}, spec=disk)),
        resource("apps/v1", "Deployment", spec=spec),
        When(
            value("disruptionBudget") & _SEVERAL,
            resource("policy/v1", "PodDisruptionBudget", spec=budget),
        ),
    ]
