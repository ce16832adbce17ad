"""Sandboxed launches on a `LocalMachine`: what the code of an environment can reach, devices, ports and failures."""

import asyncio
import os
import shutil
import signal
import socket
import sys
import sysconfig
import tempfile
import uuid
import venv
from pathlib import Path

import msgspec
import psutil
import pytest
from tests.machine.machine_support import GIB, Folders, a0, ended, pack, reached, until

import wingbeat
from wingbeat.machine import BudgetSettings, LaunchError, Mount, ProcessState
from wingbeat.machine.forkserver.output import SharedLog
from wingbeat.machine.pool.sandboxes import Forward, Sandboxes
from wingbeat.machine.protocol import Scope
from wingbeat.machine.system import gpus, usage
from wingbeat.machine.system.processes import Root

pytestmark = pytest.mark.needs("sandboxes")
PYTHON = {sys.prefix, sys.base_prefix, str(Path(wingbeat.__file__).parent)}


@pytest.fixture
def folders(tmp_path, starts_processes):
    with tempfile.TemporaryDirectory(prefix="wb-", dir="/tmp") as short:
        found = Folders(tmp_path, Path(short), uuid.uuid4().hex)
        yield found
    assert not found.processes()


def sandboxes(*paths, **more):
    mounts = [Mount(os.path.realpath(path), str(path)) for path in (*PYTHON, *paths)]
    program = shutil.which("slirp4netns")
    return Sandboxes(slirp4netns=program, default=Scope("local", "a"), revision="", mounts=lambda *_: mounts, **more)


async def test_code_that_an_environment_loads_at_start_up_is_confined_too(folders, tmp_path):
    """A .pth file runs in the zygote, before any task."""
    venv.create(environment := tmp_path / "environment", symlinks=True)
    (tmp_path / "key").write_text("key")
    code = (
        f"import ctypes, os; ctypes.CDLL(None).mount(None, {bytes(environment)!r}, None, 0x1020, None); "
        f"open('/tmp/seen', 'w').write(str([os.path.exists({str(tmp_path / 'key')!r}), "
        f"os.access({str(environment)!r}, os.W_OK), os.path.exists('/proc/{os.getpid()}')]))"
    )
    (next(environment.glob("lib/*/site-packages")) / "image.pth").write_text(code)
    spec = msgspec.structs.replace(folders.spec("t", "cat", "/tmp/seen"), interpreter=str(environment / "bin/python"))
    async with folders.running(sandboxes=sandboxes(environment)) as machine:
        await machine.launch(spec)
        await ended(machine, "t")
    assert folders.output("t") == ["[False, False, False]"]


async def test_a_mount_does_not_follow_a_link_in_its_source(folders, tmp_path):
    for name in ("private", "given"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "file").write_text(name)
    (tmp_path / "link").symlink_to("private")
    mounts = (Mount(f"{tmp_path}/link/file", "/in/linked"), Mount(f"{tmp_path}/given/file", "/in/given"))
    async with folders.running(sandboxes=sandboxes()) as machine:
        await machine.launch(folders.spec("t", "sh", "-c", "cat /in/*", mounts=mounts))
        await ended(machine, "t")
    assert folders.output("t") == ["given"]


async def test_a_launch_sees_only_the_nodes_of_its_own_gpus(folders, tmp_path, monkeypatch):
    (tmp_path / "dev").mkdir()
    for name in ("nvidia0", "nvidia1", "nvidiactl"):
        (tmp_path / "dev" / name).write_text(f"{name}\n")
    isolate = gpus.isolate
    monkeypatch.setattr(gpus, "isolate", lambda assigned: isolate(assigned, tmp_path))
    budget = BudgetSettings(cpus=4, memory=GIB, gpus=2, devices=("0", "1"), startups=4)
    script = f"cat {tmp_path}/dev/* 2>/dev/null; echo [$CUDA_VISIBLE_DEVICES]; exec sleep 600"
    expected = {"a": ["nvidia0", "nvidiactl", "[0]"], "b": ["nvidia1", "nvidiactl", "[0]"], "c": ["[]"]}
    async with folders.running(sandboxes=sandboxes(), budget=budget) as machine:
        for token in expected:
            await machine.launch(folders.spec(token, "sh", "-c", script, gpus=int(token != "c")))
            await reached(machine, token, ProcessState.RUNNING)
            await until(lambda token=token: "[" in "".join(folders.output(token)))
    assert {token: folders.output(token) for token in expected} == expected


