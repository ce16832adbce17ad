"""Service accounts and their permissions."""

from __future__ import annotations

from typing import Any

from wingbeat.resources.crd import GROUP, PLURAL
from wingbeat.server.kubernetes.chart.common import KEEP, NAME, SERVE, TASK_ACCOUNT, resource
from wingbeat.server.kubernetes.chart.template import NAMESPACE, When, call, optional, text, value
from wingbeat.server.kubernetes.chart.values import Json

RBAC = "rbac.authorization.k8s.io"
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
    # Its own, which owns pods that have no TaskAction object.
    ("", ("namespaces",), ("get",)),
    ("", ("events",), ("list", "create", "patch")),
    ("", ("resourcequotas",), ("list",)),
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
    # To notice that a result depended on one that has changed.
    ("", ("configmaps",), ("get",)),
    ("metrics.k8s.io", ("pods",), ("list",)),
)
"""The same for the whole back end."""

APP_RULES: Rules = (
    (
        "serving.knative.dev",
        ("services", "routes", "domainmappings"),
        ("get", "list", "watch", "create", "update", "patch", "delete"),
    ),
    ("serving.knative.dev", ("revisions",), ("list", "watch", "patch", "delete")),
    ("networking.internal.knative.dev", ("ingresses",), ("list", "watch", "create", "patch", "delete")),
    # A copy of the gateway's Service for each host name.
    ("", ("services",), ("get", "create", "patch")),
)
"""What it asks for besides where it serves apps."""

DEPLOYMENT_RULES: Rules = (("apps", ("deployments",), ("get",)),)

KUEUE_RULES: Rules = (("kueue.x-k8s.io", ("workloads",), ("list", "watch")),)

BUILD_RULES: Rules = (
    ("", ("pods",), ("get", "list", "watch", "create", "patch", "delete")),
    ("", ("pods/log", "podtemplates", "namespaces"), ("get",)),
    ("", ("events",), ("list",)),
    ("", ("secrets",), ("create", "delete")),
    ("metrics.k8s.io", ("pods",), ("list",)),
)
"""In the build namespace."""

PROJECT_RULES: Rules = (
    *(rule for rule in SERVE_RULES if rule[0] not in (GROUP, "coordination.k8s.io")),
    ("", ("serviceaccounts",), ("get",)),
    # The names by which a project finds its apps.
    ("", ("services",), ("list", "create", "patch", "delete")),
)
"""In each project's namespace."""

TEMPLATE_KINDS = {
    "ConfigMap": ("", "configmaps"),
    "LimitRange": ("", "limitranges"),
    "LocalQueue": ("kueue.x-k8s.io", "localqueues"),
    "NetworkPolicy": ("networking.k8s.io", "networkpolicies"),
    "PersistentVolumeClaim": ("", "persistentvolumeclaims"),
    "PodTemplate": ("", "podtemplates"),
    "ResourceQuota": ("", "resourcequotas"),
    "ServiceAccount": ("", "serviceaccounts"),
}
"""What it applies there, with API group and resource."""


def policy_rules(rules: Rules) -> list[Json]:
    return [{"apiGroups": [group], "resources": list(names), "verbs": list(verbs)} for group, names, verbs in rules]


def grant(kind: str, metadata: Json, rules: list[Any]) -> list[Json]:
    """A Role or ClusterRole, bound to Wingbeat's account."""
    role = {"apiGroup": RBAC, "kind": kind, "name": metadata["name"]}
    subjects = [{"kind": "ServiceAccount", "name": NAME, "namespace": NAMESPACE}]
    return [
        resource(f"{RBAC}/v1", kind, metadata, rules=rules),
        resource(f"{RBAC}/v1", f"{kind}Binding", metadata, roleRef=role, subjects=subjects),
    ]


def own_deployment_rule() -> Json:
    """To see that a quota refuses one of its replicas."""
    return {**policy_rules(DEPLOYMENT_RULES)[0], "resourceNames": [NAME]}


def optional_rules() -> list[When]:
    return [
        *(When(value("appsUrl"), rule) for rule in policy_rules(APP_RULES)),
        *(When(call("hasKey", value("settings") | call("dict"), "kueue"), rule) for rule in policy_rules(KUEUE_RULES)),
    ]


def _cleanup() -> list[Json]:
    """It outlasts an uninstall, so that the stopping server can see that and remove the finalizers of its pods."""
    own = {"apiGroups": ["apps"], "resources": ["deployments"], "resourceNames": [NAME], "verbs": ["get"]}
    rules = policy_rules((("", ("pods",), ("get", "list", "patch")),))
    return grant("Role", {"name": text("%s-cleanup", NAME), "annotations": KEEP}, [*rules, own])


def accounts() -> list[Any]:
    tasks = {"name": TASK_ACCOUNT, "annotations": optional("taskServiceAccount.annotations")}
    kept = call("dict", *(part for pair in KEEP.items() for part in pair))
    rules = [
        *policy_rules(RULES),
        own_deployment_rule(),
        *(When(SERVE, rule) for rule in policy_rules(SERVE_RULES[len(RULES) :])),
        *optional_rules(),
    ]
    return [
        resource("v1", "ServiceAccount", {"annotations": call("merge", kept, value("serviceAccount.annotations"))}),
        When(TASK_ACCOUNT & value("taskServiceAccount.create"), resource("v1", "ServiceAccount", tasks)),
        *grant("Role", {"name": NAME}, rules),
        *_cleanup(),
    ]
