"""The default budget on other hosts, whose /proc, /sys and /dev are laid out in a folder."""

import os
from pathlib import Path

import pytest

from wingbeat.machine import BudgetSettings
from wingbeat.machine.system import limits

GIB = 1 << 30
V2 = "30 1 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"
V1 = (
    "31 1 0:27 {0} /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n"
    "32 1 0:28 {0} /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n"
)


@pytest.fixture
def host(tmp_path, monkeypatch):
    """64 cores and 512 GiB. Call it with files to get the budget; relative names are below /sys/fs/cgroup."""

    def moved(path):
        return tmp_path / str(path)[1:] if str(path).startswith(("/proc", "/sys", "/dev")) else path

    for name in ("read_text", "is_dir", "glob"):
        real = getattr(Path, name)
        monkeypatch.setattr(Path, name, lambda path, *args, real=real, **kw: real(moved(path), *args, **kw))
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: range(64), raising=False)
    monkeypatch.setattr(os, "sysconf", {"SC_PAGE_SIZE": GIB, "SC_PHYS_PAGES": 512}.get)
    for name in [name for name in os.environ if name.startswith(("SLURM_", "CUDA_"))]:
        monkeypatch.delenv(name)

    def budget(files):
        for name, text in files.items():
            path = moved(Path("/sys/fs/cgroup", name))
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(str(text))
        return BudgetSettings.of_this_computer()

    return budget


def v1_limits(group):
    return {
        f"memory/{group}/memory.limit_in_bytes": 16 * GIB,
        f"cpu,cpuacct/{group}/cpu.cfs_quota_us": 125000,
        f"cpu,cpuacct/{group}/cpu.cfs_period_us": 50000,
    }


LAYOUTS = {
    "v2 container": (V2, "0::/", {"memory.max": 16 * GIB, "cpu.max": "250000 100000"}),
    "v2 service": (V2, "0::/a.service", {"a.service/memory.high": 16 * GIB, "a.service/cpu.max": "25000 10000"}),
    "v2 ancestors": (
        V2,
        "0::/job/step",
        {
            "job/memory.max": 16 * GIB,
            "job/cpu.max": "250000 100000",
            "job/step/memory.max": "max",
            "job/step/cpu.max": "max 100000",
        },
    ),
    "v1 container": (V1.format("/docker/x"), "4:memory:/docker/x\n3:cpu,cpuacct:/docker/x", v1_limits(".")),
    "v1 ancestors": (
        V1.format("/"),
        "4:memory:/job/step\n3:cpu,cpuacct:/job/step\n0::/",
        {
            **v1_limits("job"),
            "memory/job/step/memory.limit_in_bytes": 1 << 62,
            "cpu,cpuacct/job/step/cpu.cfs_quota_us": -1,
        },
    ),
}


@pytest.mark.parametrize("layout", LAYOUTS)
def test_the_budget_is_the_smallest_limit_of_all_enclosing_cgroups(host, layout):
    mounts, membership, files = LAYOUTS[layout]
    budget = host({"/proc/self/mountinfo": mounts, "/proc/self/cgroup": membership, **files})
    assert (budget.cpus, budget.memory) == (2.5, 16 * GIB)


@pytest.mark.parametrize(("name", "value"), [("SLURM_MEM_PER_NODE", "16384"), ("SLURM_MEM_PER_CPU", "4096")])
def test_a_slurm_allocation_counts_without_cgroups(host, monkeypatch, name, value):
    monkeypatch.setenv("SLURM_CPUS_ON_NODE", "4")
    monkeypatch.setenv(name, value)
    assert host({}) == BudgetSettings(cpus=4, memory=16 * GIB)


def test_without_linux_interfaces_the_budget_is_the_hardware(host, monkeypatch):
    monkeypatch.delattr(os, "sched_getaffinity")
    assert host({}) == BudgetSettings(cpus=os.cpu_count(), memory=512 * GIB)
    assert (limits.choose("auto", "marker"), limits.own_events()) == (None, None)


@pytest.mark.parametrize(
    ("minors", "variable", "devices"),
    [
        ([3], None, ("0",)),
        ([2, 7], None, ("0", "1")),
        ([0], "-1", ()),
        ([0], "", ()),
        ([], "NoDevFiles", ()),
        ([0, 1, 2], "2, 0,-1,1", ("2", "0")),
        ([0, 1], "1,5,0", ("1",)),
        ([0, 1], "0,0", ("0",)),
        ([0], "MIG-1a,MIG-2b", ("MIG-1a", "MIG-2b")),
    ],
)
def test_gpus_are_named_as_cuda_names_them(host, monkeypatch, minors, variable, devices):
    if variable is not None:
        monkeypatch.setenv("CUDA_VISIBLE_DEVICES", variable)
    budget = host({f"/dev/nvidia{minor}": "" for minor in [*minors, "ctl"]})
    assert (budget.gpus, budget.devices) == (len(devices), devices)
