"""The `sh` blocks of the guide, in one shell of an ordinary user."""

import re

from .cluster import MODELS, ROOT, VENV, WHEELS


def blocks(page):
    return re.findall(r"^```sh\n(.*?)^```", (ROOT / "docs/slurm" / page).read_text(), re.S | re.M)


def test_the_guide_ends_with_a_sweep_on_the_nodes(cluster):
    script = "".join(blocks("start.md")).replace("/path/to/wingbeat", cluster.wheel)
    offline = f"export PIP_NO_INDEX=1 PIP_FIND_LINKS={WHEELS} DO_NOT_TRACK=1 COLUMNS=200 NO_COLOR=1\n"
    said = cluster.shell(
        f"{offline}trap 'wingbeat stop >/dev/null 2>&1 || true' EXIT\n{script}", "user2@login", timeout=500
    )
    assert re.search(r"OK +probe job +node\d reaches login, the shared folder and Python", said), said
    assert re.search(r"OK +GPU job +node3 gave it CUDA_VISIBLE_DEVICES=0", said), said
    assert re.search(r"0\.1 on node\d, 0\.2 on node\d, 0\.3 on node\d, 0\.4 on node\d", said), said
    assert re.search(r"(?m)^work\.train\S+ +\d+_3 ", cluster.shell("sacct -Xn -o JobName%-60,JobID", "user2@login"))


def test_the_guide_to_apps_serves_a_language_model_that_scales_to_zero_and_wakes(ml_cluster):
    """The environment already has the libraries, and the cache has the model."""
    offline = f"""export PIP_NO_INDEX=1 DO_NOT_TRACK=1 COLUMNS=200 NO_COLOR=1 HF_HUB_OFFLINE=1
        . {VENV}/bin/activate; mkdir -p ~/.cache/huggingface; ln -sfn {MODELS} ~/.cache/huggingface/hub
        trap 'wingbeat stop >/dev/null 2>&1 || true' EXIT
    """
    guide = "".join(blocks("apps.md"))
    (ask,) = re.findall(r"(?m)^curl .*\n.*\n", guide)
    # Waiting out the guide's ten minutes would prove nothing more.
    guide = guide.replace("scaledown_after=600", "scaledown_after=5")
    again = f"while squeue -h | grep -q .; do sleep 1; done; wingbeat apps; {ask}sacct -Xno JobName%-30,Partition"
    said = ml_cluster.shell(offline + blocks("start.md")[1] + guide + again, "user2@login", timeout=550)
    assert len(re.findall(r'{"answer": ?"[^"]*Paris', said)) == 2 and re.search(r"chat +idle", said), said
    assert len(re.findall(r"(?m)^chat-wb\w+ +gpu ", said)) == 2, said
