"""Tasks as Kubernetes pods. Needs `wingbeat[kubernetes]`."""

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
