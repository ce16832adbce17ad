"""All objects of an installation, and the combinations of values that are refused."""

from __future__ import annotations

from difflib import get_close_matches
from typing import Any

import msgspec

from wingbeat.resources.crd import definition
from wingbeat.server.kubernetes.chart.builds import builds
from wingbeat.server.kubernetes.chart.common import (
    AUTH,
    DISK,
    GATEWAY,
    INGRESS,
    KEEP,
    PROJECTS,
    PROJECTS_BY_DEFAULT,
    REPLICAS,
    SERVE,
    TASK_ACCOUNT,
)
from wingbeat.server.kubernetes.chart.deployment import deployment, free_settings
from wingbeat.server.kubernetes.chart.monitoring import monitoring
from wingbeat.server.kubernetes.chart.network import services, webhook
from wingbeat.server.kubernetes.chart.projects import projects
from wingbeat.server.kubernetes.chart.rbac import accounts
from wingbeat.server.kubernetes.chart.template import When, call, resolve, value
from wingbeat.server.kubernetes.chart.values import Json, Values

_FLYTE, _STORAGE = value("flyte.configMap"), value("storage")
CHOOSE_NAMESPACES = (
    "Set `projects.enabled` to true once the projects' namespaces get that too (docs/kubernetes/projects.md), or to "
    "false to keep one namespace"
)
_POD_OBJECTS = (
    *("default-env-from-secrets", "default-env-from-configmaps", "image-pull-secrets"),
    *("default-service-account", "default-pod-template-name", "enable-host-networking-pod"),
)
_NAMESPACED = {
    "a volume as `storage`": call("hasPrefix", "/", _STORAGE) | call("hasPrefix", "file:", _STORAGE),
    "`taskServiceAccount`": TASK_ACCOUNT,
    "`registrySecret`": value("registrySecret"),
    "`settings.kueue`": call("hasKey", value("settings") | call("dict"), "kueue"),
    **{f"`pods.{key}`": call("contains", key, call("toRawJson", value("pods"))) for key in _POD_OBJECTS},
}
"""Values on which tasks depend, and which by themselves hold only in Wingbeat's namespace."""
REFUSED = (
    (~value("image"), "set `image` (--image)"),
    (~value("storage") & ~_FLYTE, "set `storage` (--storage), such as s3://bucket/prefix"),
    (
        _STORAGE & ~call("contains", "://", _STORAGE) & ~call("hasPrefix", "/", _STORAGE),
        "`storage` must be a URI, such as s3://bucket/prefix, or the absolute path of a shared volume",
    ),
    (~SERVE & ~value("endpoint") & ~_FLYTE, "the controller needs `endpoint` (--endpoint) or `flyte.configMap`"),
    (SERVE & _FLYTE, "`flyte.configMap` needs `mode: controller`"),
    (
        ~SERVE & (INGRESS | value("appsUrl") | value("databaseSecret")),
        "an Ingress, apps and a database need `mode: serve` (--serve)",
    ),
    (
        DISK & call("gt", REPLICAS, 1),
        "several replicas need PostgreSQL and no volume: set `databaseSecret` (--database-secret)",
    ),
    (
        call("gt", call("int", value("webhookPort")), 8079) & call("gt", 8100, call("int", value("webhookPort"))),
        "`webhookPort` must be outside 8080 to 8099, where Wingbeat's other ports are",
    ),
    (
        value("appsTlsSecret") & ~(GATEWAY & call("hasPrefix", "https:", value("appsUrl"))),
        "`appsTlsSecret` needs an `appsUrl` that starts with https://, and the gateway",
    ),
    (value("registry") & ~SERVE, "`registry` needs `mode: serve` (--serve)"),
    (value("registrySecret") & ~value("registry"), "`registrySecret` needs `registry`"),
    (value("registry") & ~value("builds.image"), "set `builds.image`, built from deploy/builder.Containerfile"),
    (PROJECTS & ~SERVE, "`projects` needs `mode: serve` (--serve)"),
    (
        PROJECTS & value("appsUrl") & ~GATEWAY,
        "with `projects`, apps need the gateway: remove `appsGateway: false`, or set `projects.enabled` to false",
    ),
    *(
        (
            PROJECTS_BY_DEFAULT & is_set,
            f"tasks run in their projects' namespaces, which lack {what}. {CHOOSE_NAMESPACES}",
        )
        for what, is_set in _NAMESPACED.items()
    ),
    (INGRESS & ~value("ingress.host"), "set `ingress.host`"),
    (value("tlsSecret") & ~AUTH & ~INGRESS, "`tlsSecret` needs `auth` or an Ingress"),
    (AUTH & call("hasPrefix", "http:", value("publicUrl")), "with `auth`, `publicUrl` must start with https://"),
    (AUTH & call("hasPrefix", "http:", value("dataUrl")), "with `auth`, `dataUrl` must start with https://"),
)


def templates() -> dict[str, list[Any]]:
    """By file name, in the order in which they are applied."""
    crd = definition()
    crd["metadata"]["annotations"] = KEEP
    return {
        "crd": [When(value("crd"), crd)],
        "rbac": accounts(),
        "builds": builds(),
        "projects": projects(),
        "webhook": webhook(),
        "deployment": deployment(),
        "network": services(),
        "monitoring": monitoring(),
    }


def render(values: Values, namespace: str) -> list[Json]:
    """What `helm template` prints for the same values. Raises ValueError."""
    if unknown := sorted(values.settings.keys() - free_settings()):
        hint = "".join(f"; did you mean {near}?" for near in get_close_matches(unknown[0], free_settings(), 1, 0.8))
        raise ValueError(f"`settings` cannot set {', '.join(unknown)}: misspelled, or set by another value{hint}")
    scope = {"Values": msgspec.to_builtins(values), "Release": {"Namespace": namespace}}
    if refused := [message for condition, message in REFUSED if condition.evaluate(scope)]:
        raise ValueError("; ".join(refused))
    return [each for objects in templates().values() for each in resolve(objects, scope)]
