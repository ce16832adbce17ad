"""Jobs in Apptainer. Only the login node reaches the registry."""

import re
import shutil
import subprocess

import pytest
from tests.support import apptainer
from tests.support.waiting import until

from .cluster import VENV
from .conftest import events, serving

PORT = 5050
FUSE = "test -e /run/fuse || { mknod -m 666 /run/fuse c 10 229; mount --bind /run/fuse /dev/fuse; }"
"""Distributions give it that mode, but a container may not."""


@pytest.fixture
def registry(ml_cluster):
    """Also installs Apptainer in /mnt/apptainer."""
    programs, images = apptainer.prepare()
    for source, name in ((programs.parent, "apptainer"), (images, "registry")):
        if not (target := ml_cluster.software / name).exists():
            subprocess.run(["cp", "-a", "--reflink=auto", source, target], check=True)
            subprocess.run(["chmod", "-R", "a+rX", target], check=True)
    shutil.copy(apptainer.REGISTRY, ml_cluster.software)
    for node in ("node1", "node2", "node3"):
        ml_cluster.shell(FUSE, f"root@{node}")
    start = f"{VENV}/bin/python -I /mnt/registry.py /mnt/registry {PORT} > port 2>&1 & echo $!"
    pid = ml_cluster.shell(f"rm -rf registry; mkdir registry; cd registry; touch port; {start}")
    folder = ml_cluster.outside("/srv/user1/registry")
    try:
        until((folder / "port").read_text, 30, "the registry does not listen")
        yield apptainer.Registry(f"127.0.0.1:{PORT}", folder)
    finally:
        ml_cluster.shell(f"kill {pid}")


def test_jobs_run_in_images_that_the_login_node_pulled_once(ml_cluster, registry):
    ml_cluster.shell("mkdir -p dataset; printf 7 > dataset/rows")
    with serving(ml_cluster, start=False, images="apptainer") as server:
        server.up(PATH=f"{server.variables['PATH']}:/mnt/apptainer/bin", **apptainer.UNCOMPRESSED)
        done = server.go("contained", "main", REGISTRY=registry.address)
        assert done["phase"] == "SUCCEEDED", f"{done['root']['error']}\n{server.log_tail()}"
        raw, configured, first, second = done["outputs"][0]
        assert (raw, configured) == ("gpu 0 kept\n", "kept $yes yes main /var/tmp 7 False")
        assert first == second and first.startswith("kept ")
        assert sum("printed in the pilot" in server.logs(done["run"], action) for action in done["actions"]) == 2
        said = "\n".join(events(done, action) for action in done["actions"])
        assert "in an Apptainer container" in said and "ignored" not in said
        assert (registry.pulls("flyte"), registry.pulls("shell")) == (1, 1)
        assert len(list(ml_cluster.outside(server.shared).glob("images/envs/*/image.sif"))) == 2
        error = server.go("contained", "last_rank_fails", REGISTRY=registry.address)["root"]["error"]
        assert re.match(r"rank 1 on node\d: kept in a world of 2\n", error["message"]), error
