"""What happens to each field that is not simply implemented. A field outside the baseline with no rule is a warning.

Refuse a field only if ignoring it changes where or what runs, and no request with it runs correctly on a released SDK.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import Any

import msgspec
from flyteidl2.settings.settings_definition_pb2 import StringSetting
from google.protobuf.message import DecodeError

from wingbeat.execution.debugging import DEBUG_REFUSED, SSH_VARIABLE, debug_variable
from wingbeat.execution.fields.baseline import BASELINE


class Mode(enum.Flag):
    """Where the request would run."""

    MACHINE = enum.auto()
    PODS = enum.auto()
    KNATIVE = enum.auto()
    SLURM = enum.auto()
    """Together with MACHINE."""


_KUBERNETES = Mode.PODS | Mode.KNATIVE


class Rule(msgspec.Struct, frozen=True):
    field: str
    """`package.Message.field`, without `flyteidl2.`."""
    number: int
    """Identifies the field when the installed flyteidl2 does not have it."""
    what: str = ""
    """The user's name for it, where `{}` is the value. Empty accepts the field silently."""
    why: str = ""
    refuse: bool = False
    modes: Mode = Mode.MACHINE | _KUBERNETES
    when: Callable[[Any], bool] = bool
    """Whether a value matters. It is parsed, or raw (bytes or a number), or from JSON."""
    unless: Mode | None = None


def _other_than(*harmless: object) -> Callable[[Any], bool]:
    return lambda value: value not in harmless


def _new_value(name: str) -> Callable[[Any], bool]:
    return lambda value: value not in BASELINE[f"flyteidl2.{name}"]


def _has_interconnect(custom: Any) -> bool:
    return "interconnect" in custom and "nprocPerNode" in custom and custom["interconnect"] != "TCP"


def _has_text(setting: Any) -> bool:
    """Whether a `StringSetting` has a value, as opposed to being inherited or unset."""
    if isinstance(setting, dict):
        return bool(setting.get("stringValue") or setting.get("string_value"))
    try:
        return bool(StringSetting.FromString(setting).string_value)
    except (DecodeError, TypeError):
        return True


_ONE_CLUSTER = "this server has one cluster, and everything runs there"
_ONE_NAMESPACE = "the administrator assigns namespaces, to the server or to each project; remove it"
_NO_KUBERNETES = "it applies only on Kubernetes"
_ANY_GPU = "any NVIDIA GPU is assigned, as a whole"
_NO_IDENTITY = "no such credentials are provided; use a secret or a Kubernetes service account"
_NAMED_POOL = _other_than("default")


def _namespace(field: str, number: int, when: Callable[[Any], bool] = bool) -> tuple[Rule, Rule]:
    what = "the Kubernetes namespace"
    return (
        Rule(field, number, what, _ONE_NAMESPACE, refuse=True, modes=_KUBERNETES, when=when),
        Rule(field, number, what, _NO_KUBERNETES, modes=Mode.MACHINE, when=when),
    )


