"""The commands of the guide, in one shell of an ordinary user."""

import re
import shlex

from .cluster import MODELS, PROGRAMS, ROOT, VENV, WHEELS


def blocks(page):
    return re.findall(r"^```sh\n(.*?)^```", (ROOT / "docs/slurm" / page).read_text(), re.S | re.M)


def on_laptop(commands):
    """A script that runs them in a folder and a network of their own, which only the tunnel leaves."""
    own = f"""ip link set lo up; unset WINGBEAT_CONFIG; remote=$HOME; mkdir ~/laptop; cd ~/laptop; export HOME=$PWD
        scp() {{ cp "${{@/#LOGIN_NODE:/$remote/}}"; }}
        ssh() {{ echo ssh "$@"; exec python $remote/ssh.py /tmp/$USER.ssh "$@" >/dev/null; }}
        trap 'kill %1' EXIT
        {commands}"""
    return f"""printf %s {shlex.quote((PROGRAMS / "ssh.py").read_text())} > ~/ssh.py
        python ~/ssh.py /tmp/$USER.ssh >/dev/null 2>&1 & sshd=$!
        unshare --net --map-root-user bash -ec {shlex.quote(own)} 2>&1
        kill $sshd"""


def test_the_guide_runs_a_sweep_on_the_nodes_and_then_from_a_laptop(cluster):
    script = "".join(blocks("start.md")).replace("/path/to/wingbeat", cluster.wheel)
    laptop = re.findall(r"(?m)^laptop\$ (.*\n)", (ROOT / "docs/slurm/start.md").read_text())
    script += on_laptop("".join(laptop) + (PROGRAMS / "laptop.sh").read_text())
    offline = f"export PIP_NO_INDEX=1 PIP_FIND_LINKS={WHEELS} DO_NOT_TRACK=1 COLUMNS=200 NO_COLOR=1\n"
    said = cluster.shell(
        f"{offline}trap 'wingbeat stop >/dev/null 2>&1 || true' EXIT\n{script}", "user2@login", timeout=550
    )
    printed, typed = re.findall(r"ssh -N (-L .*) (?:user2@login|LOGIN_NODE)\n", said)[-2:]
    assert printed == typed
    app = "https://localhost:30081/_app/default/development/page"
    assert re.search(rf"console 200\n(?s:.*)app {app}/? 200\nlogin https://localhost:7878/app-login", said), said
    assert re.search(r"OK +probe job +node\d reaches login, the shared folder and Python", said), said
    assert re.search(r"OK +GPU job +node3 gave it CUDA_VISIBLE_DEVICES=0", said), said
    assert len(re.findall(r"0\.1 on node\d, 0\.2 on node\d, 0\.3 on node\d, 0\.4 on node\d", said)) == 2, said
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
