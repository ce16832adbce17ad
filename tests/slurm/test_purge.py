"""A site's cleaner removes files from the shared folder, and the login node loses its disk."""

import shutil

import pytest
from tests.purge.rounds import HARVEST, HARVESTED, PROGRAMS, SEEDS, Folder, Purge

from .conftest import serving


@pytest.fixture
def server(cluster):
    with serving(cluster) as server:
        for name in ("harvest.py", "given.txt"):
            cluster.write(f"{server.project}/{name}", (PROGRAMS / name).read_text())
        yield server


@pytest.mark.parametrize("seed", SEEDS)
def test_runs_are_right_or_name_the_file_after_a_purge_of_the_storage_and_the_job_folder(server, seed):
    purge, shared = Purge(server, seed), server.cluster.outside(server.shared)

    def damage():
        purge.damage(Folder(shared / "storage"), 0.1)
        purge.damage(Folder(shared / "jobs", "*/server.json"), 1)
        server.cluster.outwait_caches()

    purge.harvest(2, damage)
    shutil.rmtree(shared / "jobs")
    server.cluster.outwait_caches()
    assert purge.run("run", *HARVEST, expected=HARVESTED)
    assert "JobFailedToStart" not in server.log()


@pytest.mark.parametrize("options", [(), ("--without-storage",)], ids=["whole", "without-storage"])
def test_a_backup_restores_and_starts_with_the_storage_in_the_shared_folder(server, options):
    purge = Purge(server, 0)
    assert purge.run("run", *HARVEST, expected=HARVESTED)
    server.wingbeat("backup", "backup.tar.gz", *options)
    server.stop()
    server.cluster.shell(f"mv {server.data_dir} {server.data_dir}.old")
    if not options:
        shutil.rmtree(server.cluster.outside(server.shared) / "storage/raw")
        server.cluster.outwait_caches()
    server.wingbeat("restore", "backup.tar.gz")
    server.up()
    assert not (server.data / "storage").exists()
    again = server.finish(purge.run("rerun", "run1", "--recover", expected=HARVESTED))
    assert {action["phase"] for action in again["actions"].values() if action["parent"]} == {"RECOVERED"}
