"""A disk loses everything that was not synced, just after a run has succeeded."""

import fcntl
import os
import struct
import subprocess

import pytest

pytestmark = [pytest.mark.faults, pytest.mark.slow, pytest.mark.timeout(400)]

EXT4_IOC_SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, 2
MOUNT = ["mount", "-o", "loop,commit=600"]
RESULT = "deep/er/bottom top top 4"


@pytest.fixture
def ext4(tmp_path):
    """A mount point, and a function that cuts its power and mounts it again."""
    image, survivor, place = tmp_path / "before.img", tmp_path / "after.img", tmp_path / "disk"
    place.mkdir()
    subprocess.run(["mkfs.ext4", "-q", image, "2G"], check=True, capture_output=True)
    done = subprocess.run([*MOUNT, image, place], capture_output=True, text=True)
    if done.returncode != 0:
        pytest.skip(f"mounting a disk needs root and a loop device: {done.stderr.strip()}")

    def cut_power(server):
        descriptor = os.open(place, os.O_RDONLY)
        pid, processes = server.pid, server.processes()
        fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
        os.close(descriptor)
        for each in (pid, *processes):
            subprocess.run(["kill", "-KILL", str(each)], capture_output=True)
        server.wait_gone(pid)
        subprocess.run(["umount", "--lazy", place], check=True)
        # A copy, because another mount namespace may keep the dead file system of the original alive.
        subprocess.run(["cp", "--sparse=always", image, survivor], check=True)
        subprocess.run([*MOUNT, survivor, place], check=True)

    yield place, cut_power
    subprocess.run(["umount", "--lazy", place], check=True)


@pytest.mark.parametrize("on_the_disk", ["data", "storage"])
def test_what_a_finished_run_has_stored_survives(ext4, make_server, folder, on_the_disk):
    """On a shared disk, the database's commits also flush the journal for the storage."""
    place, cut_power = ext4
    server = make_server(place / "data" if on_the_disk == "data" else None)
    options = ["--storage", str(place / "storage")] if on_the_disk == "storage" else []
    server.up(*options)
    run = server.start("archive", "main", "--stamps", str(folder))
    assert server.summary(run)["outputs"] == [RESULT]

    cut_power(server)
    server.up(*options)

    assert server.summary(run)["outputs"] == [RESULT]
    assert server.summary(server.start("archive", "main", "--stamps", str(folder)))["outputs"] == [RESULT]
    assert (folder / "store").read_text() == "ran\n"
