"""A virtual machine without a network, and commands in it."""

import contextlib
import json
import os
import shlex
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from tests.support.waiting import until
from tests.systemd import disk

MEMORY_MIB = 1536
USER, UID = "analyst", 1000


class Result(NamedTuple):
    code: int
    output: str


class Guest:
    """Runs scripts through `agent.py`, one at a time. The guest ends a script that takes too long, so each request gets
    its response."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._responses = connection.makefile("rb")

    def attempt(self, script: str, seconds: int = 600) -> Result:
        """As root, outside any session."""
        self._connection.settimeout(seconds + 300)
        self._connection.sendall(json.dumps({"script": script, "seconds": seconds}).encode() + b"\n")
        return Result(**json.loads(self._responses.readline()))

    def run(self, script: str) -> str:
        code, output = self.attempt(script)
        assert code == 0, f"{script}\nexited with {code}:\n{output}"
        return output.strip()

    def write(self, path: str, text: str) -> None:
        self.run(f"mkdir -p {Path(path).parent}; printf %s {shlex.quote(text)} >{path}")

    def ssh(self, script: str) -> str:
        """As the user, in a login session that ends with the script."""
        return self.run(f"ssh {USER}@localhost {shlex.quote(f'set -e; {script}')}")


def _has_kvm() -> bool:
    """Some virtual hosts have the device without the processor's support, and a guest then hangs."""
    flags = Path("/proc/cpuinfo").read_text().split()
    return ("vmx" in flags or "svm" in flags) and os.access("/dev/kvm", os.R_OK | os.W_OK)


@contextlib.contextmanager
def booted(folder: Path, release: str = "") -> Iterator[Guest]:
    """A guest with the checkout's Wingbeat, or with a release. Its changes and its console's log go to `folder`."""
    cache, port, console = disk.prepare(), folder / "agent.sock", folder / "console.log"
    (kernel,), (initrd,) = cache.glob("root/boot/vmlinuz-*"), cache.glob("root/boot/initrd.img-*")
    accelerator, cpu = ("kvm", "host") if _has_kvm() else ("tcg", "Nehalem")  # Newer vector units are slow to emulate.
    options = [
        ("-accel", accelerator),
        ("-cpu", cpu),
        ("-smp", "2"),
        ("-m", str(MEMORY_MIB)),
        ("-nic", "none"),
        ("-display", "none"),
        ("-serial", f"file:{console}"),
        ("-kernel", kernel),
        ("-initrd", initrd),
        ("-append", "root=/dev/vda rw console=ttyS0 mitigations=off fsck.mode=skip"),
        ("-drive", f"file={cache / 'disk.img'},format=raw,if=virtio,snapshot=on"),
        ("-drive", f"file={disk.wingbeat_archive(folder, release)},format=raw,if=virtio,readonly=on"),
        ("-device", "virtio-serial"),
        ("-chardev", f"socket,id=agent,path={port},server=on,wait=off"),
        ("-device", "virtserialport,chardev=agent,name=agent"),
    ]
    command = ["qemu-system-x86_64", "-nodefaults", *(word for option in options for word in option)]
    qemu = subprocess.Popen(command, stdin=subprocess.DEVNULL, env=os.environ | {"TMPDIR": str(folder)})
    try:
        with socket.socket(socket.AF_UNIX) as connection:
            until(lambda: qemu.poll() is not None or connection.connect_ex(str(port)) == 0, 60, "QEMU starts")
            assert qemu.poll() is None, f"QEMU exited with {qemu.returncode}"
            guest = Guest(connection)
            try:
                guest.run("tar -xf /dev/vdb -C /")  # The request waits in the port until the guest has booted.
            except (OSError, ValueError):
                raise AssertionError(f"the guest did not boot:\n{console.read_text(errors='replace')[-3000:]}")
            yield guest
    finally:
        qemu.kill()
        qemu.wait()
