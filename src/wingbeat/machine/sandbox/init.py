"""Process 1 of a launch: sets up its namespaces, starts the task, and reaps orphans. All processes end with it."""

from __future__ import annotations

import base64
import contextlib
import os
import resource
import select
import shutil
import signal
import socket
import traceback
from typing import Any, NoReturn

from ..forkserver.child import SECRETS_FOLDER, exit_after, reset_signals, run_program
from ..forkserver.runtime import Runtime, Start
from ..system import host, kernel, mount_namespace
from . import layout
from .channel import Channel
from .layout import is_below

SETUP_FAILED = 70


def run(runtime: Runtime, shim: Channel, nested: list[str], no_fork: str) -> NoReturn:
    """`nested` are the template's mounts below `layout.OWN`. `no_fork` says why its SDK cannot be used, if so."""
    status, usage, full = SETUP_FAILED << 8, resource.struct_rusage([0] * 16), False
    try:
        request, (output, ready, *descriptors) = shim.receive()
        for stream in (1, 2):
            os.dup2(output, stream)
        os.close(output)
        runtime.environment.carry(request["token"])
        host.set_process_name(host.SANDBOX_INIT)
        if request["devices"] and runtime.configuration["forced"]:
            no_fork = "the modules of --preload were imported without the GPU"
        start = runtime.plan(request["argv"], request["env"], no_fork)
        kernel.unshare(kernel.NET)
        network = os.open("/proc/self/ns/net", os.O_RDONLY)
        shim.send({"note": start.note}, [network])  # It configures the network while we mount.
        os.close(network)
        kernel.unshare(kernel.MOUNT | kernel.IPC | kernel.UTS)
        _mount(request, descriptors, nested)
        _set_host_name(request["hostname"], shim.receive()[0]["address"])
        # Until the task has reset its handlers, a signal would be lost or run ours.
        host.block_signals(host.ALL_SIGNALS)
        if (main := os.fork()) == 0:
            shim.socket.close()
            exit_after(lambda: _run_main(runtime, request, start, ready))
        status, usage = _supervise(main, shim, ready, start.watch_threads)
        full = any(os.statvfs(path).f_bfree == 0 for path in layout.IN_MEMORY if request["memory_limit"])
    except EOFError:
        os._exit(0)
    except BaseException:
        traceback.print_exc()
    with contextlib.suppress(OSError):
        os.kill(-1, signal.SIGKILL)
    with contextlib.suppress(ChildProcessError):
        while True:
            os.wait()
    with contextlib.suppress(OSError):
        os.closerange(1, 3)
        shim.send({"status": status, "usage": list(usage), "memory_full": full})
    os._exit(0)


def _mount(request: dict[str, Any], descriptors: list[int], nested: list[str]) -> None:
    remaining = iter(descriptors)
    folders = {path: next(remaining) for path in request["folders"]}
    devices = {path: next(remaining) for path in request["devices"]}
    for cgroup in remaining:
        os.write(cgroup, b"0")
        os.close(cgroup)
    kernel.mount_new("proc", "/proc")
    size = f",size={request['memory_limit']}" if request["memory_limit"] else ""
    for path in ("/dev", *folders):
        _replace(path, folders.get(path), [each for each in nested if is_below(each, path)], f"mode=755{size}")
    kernel.mount_new("tmpfs", "/dev/shm", f"mode=1777{size}")
    kernel.mount_new("devpts", "/dev/pts", "newinstance,ptmxmode=0666,mode=620")
    for path, tree in devices.items():
        _attach(tree, path)


def _replace(folder: str, tree: int | None, nested: list[str], options: str) -> None:
    """Mount `tree`, or a tmpfs with `options`, over the template's folder. The mounts below it stay. Files that imports
    have left there are copied, because the imported libraries expect them."""
    kept = {path: kernel.clone_mount(path) for path in nested if os.path.exists(path)}
    old = os.open(folder, os.O_RDONLY)
    if tree is None:
        kernel.mount_new("tmpfs", folder, options)
    else:
        kernel.attach_mount(tree, folder)
    for name in {*os.listdir(old)} - {path[len(folder) + 1 :].partition("/")[0] for path in nested}:
        source, target = f"/proc/self/fd/{old}/{name}", f"{folder}/{name}"
        with contextlib.suppress(OSError):
            if os.path.islink(source):
                os.symlink(os.readlink(source), target)
            elif os.path.isdir(source):
                shutil.copytree(source, target, symlinks=True, dirs_exist_ok=True)
            else:
                shutil.copy2(source, target)
    os.close(old)
    for path, below in kept.items():
        _attach(below, path)


def _attach(tree: int, path: str) -> None:
    if os.path.isdir(f"/proc/self/fd/{tree}"):
        os.makedirs(path, exist_ok=True)
    elif not os.path.exists(path):
        os.makedirs(os.path.dirname(path), exist_ok=True)
        os.mknod(path)
    kernel.attach_mount(tree, path)


def _set_host_name(name: str, address: str) -> None:
    socket.sethostname(name)
    with contextlib.suppress(FileNotFoundError), open("/etc/hosts") as shared, open("/dev/.hosts", "w") as own:
        own.write(f"{shared.read()}\n{address} {name}\n")
        own.flush()
        kernel.mount(own.name, shared.name)  # It stays: a nested sandbox cannot mount a deleted file.
        kernel.set_read_only(shared.name)


def _run_main(runtime: Runtime, request: dict[str, Any], start: Start, ready: int) -> int:
    reset_signals()
    os.setsid()
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    host.prefer_for_oom_kill()
    os.chdir(layout.HOME)
    # HOME and /tmp are private already.
    view = [
        (source, target)
        for source, target in request["view"]
        if target and (source or not (is_below(target, layout.HOME) or is_below(target, layout.TMP)))
    ]
    files = {name: base64.b64decode(content) for name, content in request["secret_files"].items()}
    if view or files:
        scratch = f"{layout.PRIVATE}/view" if layout.PRIVATE in request["folders"] else layout.PRIVATE
        mount_namespace.enter(scratch, files=(SECRETS_FOLDER, files) if files else None, folders=view)
    kernel.drop_privileges()
    request["env"].setdefault("HOSTNAME", request["hostname"])
    return run_program(runtime, request, start.forked, ready)


def _supervise(main: int, shim: Channel, ready: int, watch_threads: bool) -> tuple[int, resource.struct_rusage]:
    """The wait status and resource usage of `main`. Raises EOFError if the shim is killed."""
    woken, wake = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGCHLD])
    while True:
        if ready >= 0 and (not watch_threads or host.thread_count(main) > 2):
            os.close(ready)
            ready = -1
        readable = select.select([shim.socket.fileno(), woken], [], [], 0.05 if ready >= 0 else None)[0]
        if shim.socket.fileno() in readable:
            os.kill(main, shim.receive()[0]["signal"])
        if woken in readable:
            os.read(woken, 4096)
            while (reaped := os.wait4(-1, os.WNOHANG))[0]:
                if reaped[0] == main:
                    return reaped[1:]
