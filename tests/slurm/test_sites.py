"""Jobs on nodes that differ from the test cluster's, without a cluster."""

import json
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from wingbeat.apps.local.certificates import keep_self_signed
from wingbeat.machine.protocol import BatchJob
from wingbeat.machine.system import port_guard
from wingbeat.sdk import adapter
from wingbeat.slurm import options as sbatch
from wingbeat.slurm.environment import launch_request
from wingbeat.slurm.machine import SlurmMachine
from wingbeat.slurm.node import gateway, probe
from wingbeat.slurm.node.protocol import Hello
from wingbeat.slurm.plugins import as_job
from wingbeat.slurm.site import Site

from .test_nodes import context_of, spec_of

GATEWAY = """
import os, socket, ssl, sys
from wingbeat.machine.system import kernel, port_guard
from wingbeat.slurm.node import gateway, tunnel

def unshare(kinds, real=kernel.unshare):
    real(kinds)
    {then}

kernel.unshare, certificate = unshare, sys.stdin.read()
port_guard.why_not = lambda: "that needs Linux 5.14"
try:
    gateway.Gateway("127.0.0.1", certificate, port=0, private=True, probe="probe")
except gateway.NotIsolated as error:
    print(error)
opened = gateway.Gateway("127.0.0.1", certificate, port=0, private=False, probe="probe")
print(opened.problem)
with socket.create_server(("127.0.0.1", opened.ports[0])) as app:
    client = tunnel.tls_context(certificate).wrap_socket(socket.create_connection(("127.0.0.1", opened.port)))
    client.send(b"served")
    print(app.accept()[0].recv(10).decode())
"""


@pytest.mark.needs("user namespaces")
@pytest.mark.usefixtures("starts_processes")
@pytest.mark.parametrize(
    ("then", "problem"),
    [("kernel.set_capabilities(0)", "Operation not permitted"), ("os._exit(1)", "crashed")],
    ids=["no privileges in a namespace, as on Ubuntu", "a crash"],
)
def test_a_gateway_that_cannot_isolate_its_port_says_why_and_serves_an_open_one(tmp_path, then, problem):
    certificate = keep_self_signed(tmp_path / "apps.pem", "apps")
    command = [sys.executable, "-c", GATEWAY.format(then=then)]
    done = subprocess.run(command, input=certificate, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    refusal, for_log, answer = done.stdout.splitlines()
    assert "Linux 5.14" in refusal and problem in for_log and answer == "served"


def test_a_namespace_alone_does_not_admit_a_private_app(monkeypatch):
    """It covers only the declared port."""
    monkeypatch.setattr(port_guard, "why_not", lambda: "that needs Linux 5.14")
    with pytest.raises(gateway.NotIsolated, match=r"Linux 5\.14"):
        gateway.Gateway("127.0.0.1", "", port=0, private=True, probe="probe")


@pytest.mark.parametrize(
    ("limits", "limited"),
    [
        ({"job_7/memory.max": "83886080"}, True),
        ({"job_7/step_0/memory.limit_in_bytes": "83886080"}, True),
        ({"job_7/memory.max": "max", "memory.max": "83886080"}, False),
        ({"job_7/step_0/memory.limit_in_bytes": "9223372036854771712"}, False),
    ],
)
def test_doctor_reads_the_memory_limit_of_its_job(tmp_path, limits, limited):
    (own := tmp_path / "job_7/step_0/user/passed_0").mkdir(parents=True)
    for name, value in limits.items():
        (tmp_path / name).write_text(value)
    assert probe.limits_memory([own, *own.parents]) == limited


@pytest.mark.parametrize(
    ("size", "gres", "warned"), [("", "a100", False), ("1g.5gb", "1g", False), ("2g.10gb", "a100", True)]
)
async def test_a_mig_size_has_its_own_entry_or_takes_the_whole_gpu_with_a_warning(size, gres, warned):
    gpus = {"A100": sbatch.parse("--gres=gpu:a100:{gpus}"), "A100 1g.5gb": sbatch.parse("--gres=gpu:1g:{gpus}")}
    site, context = Site(folder=Path("/shared"), address="login", gpus=gpus), context_of("python-task", {})
    gpu = context.template.extended_resources.gpu_accelerator
    gpu.device, gpu.partition_size = "nvidia-tesla-a100", size
    machine = SimpleNamespace(site=site, poller=SimpleNamespace(partitions={}))
    machine.batch_job = lambda *arguments: SlurmMachine.batch_job(machine, *arguments)
    assert f"--gres=gpu:{gres}:1" in (await as_job(machine, None, context, spec_of(env={}, gpus=1))).job.options
    assert ("`a100 2g.10gb: --gres" in site.gpu_warning(gpu.device, size)) == warned


@pytest.mark.usefixtures("starts_processes")
def test_a_modules_packages_rank_below_the_tasks_and_those_for_another_python_are_left_out():
    version = "{}.{}".format(*sys.version_info)
    usable, other = f"/module/lib/python{version}/site-packages", "/module/lib/python3.1/site-packages"
    job = BatchJob(name="fit", options=())
    spec = msgspec.structs.replace(spec_of(env={}, job=job), interpreter=sys.executable)
    site = {"PYTHONPATH": f"{other}:{usable}/:/passed", "PYTHONHOME": "/module"}
    hello = Hello(name="", index=0, claim="", id="", host="", folder="/job", environ=site)
    env = launch_request(spec, hello, of_server={"PYTHONPATH": "/passed"}, credential={}, marker="")["env"]
    adapter.extend_to_children(env)
    path = json.loads(
        subprocess.check_output([sys.executable, "-c", "import json, sys; print(json.dumps(sys.path))"], env=env)
    )
    assert (path[1], path[-1]) == ("/passed", usable) and other not in path
