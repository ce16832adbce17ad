"""The `sh` blocks of the guide, in one shell of an ordinary user."""

import re

from .cluster import ROOT, WHEELS


def test_the_guide_ends_with_a_sweep_on_the_nodes(cluster):
    blocks = re.findall(r"^```sh\n(.*?)^```", (ROOT / "docs/slurm/start.md").read_text(), re.S | re.M)
    script = "".join(blocks).replace("/path/to/wingbeat", cluster.wheel)
    offline = f"export PIP_NO_INDEX=1 PIP_FIND_LINKS={WHEELS} DO_NOT_TRACK=1 COLUMNS=200 NO_COLOR=1\n"
    said = cluster.shell(
        f"{offline}trap 'wingbeat stop >/dev/null 2>&1 || true' EXIT\n{script}", "user2@login", timeout=500
    )
    assert re.search(r"OK +probe job +node\d reaches login, the shared folder and Python", said), said
    assert re.search(r"OK +GPU job +node3 gave it CUDA_VISIBLE_DEVICES=0", said), said
    assert re.search(r"0\.1 on node\d, 0\.2 on node\d, 0\.3 on node\d, 0\.4 on node\d", said), said
    assert re.search(r"(?m)^work\.train\S+ +\d+_3 ", cluster.shell("sacct -Xn -o JobName%-60,JobID", "user2@login"))
