"""Which nodes a pod may run on: tolerations, selectors, affinity, accelerators. Pure; changes what it is given."""

from __future__ import annotations

import copy
import re
from typing import Any

from wingbeat.plugins.pod.settings import AcceleratorClass, Json, PodSettings

_MIG = re.compile(r"(\d+)g\.\d+gb")
LABEL_SLICES = "platform.union.ai/gpu-partition-slices"
_VENDORS = {
    "nvidia": r"G?B200|H200",
    "aws-neuron": r"INF[12]|TRN1N?|TRN2U?",
    "amd": r"MI(100|210|250X?|300[AX]|3(25|50|55)X)",
}
"""The devices that the SDK sends by name and Flyte's executor translates, by the prefix of their node label."""
_IRREGULAR = {"GAUDI1": "habana-gaudi-dl1", "H100 80G": "nvidia-h100-80gb", "H100 MEGA 80G": "nvidia-h100-mega-80gb"}


def place(spec: Json, settings: PodSettings, *, interruptible: bool) -> None:
    """Tolerations and selectors that the platform adds to every pod."""
    resources = {
        name
        for container in spec["containers"]
        for part in (container.get("resources") or {}).values()
        if isinstance(part, dict)
        for name in part
    }
    tolerations = [each for name, some in settings.resource_tolerations.items() if name in resources for each in some]
    if interruptible:
        tolerations.extend(settings.interruptible_tolerations)
    tolerations.extend(settings.default_tolerations)
    if tolerations:
        spec["tolerations"] = [*tolerations, *(spec.get("tolerations") or [])]
    selector = {**settings.default_node_selector, **(spec.get("nodeSelector") or {})}
    if interruptible:
        selector |= settings.interruptible_node_selector
    if selector:
        spec["nodeSelector"] = selector
    if settings.default_affinity is not None and not spec.get("affinity"):
        spec["affinity"] = copy.deepcopy(settings.default_affinity)
    requirement = (
        settings.interruptible_node_selector_requirement
        if interruptible
        else settings.non_interruptible_node_selector_requirement
    )
    if requirement is not None:
        require(spec, requirement)


def require(spec: Json, requirement: Json) -> None:
    """Have the pod's node meet `requirement` too. The terms of a node affinity are alternatives, so it goes into each
    of them."""
    affinity = spec["affinity"] = dict(spec.get("affinity") or {})
    node = affinity["nodeAffinity"] = dict(affinity.get("nodeAffinity") or {})
    required = dict(node.get("requiredDuringSchedulingIgnoredDuringExecution") or {})
    terms = required.get("nodeSelectorTerms") or [{}]
    required["nodeSelectorTerms"] = [
        term
        if requirement in (expressions := term.get("matchExpressions") or [])
        else {**term, "matchExpressions": [*expressions, requirement]}
        for term in terms
    ]
    node["requiredDuringSchedulingIgnoredDuringExecution"] = required


def place_accelerator(
    spec: Json, labels: dict[str, str], asked: Any, kind: AcceleratorClass, settings: PodSettings
) -> None:
    """For a pod with an accelerator: the kind of device, and the part of it, that the task names. `asked` is a
    `core.GPUAccelerator`."""
    if not any(
        kind.resource_name in ((container.get("resources") or {}).get("limits") or {})
        for container in spec["containers"]
    ):
        return
    if asked.device and kind.device_node_label:
        known = {name.upper(): value for name, value in settings.accelerator_devices.items()}
        _pin(spec, kind.device_node_label, known.get(asked.device.upper(), _node_label(asked.device)))
    part = asked.WhichOneof("partition_size_value")
    label = kind.partition_size_node_label
    if part == "unpartitioned" and asked.unpartitioned:
        wanted = settings.gpu_unpartitioned_node_selector_requirement
        if wanted is not None or label:
            require(spec, wanted or {"key": label, "operator": "DoesNotExist"})
        if settings.gpu_unpartitioned_toleration is not None:
            _tolerate(spec, settings.gpu_unpartitioned_toleration)
    elif part == "partition_size" and asked.partition_size:
        if label:
            _pin(spec, label, asked.partition_size)
        if match := _MIG.fullmatch(asked.partition_size):
            labels[LABEL_SLICES] = match[1]


def _node_label(device: str) -> str:
    for vendor, pattern in _VENDORS.items():
        if re.fullmatch(pattern, device.upper()):
            return f"{vendor}-{device.lower()}"
    return _IRREGULAR.get(device.upper(), device)


def _pin(spec: Json, label: str, value: str) -> None:
    require(spec, {"key": label, "operator": "In", "values": [value]})
    _tolerate(spec, {"key": label, "value": value, "operator": "Equal", "effect": "NoSchedule"})


def _tolerate(spec: Json, toleration: Json) -> None:
    present = spec.get("tolerations") or []
    if toleration not in present:
        spec["tolerations"] = [*present, toleration]
