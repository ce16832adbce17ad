"""Turns Knative's validation errors into messages with the command that lifts the limit. Pure."""

from __future__ import annotations

import json
import re

from wingbeat.apps.backend import Revision
from wingbeat.kubernetes import ApiError

_WRAPPED = re.compile(r'^admission webhook "[^"]*" denied the request: (validation failed: )?')
_TIMEOUT = re.compile(r"expected 0 <= (\d+) <= (\d+): .*timeoutSeconds")
_FIELDS = "affinity tolerations nodeSelector securityContext runtimeClassName priorityClassName schedulerName "
_FIELDS += "topologySpreadConstraints hostAliases dnsPolicy dnsConfig shareProcessNamespace"
_FLAGS = {
    **{rf"template\.spec\.{name}\b": f"kubernetes.podspec-{name.lower()}" for name in _FIELDS.split()},
    r"valueFrom\.(fieldRef|resourceFieldRef)": "kubernetes.podspec-fieldref",
    r"capabilities\.add": "kubernetes.containerspec-addcapabilities",
    "init-containers is off": "kubernetes.podspec-init-containers",
    "multi-container is off": "multi-container",
    "Persistent volume claim support": "kubernetes.podspec-persistent-volume-claim",
    "Persistent volume write support": "kubernetes.podspec-persistent-volume-write",
    "EmptyDir volume support": "kubernetes.podspec-volumes-emptydir",
    "HostPath volume support": "kubernetes.podspec-volumes-hostpath",
    "CSI volume support": "kubernetes.podspec-volumes-csi",
    "Image volume support": "kubernetes.podspec-volumes-image",
}
"""The feature flag that each error is about."""
_DISALLOWED = re.compile(r"^(must not set the field\(s\):.*|.* (support is disabled|is off),.*)$", re.MULTILINE)


def patch_command(config: str, data: dict[str, str | None]) -> str:
    """A merge patch, which leaves the ConfigMap's other keys alone."""
    return f"kubectl patch configmap config-{config} -n knative-serving --type merge -p '{json.dumps({'data': data})}'"


def maximum_timeout(error: ApiError) -> int | None:
    """The cluster's limit, if the error is about `timeoutSeconds`."""
    match = _TIMEOUT.search(error.message)
    return int(match[2]) if match else None


def refusal(revision: Revision, error: ApiError) -> str:
    text, name = _WRAPPED.sub("", error.message), revision.app.name
    again = "Then deploy it again"
    if match := _TIMEOUT.search(text):
        command = patch_command("defaults", {"max-revision-timeout-seconds": match[1]})
        return (
            f"the request timeout of the app {name!r} is {match[1]} s; this cluster allows up to {match[2]} s: lower "
            f"it, or ask the cluster administrator to run\n  {command}\n{again}"
        )
    disallowed = "\n".join(match[0] for match in _DISALLOWED.finditer(text))
    if flags := [flag for pattern, flag in _FLAGS.items() if re.search(pattern, disallowed)]:
        command = patch_command("features", dict.fromkeys(flags, "enabled"))
        return (
            f"the cluster rejected the app {name!r}: {text}. Its GPU, its pod template or the server's pod settings "
            f"need Knative features that are off; ask the cluster administrator to run\n  {command}\n{again}"
        )
    return f"the cluster rejected the app {name!r}: {text}. Fix that, then deploy it again"