RULES = (
    # Where it runs
    *_namespace("task.RunSpec.k8s_metadata", 21),
    *_namespace("app.Spec.k8s_metadata", 17),
    *_namespace("settings.SecuritySettings.kubernetes_namespace", 2, _has_text),
    Rule("task.RunSpec.cluster_pool", 16, "cluster pool {}", _ONE_CLUSTER, when=_NAMED_POOL),
    Rule("app.Spec.cluster_pool", 6, "cluster pool {}", _ONE_CLUSTER, when=_NAMED_POOL, unless=Mode.SLURM),
    Rule("app.Spec.cluster", 16, "cluster {}", _ONE_CLUSTER),
    Rule(
        "common.ClusterPoolIdentifier.name",
        2,
        "cluster pool {}",
        "this server has one cluster, so all pools share the organization's secrets",
        when=_NAMED_POOL,
    ),
    Rule(
        "core.TaskTemplate.worker_kind",
        20,
        "worker kind {}",
        "the task would run without that isolation; remove it, or set runtimeClassName in a pod template",
        refuse=True,
        when=_other_than(3, "WORKER_KIND_REUSABLE", 1, "WORKER_KIND_SANDBOX"),
    ),
    Rule(
        "core.TaskTemplate.worker_kind",
        20,
        "worker kind {}",
        "no worker here runs a @flyte.orchestrator.task; use @env.orchestrator.task or an ordinary task, and set "
        "WINGBEAT_SUSPEND_AFTER to free its process or pod while it waits",
        refuse=True,
        when=lambda kind: kind in (1, "WORKER_KIND_SANDBOX"),
    ),
    Rule("core.Container.architecture", 10, "architecture {}", "select nodes with a pod template"),
    Rule(
        "task.RunSpec.envs",
        3,
        "debugging over SSH (_F_E_SSH)",
        DEBUG_REFUSED,
        refuse=True,
        modes=Mode.MACHINE,
        when=lambda envs: bool(debug_variable({pair.key: pair.value for pair in envs.values}, [SSH_VARIABLE])),
    ),
    # Devices
    Rule("core.GPUAccelerator.device", 1, "accelerator type {}", _ANY_GPU, modes=Mode.MACHINE, unless=Mode.SLURM),
    Rule(
        "core.GPUAccelerator.partition_size",
        3,
        "accelerator partition {}",
        _ANY_GPU,
        modes=Mode.MACHINE,
        unless=Mode.SLURM,
    ),
    Rule("core.GPUAccelerator.device_class", 4, "device class {}", _ANY_GPU, modes=Mode.MACHINE),
    Rule(
        "core.GPUAccelerator.device_class",
        4,
        "device class {}",
        "pods cannot request it; choose another accelerator in flyte.Resources",
        refuse=True,
        modes=_KUBERNETES,
        when=_new_value("core.GPUAccelerator.DeviceClass"),
    ),
    Rule("core.SharedMemory.size_limit", 3, "shared memory size {}", "/dev/shm is not resized", modes=Mode.MACHINE),
    Rule("core.TaskTemplate.custom", 5, "the interconnect", "nodes communicate over TCP", when=_has_interconnect),
    # Identity
    Rule("core.Identity.iam_role", 1, "IAM role {}", _NO_IDENTITY),
    Rule("core.Identity.k8s_service_account", 2, "service account {}", _NO_KUBERNETES, modes=Mode.MACHINE),
    Rule("core.Identity.oauth2_client", 3, "the OAuth2 client", _NO_IDENTITY),
    Rule("core.SecurityContext.tokens", 3, "the OAuth2 token request", _NO_IDENTITY),
    # What runs
    Rule("task.Recover.fork", 4),  # Every recovery compares code and inputs.
    Rule(
        "task.TriggerAutomationSpec.type",
        1,
        "trigger type {}",
        "the trigger would never fire; use a schedule or an artifact trigger",
        refuse=True,
        when=_new_value("task.TriggerAutomationSpecType"),
    ),
    Rule("task.RunSpec.default_settings", 20, "RunSpec.default_settings", "the project's stored settings apply"),
    Rule("core.DataLoadingConfig.io_strategy", 5, "the I/O strategy", "data is copied before and after the task"),
    Rule("settings.Settings.observability", 10, "the log retention setting", "logs are kept as long as their run"),
    Rule(
        "workflow.ListActionsRequest.queue_id",
        3,
        "filtering by queue",
        "the actions of all queues would be listed; remove the filter",
        refuse=True,
    ),
    # Implemented with `newer_text`
    Rule("task.TaskTriggerSpec.task_version", 6),
    Rule("core.ReusePolicy.name", 7),
    Rule("core.ReusePolicy.version", 8),
    # Status that a server fills in
    Rule("actions.Action.override_applied", 11),
    Rule("actions.Action.created_by", 12),
    Rule("actions.Action.trigger", 13),
)


def _plain(name: str) -> str:
    """The same for a field's name in protobuf and in JSON."""
    return name.replace("_", "").lower()


def _index() -> dict[tuple[str, int | str], list[Rule]]:
    index: dict[tuple[str, int | str], list[Rule]] = {}
    for rule in RULES:
        message, _, name = f"flyteidl2.{rule.field}".rpartition(".")
        for key in (rule.number, _plain(name)):
            index.setdefault((message, key), []).append(rule)
    return index


_INDEX = _index()


def rules_for(message: str, field: int | str) -> list[Rule]:
    """By the message's full name, and the field's number or name."""
    return _INDEX.get((message, _plain(field) if isinstance(field, str) else field), [])
