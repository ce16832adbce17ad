"""The operator's settings, and the job options that follow from them for a task. Pure."""

from __future__ import annotations

import math
from collections.abc import Mapping
from pathlib import Path

import msgspec

from wingbeat.machine import LaunchError
from wingbeat.scheduling.queues import configured_name
from wingbeat.slurm import options as sbatch
from wingbeat.slurm.options import Options

ANY_GPU = "any"
"""The entry of `Site.gpus` for requests without a type."""
TIME_MARGIN = 2
"""Minutes beyond a task's timeout, so that the engine enforces it before Slurm does."""
FALLBACK_MINUTES = 24 * 60
"""A job without a time limit never starts ahead of a maintenance reservation."""
_ALWAYS = sbatch.parse("--no-requeue --propagate=NONE --export=ALL")
_RESOURCES = sbatch.parse("--nodes=1 --ntasks=1 --cpus-per-task={cpus} --mem={memory}M")
_GPUS = sbatch.parse("--gres=gpu:{gpus}")


class Partition(msgspec.Struct, frozen=True):
    """Its time limits in minutes; 0 if it has none."""

    default_minutes: int = 0
    max_minutes: int = 0


class Demand(msgspec.Struct, frozen=True, kw_only=True):
    """What a task asks for. 0 means that it does not say."""

    queue: str = ""
    cpus: int = 0
    memory: int = 0
    """Bytes."""
    gpus: int = 0
    device: str = ""
    interruptible: bool = False
    timeout: float = 0.0
    own: Options | None = None
    """The options of a task that describes its own allocation."""
    nodes: int = 0
    """If not 0, it needs so many nodes, and the other amounts are those of each."""


class Site(msgspec.Struct, frozen=True, kw_only=True):
    folder: Path
    """Shared by all nodes."""
    address: str
    port: int = 0
    queues: dict[str, Options] = {}
    default_queue: str = ""
    options: Options = {}
    gpus: dict[str, Options] = {}
    interruptible: Options = {}
    setup: str = ""
    poll_interval: float = 30.0
    max_jobs: int = 1000
    connect_timeout: float = 120.0
    warnings: tuple[str, ...] = ()
    """About options that were written, but have no effect."""

    def queue_of(self, queue: str) -> str:
        """The entry of `queues` for a task's queue, which may be `NAME/KEY`. Empty if there is none."""
        name = configured_name(queue, self.queues)
        return name if name in self.queues else ""

    def job_options(self, demand: Demand, partitions: Mapping[str, Partition]) -> tuple[Options, int]:
        """The options, and the time limit in minutes. `partitions` has the default one as "". Raises LaunchError."""
        memory = math.ceil(demand.memory / 2**20)
        per_cpu = math.ceil(memory / (demand.cpus or 1))
        amounts = {"cpus": demand.cpus, "memory": memory, "memory_per_cpu": per_cpu, "gpus": demand.gpus}
        layers = (
            _ALWAYS,
            _RESOURCES if demand.own is None else {},
            self.options,
            self.queues.get(self.queue_of(demand.queue) or self.default_queue, {}),
            self._gpu_options(demand.device) if demand.gpus else {},
            self.interruptible if demand.interruptible else {},
        )
        options = sbatch.merge(*(sbatch.fill(layer, amounts) for layer in layers), demand.own or {})
        if demand.nodes:
            options = {"gpus-per-node" if name == "gpus" else name: value for name, value in options.items()}
            options |= {"nodes": str(demand.nodes), "ntasks": str(demand.nodes), "ntasks-per-node": "1"}
        known = [partitions.get(name, Partition()) for name in (options.get("partition") or "").split(",")]
        limits = min(known, key=lambda each: each.max_minutes or math.inf)
        if (time := options.get("time")) == "":
            return options, limits.default_minutes or limits.max_minutes
        minutes = sbatch.parse_minutes(time) if time else 0
        if demand.timeout:
            needed = math.ceil(demand.timeout / 60) + TIME_MARGIN
            minutes = min(needed, minutes or max(each.max_minutes or needed for each in known))
        elif not time:
            minutes = limits.default_minutes or limits.max_minutes or FALLBACK_MINUTES
        return options | ({"time": sbatch.format_minutes(minutes)} if minutes else {}), minutes

    def gpu_type(self, device: str, size: str) -> str:
        """The `Demand.device` for a MIG slice of that `size`. Unless `gpus` maps the slice, it is the whole device."""
        name = f"{_plain(device)} {size}"
        return name if size and _plain(name) in map(_plain, self.gpus) else device

    def gpu_warning(self, device: str, size: str) -> str:
        if not size or self.gpu_type(device, size) != device:
            return ""
        return (
            f"the job takes a whole GPU, because slurm_gpus does not map the MIG size {size[:100]!r}; add an entry "
            f"such as `{_plain(device)[:100]} {size[:100]}: --gres=gpu:TYPE:{{gpus}}`"
        )

    def _gpu_options(self, device: str) -> Options:
        table = {_plain(name): options for name, options in self.gpus.items()}
        if not device:
            return table.get(ANY_GPU, _GPUS)
        if (found := table.get(_plain(device))) is None:
            raise LaunchError(
                "GpuTypeNotMapped",
                f"It requests the GPU type {device[:100]!r}, which the server's setting slurm_gpus does not map to job "
                f"options (mapped: {', '.join(self.gpus) or 'none'}). Request a mapped type or only a number of GPUs, "
                f"or add an entry such as `{_plain(device)[:100]}: --gres=gpu:TYPE:{{gpus}}`",
            )
        return found


def _plain(device: str) -> str:
    """The SDK sends `A100 80G` as `nvidia-a100-80gb`, and `T4` as `nvidia-tesla-t4`."""
    name = device.lower().replace(" ", "-").replace("_", "-").removeprefix("nvidia-").removeprefix("tesla-")
    return name.removesuffix("b") if name.endswith("gb") else name