async def test_the_exit_status_and_usage_are_those_of_the_main_process(folders):
    async with folders.running(sandboxes=sandboxes()) as machine:
        await machine.launch(folders.python("code", "data = b'x' * (200 << 20); raise SystemExit(3)"))
        await machine.launch(folders.python("crash", "import os; os.abort()"))
        await machine.launch(
            folders.python("memory", "data = b'x' * (300 << 20); import time; time.sleep(600)", memory_limit=100 << 20)
        )
        assert (await ended(machine, "memory")).out_of_memory
        code, crash = await ended(machine, "code"), await ended(machine, "crash")
    assert (code.exit_code, code.max_rss > 200 << 20, crash.signal) == (3, True, signal.SIGABRT)


async def test_a_published_port_is_open_only_while_the_launch_listens(folders, unused_tcp_port):
    code = """
import socket, time
with socket.create_server(("127.0.0.1", 80)) as server:
    while not (data := (client := server.accept()[0]).makefile("rb").read()):
        client.close()
    client.sendall(data.upper())
    client.close()
print("closed", flush=True)
time.sleep(600)
"""

    def is_open():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", unused_tcp_port)) == 0

    async with folders.running(sandboxes=sandboxes()) as machine:
        await machine.launch(folders.python("app.a", code, ports={80: unused_tcp_port}))
        await until(is_open)
        assert await machine.listening("app.a") == [80, unused_tcp_port]
        reader, writer = await asyncio.open_connection("127.0.0.1", unused_tcp_port)
        writer.write(b"x" * 5_000_000)
        writer.write_eof()
        assert await reader.read() == b"X" * 5_000_000
        writer.close()
        await until(lambda: folders.output("app.a") and not is_open())


async def test_an_app_cannot_declare_a_port_that_leads_to_the_host(folders):
    async with folders.running(sandboxes=sandboxes(forwards=lambda _: [Forward("127.0.0.1", 8080)])) as machine:
        with pytest.raises(LaunchError, match="declares port 8080"):
            await machine.launch(folders.spec("app.a", "true", ports={8080: 20000}))


@pytest.mark.parametrize("victim", ["wingbeat-zygote", "wingbeat-templ", "wingbeat-init", "shim"])
async def test_nothing_survives_a_killed_part_of_a_sandbox_and_the_next_launch_works(folders, victim):
    async with folders.running(sandboxes=sandboxes()) as machine:
        await machine.launch(folders.spec("t", "sh", "-c", "env -i setsid sleep 600 & echo up; wait"))
        shim = psutil.Process((await reached(machine, "t", ProcessState.RUNNING)).pid)
        await until(lambda: folders.output("t"))
        family = [shim.parent(), *shim.parent().children(recursive=True)]
        sleeper = next(each for each in family if each.name() in ("sleep", "setsid", "env", "sh"))
        (shim if victim == "shim" else next(each for each in family if each.name() == victim)).kill()
        status = await ended(machine, "t")
        # A supervisor that loses its template sends SIGTERM, which races with the kernel's SIGKILL.
        signals = (signal.SIGKILL, signal.SIGTERM) if victim == "wingbeat-templ" else (signal.SIGKILL,)
        assert status.state is ProcessState.LOST or status.signal in signals
        await until(lambda: not sleeper.is_running() or sleeper.status() == psutil.STATUS_ZOMBIE)
        await machine.launch(folders.spec("next", "true"))
        assert (await ended(machine, "next")).exit_code == 0
    await until(lambda: not folders.processes())


def test_a_worker_opens_logs_only_in_its_folder(tmp_path):
    log = SharedLog(str(tmp_path / "own.log"), 4096, "t", folder=str(tmp_path / "logs"))
    for number, line in enumerate(("9 {}/logs/1.log", "9 {}/logs/../key", "9 {}/logs2/key", "x {}/logs/2.log")):
        log.feed(f"\x1et open {number} {line.format(tmp_path)}\n".encode())
    log.close()
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["1.log", "logs", "own.log"]


COUNTS_GPUS = """import ctypes
GPU = ctypes.pythonapi.access({node!r}, 0) == 0  # Like a CUDA library: once, and unseen by Python.
"""
GPU_TASK = """import flyte, networkx
env = flyte.TaskEnvironment(name="e")

@env.task
def show() -> None:
    print("GPU found:", networkx.GPU)
"""


