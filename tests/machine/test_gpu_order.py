"""An index means the same card in a sandbox as on the host, where CUDA puts the fastest first."""

import subprocess

import pytest

from wingbeat.machine.system import cuda_order, gpus

pytestmark = [pytest.mark.usefixtures("starts_processes"), pytest.mark.needs("a C compiler")]

DRIVER = r"""
#include <stdio.h>
#include <stdlib.h>
int cuInit(unsigned flags) { return getenv("BROKEN") || getenv("CUDA_VISIBLE_DEVICES") ? 100 : 0; }
int cuDeviceGetCount(int *count) { *count = 2; return 0; }
int cuDeviceGet(int *device, int index) { *device = getenv("CUDA_DEVICE_ORDER") ? index : 1 - index; return 0; }
int cuDeviceGetPCIBusId(char *id, int size, int device) { snprintf(id, size, "0000:0%X:00.0", 10 + device); return 0; }
"""
"""Its second card is the faster one."""


@pytest.fixture(autouse=True)
def driver(tmp_path, monkeypatch):
    command = ["cc", "-shared", "-fPIC", "-x", "c", "-o", tmp_path / "libcuda.so.1", "-"]
    subprocess.run(command, input=DRIVER, text=True, check=True)
    monkeypatch.setenv("LD_LIBRARY_PATH", str(tmp_path))
    monkeypatch.setenv(gpus.VARIABLE, "0")
    monkeypatch.delenv("CUDA_DEVICE_ORDER", raising=False)
    cuda_order.bus_ids.cache_clear()
    yield
    cuda_order.bus_ids.cache_clear()


@pytest.mark.parametrize(
    ("models", "variables", "node"),
    [
        (("T4", "A100"), {}, "nvidia1"),
        (("T4", "A100"), {"CUDA_DEVICE_ORDER": "PCI_BUS_ID"}, "nvidia0"),
        (("T4", "A100"), {"BROKEN": "1"}, "nvidia0"),
        (("T4", "T4"), {}, "nvidia0"),
    ],
)
def test_the_first_gpu_is_cudas_first(tmp_path, monkeypatch, models, variables, node):
    (tmp_path / "dev").mkdir()
    for minor, (bus, model) in enumerate(zip("ab", models, strict=True)):
        (tmp_path / "dev" / f"nvidia{minor}").touch()
        (folder := tmp_path / f"proc/driver/nvidia/gpus/0000:0{bus}:00.0").mkdir(parents=True)
        (folder / "information").write_text(f"Model: \t {model}\nGPU UUID: \t GPU-{bus}\nDevice Minor: \t {minor}\n")
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert gpus.isolate(("0",), tmp_path) == ([f"{tmp_path}/dev/{node}"], ("0",))
