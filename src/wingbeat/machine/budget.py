"""The capacity of this computer."""

from __future__ import annotations

import os

from wingbeat.machine.system import cgroups, gpus
from wingbeat.scheduling.budget import Capacity


class BudgetSettings(Capacity, frozen=True, kw_only=True):
    @classmethod
    def of_this_computer(cls) -> BudgetSettings:
        """All that this process may use: the hardware, less what its cgroups and its Slurm allocation withhold."""
        cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
        physical = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
        job_cpus = _slurm("CPUS_ON_NODE")
        job_memory = (_slurm("MEM_PER_NODE") or _slurm("MEM_PER_CPU") * job_cpus) << 20
        devices = gpus.visible()
        return cls(
            cpus=float(min(cores, job_cpus or cores, *cgroups.cpu_limits())),
            memory=min(physical, job_memory or physical, *cgroups.memory_limits()),
            gpus=len(devices),
            devices=devices,
        )


def _slurm(name: str) -> int:
    """A figure of the job's allocation, or 0. Not every site enforces allocations with cgroups."""
    value = os.environ.get(f"SLURM_{name}", "")
    return int(value) if value.isdecimal() else 0