@pytest.mark.parametrize("preload", [[], ["networkx"]], ids=["automatic", "explicit"])
async def test_a_library_that_looks_for_a_gpu_at_import_finds_it_in_every_launch(
    folders, tmp_path, monkeypatch, preload
):
    (devices := tmp_path / "host/dev").mkdir(parents=True)
    for name in ("nvidia0", "nvidiactl"):
        (devices / name).touch()
    isolate = gpus.isolate
    monkeypatch.setattr(gpus, "isolate", lambda assigned: isolate(assigned, devices.parent))
    venv.create(environment := tmp_path / "environment", symlinks=True)
    (site,) = environment.glob("lib/*/site-packages")
    (site / "ours.pth").write_text(f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})")
    (site / "networkx").mkdir()
    (site / "networkx/__init__.py").write_text(COUNTS_GPUS.format(node=bytes(devices / "nvidiactl")))
    (data := tmp_path / "data").mkdir()
    bundle = pack(data, {"tiny_tasks.py": GPU_TASK})
    fields = {"interpreter": str(environment / "bin/python"), "mounts": (Mount(str(data), str(data), True),)}
    budget = BudgetSettings(cpus=4, memory=8 * GIB, gpus=1, devices=("0",), startups=4)
    found, notes = [], []
    async with folders.running(
        mode="zygote", sandboxes=sandboxes(environment), budget=budget, preload=preload
    ) as machine:
        for number, count in enumerate((1, 1, 1, 0, 0)):
            spec = msgspec.structs.replace(a0(folders, bundle, f"t{number}", "show"), gpus=count, **fields)
            await machine.launch(spec)
            notes.append((await ended(machine, spec.token, 60)).imports)
            found += [line.split()[-1] for line in folders.output(spec.token) if line.startswith("GPU found:")]
    assert found == ["True"] * 3 + ["False"] * 2, folders.log("t0")
    assert all(note.startswith("libraries not preloaded: in a sandbox") for note in notes[:3]), notes
    assert [token for token in ("t0", "t3") if "fresh interpreter" in str(folders.log(token))] == ["t0"] * len(preload)
    assert preload or notes[-1].startswith("preloaded networkx")


FILL = "dd if=/dev/zero of={} bs=1M count={} 2>/dev/null"
NESTED = "bwrap --dev-bind / / --tmpfs /tmp sh -c '{}; sleep 600'"
MAPPED = """
import mmap, time
with open("/dev/shm/x", "w+b") as file:
    file.truncate(120 << 20)
    memory = mmap.mmap(file.fileno(), 0)
    memory[::4096] = b"x" * (len(memory) // 4096)
    time.sleep(2)
"""


@pytest.mark.parametrize(
    "script",
    [
        pytest.param(FILL.format("/dev/shm/x", 300) + "; true", id="full at exit"),
        pytest.param(f"{FILL.format('/dev/shm/x', 120)}; {FILL.format('/dev/x', 120)}; sleep 600", id="two mounts"),
        pytest.param(NESTED.format(FILL.format("/tmp/x", 300)), id="container", marks=pytest.mark.needs("bubblewrap")),
    ],
)
async def test_files_in_memory_count_against_the_limit_without_cgroups(folders, script):
    async with folders.running(sandboxes=sandboxes(), memory_limits="watchdog") as machine:
        await machine.launch(folders.spec("t", "sh", "-c", script, memory_limit=200 << 20))
        status = await ended(machine, "t", 20)
    assert status.out_of_memory
    assert ("system", "killed: out of memory (limit 200 MiB)") in folders.log("t")


async def test_a_mapped_file_in_dev_shm_counts_once_and_shows_in_the_usage(folders):
    async with folders.running(sandboxes=sandboxes(), memory_limits="watchdog") as machine:
        await machine.launch(folders.python("mapped", MAPPED, memory_limit=200 << 20))
        status = await ended(machine, "mapped")
        assert (status.exit_code, status.out_of_memory) == (0, False)
        await machine.launch(folders.spec("t", "sh", "-c", FILL.format("/dev/shm/x", 120) + "; echo full; sleep 600"))
        await until(lambda: folders.output("t"))
        assert usage.measure(folders.marker, [Root(token="t")])["t"].memory >= 120 << 20


@pytest.mark.parametrize(("mode", "capped"), [("watchdog", True), ("off", False)])
async def test_dev_shm_is_as_large_as_an_enforced_memory_limit(folders, mode, capped):
    async with folders.running(sandboxes=sandboxes(), memory_limits=mode) as machine:
        await machine.launch(folders.spec("t", "df", "--output=size", "-BM", "/dev/shm", memory_limit=200 << 20))
        await ended(machine, "t")
    assert (folders.output("t")[-1].strip() == "200M") == capped
