"""Tasks as Kubernetes pods. Needs `wingbeat[kubernetes]`.

1. `build.py` turns the task and the pod settings into a Pod, which `plugin.py` creates. Each launch has a fixed name,
   so a new leader finds the pod instead of starting another. `platform.py` gives task pods, operator pods and apps
   their credentials, security context and placement.
2. If the task has secrets, the API server calls `server/kubernetes/webhook.py`, which adds references to them.
3. `watch.py` requeues the action when its pod changes, and `classify.py` derives its phase.
4. When the pod ends, `ending.py` reports the cause, and the attempt contract reads the result from the bucket.
   `server/kubernetes/log_archive.py` has saved the log there. `masking.py` masks secrets in both.
5. Once the outcome is stored, the plugin removes the pod's finalizer.

A terminating pod can still save a checkpoint, so a relaunch looks for the newest one again once that pod has ended.
"""

from wingbeat.plugins.pod.build import LABEL_ATTEMPT, LABEL_GENERATION, LABEL_MANAGED, build_pod
from wingbeat.plugins.pod.classify import Verdict, classify, disruption
from wingbeat.plugins.pod.launches import Cluster, KubernetesPlugin, NotYet, primary_of, refused
from wingbeat.plugins.pod.names import label_value, legal_name, service_name
from wingbeat.plugins.pod.platform import accelerator_class, apply_platform
from wingbeat.plugins.pod.plugin import PodPlugin
from wingbeat.plugins.pod.pods import (
    LABEL_ACTION,
    LABEL_HELPER,
    LABEL_POOL,
    Condition,
    Metadata,
    Owner,
    Pod,
    decode_pod,
)
from wingbeat.plugins.pod.resources import from_template, renamed
from wingbeat.plugins.pod.roles import Role
from wingbeat.plugins.pod.secrets import LABEL_SECRETS, NO_WEBHOOK, annotated_secrets, give_secrets, secret_annotations
from wingbeat.plugins.pod.settings import AcceleratorClass, CoPilot, PodSettings
from wingbeat.plugins.pod.targets import plain

__all__ = [
    "LABEL_ACTION",
    "LABEL_ATTEMPT",
    "LABEL_GENERATION",
    "LABEL_HELPER",
    "LABEL_MANAGED",
    "LABEL_POOL",
    "LABEL_SECRETS",
    "NO_WEBHOOK",
    "AcceleratorClass",
    "Cluster",
    "CoPilot",
    "Condition",
    "KubernetesPlugin",
    "Metadata",
    "NotYet",
    "Owner",
    "Pod",
    "PodPlugin",
    "PodSettings",
    "Role",
    "Verdict",
    "accelerator_class",
    "annotated_secrets",
    "apply_platform",
    "build_pod",
    "classify",
    "decode_pod",
    "disruption",
    "from_template",
    "give_secrets",
    "label_value",
    "legal_name",
    "plain",
    "primary_of",
    "refused",
    "renamed",
    "secret_annotations",
    "service_name",
]
