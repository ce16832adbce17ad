"""What an operator sets for all pods. Names and defaults are those of `plugins.k8s` in Flyte's own configuration."""

from __future__ import annotations

from typing import Any

import msgspec

from wingbeat.plugins.common.references import escape, escape_around_references

Json = dict[str, Any]
"""A part of a Kubernetes object, as its JSON."""


class AcceleratorClass(msgspec.Struct, frozen=True, kw_only=True, rename="kebab"):
    resource_name: str
    device_node_label: str = ""
    partition_size_node_label: str = ""


ACCELERATORS = {
    "NVIDIA_GPU": AcceleratorClass(resource_name="nvidia.com/gpu"),
    "GOOGLE_TPU": AcceleratorClass(
        resource_name="google.com/tpu",
        device_node_label="cloud.google.com/gke-tpu-accelerator",
        partition_size_node_label="cloud.google.com/gke-tpu-topology",
    ),
    "AMAZON_NEURON": AcceleratorClass(resource_name="aws.amazon.com/neuron"),
    "AMD_GPU": AcceleratorClass(resource_name="amd.com/gpu"),
    "HABANA_GAUDI": AcceleratorClass(resource_name="habana.ai/gaudi"),
}

_ANNOTATIONS = {"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"}


class CoPilot(msgspec.Struct, frozen=True, kw_only=True, rename="kebab", forbid_unknown_fields=True):
    """Of the two containers that move inputs and outputs of a raw container."""

    image: str = "ghcr.io/flyteorg/flyte:py3.12-v2.12.1"
    """Any with `python` and the SDK."""
    cpu: str = "500m"
    memory: str = "512Mi"
    timeout: int = 3600
    """Seconds that the outputs may take."""


class PodSettings(msgspec.Struct, frozen=True, kw_only=True, rename="kebab", forbid_unknown_fields=True):
    """Quantities are Kubernetes' (`500m`, `1Gi`), times are seconds."""

    default_cpus: str = "1000m"
    default_memory: str = "1024Mi"
    limits: dict[str, str] = {}
    """The most that a container may ask for, by resource; more is cut to it. Without an entry: no limit."""

    default_env_vars: dict[str, str] = {}
    default_env_vars_from_env: dict[str, str] = {}
    """Variable in the pod -> the server's variable that has its value."""
    expand_references: bool = False
    """Whether Kubernetes expands `$(NAME)` in the `env_vars` and commands of tasks and apps, as under Flyte. If not,
    they arrive unchanged, as on one machine. Pod templates are always expanded, and inputs never."""
    default_env_from_secrets: list[str] = []
    default_env_from_configmaps: list[str] = []
    default_labels: dict[str, str] = {}
    default_annotations: dict[str, str] = msgspec.field(default_factory=lambda: dict(_ANNOTATIONS))

    default_service_account: str = ""
    scheduler_name: str = ""
    image_pull_policy: str = ""
    image_pull_secrets: dict[str, str] = {}
    """By registry or repository prefix: the Secret for pods that use an image below it."""
    enable_host_networking_pod: bool = False
    default_pod_dns_config: Json | None = None
    default_pod_security_context: Json | None = None
    default_security_context: Json | None = None
    default_pod_template_name: str = ""

    default_node_selector: dict[str, str] = {}
    interruptible_node_selector: dict[str, str] = {}
    default_affinity: Json | None = None
    interruptible_node_selector_requirement: Json | None = None
    """A requirement (`key`, `operator`, `values`) that interruptible pods have of their node; the next one is for the
    others."""
    non_interruptible_node_selector_requirement: Json | None = None
    on_demand_after_relaunches: int = 3
    """An interruptible task runs on regular nodes after so many relaunches, and on its last retry. 0: never."""
    default_tolerations: list[Json] = []
    interruptible_tolerations: list[Json] = []
    resource_tolerations: dict[str, list[Json]] = {}
    """By resource: for pods that ask for it."""

    accelerator_devices: dict[str, str] = {}
    """Names of devices as tasks have them to those of the nodes' labels, without regard to case."""
    accelerator_classes: dict[str, AcceleratorClass] = msgspec.field(default_factory=lambda: dict(ACCELERATORS))
    gpu_device_node_label: str = "k8s.amazonaws.com/accelerator"
    gpu_partition_size_node_label: str = "k8s.amazonaws.com/gpu-partition-size"
    """Both apply to classes without a label of their own."""
    gpu_unpartitioned_node_selector_requirement: Json | None = None
    gpu_unpartitioned_toleration: Json | None = None

    disable_inject_owner_references: bool = False
    """For pods that are not where their TaskActions are: in another cluster, or another namespace."""
    inject_finalizer: bool = True
    """Keep a deleted pod until its final status is recorded. Without that, a task whose pod goes while no replica
    leads is run again."""
    delete_finished_pods: bool = False
    """At the end of the attempt. Otherwise they stay until the action is collected, unless a quota counts them."""

    co_pilot: CoPilot = CoPilot()

    create_container_error_grace_period: float = 180.0
    create_container_config_error_grace_period: float = 0.0
    image_pull_backoff_grace_period: float = 180.0
    unknown_reason_grace_period: float = 180.0
    """How long a container may wait for a reason that is not known here."""
    pod_pending_timeout: float = 0.0
    """How long a pod may wait for a node, and then for its containers; 0: as long as it takes (nodes may have to be
    started, and images are large)."""
    lost_node_timeout: float | None = None
    """How long a pod stays on an unreachable node before it is evicted and force-deleted. Unset: the cluster's default
    toleration, usually 300. 0: never force a deletion."""
    share_pods: bool = True
    """Tasks of reusable environments (`flyte.ReusePolicy`) share pods; False: each has one of its own."""
    replay: bool | None = None
    """Whether every task gets the hooks with which a relaunched parent repeats no finished work. Unset: true under
    `serve`, and false under `controller`, whose pods then stay as Flyte's executor makes them."""
    secrets_webhook: bool = False
    """A webhook in the cluster puts secrets into pods that carry Flyte's annotations for it."""

    def argument(self, text: str) -> str:
        """A word of a task's or app's own command, in the syntax of Kubernetes."""
        return text if self.expand_references else escape(text)

    def variable(self, text: str) -> str:
        """The same for a value of its `env_vars`."""
        return escape_around_references(text) if self.expand_references else escape(text)

    def accelerator(self, device_class: str) -> AcceleratorClass:
        found = self.accelerator_classes.get(device_class) or ACCELERATORS.get(device_class, ACCELERATORS["NVIDIA_GPU"])
        return AcceleratorClass(
            resource_name=found.resource_name,
            device_node_label=found.device_node_label or self.gpu_device_node_label,
            partition_size_node_label=found.partition_size_node_label or self.gpu_partition_size_node_label,
        )
