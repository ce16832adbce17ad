"""The namespace in which images are built, and the template of its pods."""

from __future__ import annotations

from typing import Any

from wingbeat.server.kubernetes.chart.common import BUILD_NAMESPACE, resource
from wingbeat.server.kubernetes.chart.rbac import BUILD_RULES, grant, policy_rules
from wingbeat.server.kubernetes.chart.template import Each, When, call, optional, value

BUILDER = "wingbeat-builder"
_UNCONFINED = call("dict", "type", "Unconfined")
_SECURITY = call(
    "dict",
    *("runAsUser", 0),
    # Buildah mounts layers in a user namespace of its own, which the default profiles forbid.
    *("seccompProfile", _UNCONFINED, "appArmorProfile", _UNCONFINED),
    # Mapping root into that namespace needs it, and CRI-O does not grant it by default.
    *("capabilities", call("dict", "add", call("list", "SETFCAP"))),
)


def builds() -> list[Any]:
    there = {"name": BUILDER, "namespace": BUILD_NAMESPACE}
    container = {
        "name": "build",
        "image": value("builds.image"),
        "env": optional("builds.env"),
        "resources": value("builds.resources"),
        "securityContext": call("mergeOverwrite", _SECURITY, value("builds.securityContext") | call("dict")),
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "volumeMounts": [{"name": "layers", "mountPath": "/var/lib/containers"}, Each(value("builds.volumeMounts"))],
    }
    pod = {
        "serviceAccountName": BUILDER,
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "terminationGracePeriodSeconds": 1,
        **{key: optional(f"builds.{key}") for key in ("nodeSelector", "tolerations", "runtimeClassName")},
        "containers": [container],
        "volumes": [{"name": "layers", "emptyDir": {}}, Each(value("builds.volumes"))],
    }
    metadata = {
        "labels": optional("builds.podLabels"),
        "annotations": {"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"},
    }
    level = {"pod-security.kubernetes.io/enforce": "privileged"}
    objects = [
        When(
            ~value("builds.existingNamespace"),
            resource("v1", "Namespace", {"name": BUILD_NAMESPACE, "namespace": None, "labels": level}),
        ),
        resource("v1", "ServiceAccount", {**there, "annotations": optional("builds.serviceAccount.annotations")}),
        resource("v1", "PodTemplate", there, template={"metadata": metadata, "spec": pod}),
        *grant("Role", {"name": "wingbeat-builds", "namespace": BUILD_NAMESPACE}, policy_rules(BUILD_RULES)),
    ]
    return [When(value("registry"), each) for each in objects]
