"""The commands of the guides, in order and in one shell of an ordinary user."""

import re
import shlex
import shutil

import pytest
from tests.support.waiting import until

from .cluster import MODELS, PROGRAMS, ROOT, VENV, WHEELS

PAGES = ("start.md", "apps.md", "training.md", "settings.md")
PREAMBLE = f"""export PIP_NO_INDEX=1 PIP_FIND_LINKS={WHEELS} DO_NOT_TRACK=1 COLUMNS=200 NO_COLOR=1 HF_HUB_OFFLINE=1
    trap 'wingbeat stop >/dev/null 2>&1 || true' EXIT
    shows() {{  # shows COMMAND OUTPUT: repeats the command until it prints that, with any job id
        local found deadline=$((SECONDS + 200))
        until found=$(eval "$1" | sed -E 's/^[0-9]+ /41 /'); [[ $found == "$2" ]]; do
            ((SECONDS < deadline)) || {{ echo "$1 printed: $found"; return 1; }}
            sleep 0.5
        done
    }}
"""


def blocks(page):
    return re.findall(r"^```(sh|console)\n(.*?)^```", (ROOT / "docs/slurm" / page).read_text(), re.S | re.M)


def commands(page):
    script = ""
    for language, block in blocks(page):
        if language == "sh":
            script += block
        elif block.startswith("laptop$ "):
            script += on_laptop(block.replace("laptop$ ", "") + (PROGRAMS / "laptop.sh").read_text())
        else:
            for step in re.split(r"(?m)^\$ ", block)[1:]:
                script += f"shows {shlex.join(step.rstrip().split(chr(10), 1))}\n"
    return script


def replaced(script, replacements):
    for old, new in replacements.items():
        assert old in script, old
        script = script.replace(old, new)
    return script


def follow(cluster, script):
    script = replaced(script, {"/path/to/wingbeat": cluster.wheel})
    try:
        return cluster.shell(PREAMBLE + script, "user2@login", timeout=1150)
    finally:  # Other tests check what this user can read.
        cluster.shell("scancel --user=user2", "root@head")
        until(lambda: not cluster.jobs(), 90, cluster.jobs, interval=0.5)
        for folder in (cluster.outside("/var/tmp/user2-wingbeat", host) for host in ("login", "node3")):
            shutil.rmtree(folder, ignore_errors=True)
        for each in cluster.outside("/srv/user2").iterdir():
            shutil.rmtree(each) if each.is_dir() else each.unlink()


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
        kill $sshd\n"""


def check_the_start(cluster, said):
    printed, typed = re.findall(r"ssh -N (-L .*) (?:user2@login|LOGIN_NODE)\n", said)[-2:]
    assert printed == typed
    app = "https://localhost:30081/_app/default/development/page"
    assert re.search(rf"console 200\n(?s:.*)app {app}/? 200\nlogin https://localhost:7878/app-login", said), said
    assert re.search(r"OK +probe job +node\d reaches login, the shared folder and Python", said), said
    assert re.search(r"OK +GPU job +node3 gave it CUDA_VISIBLE_DEVICES=0", said), said
    assert len(re.findall(r"0\.1 on node\d, 0\.2 on node\d, 0\.3 on node\d, 0\.4 on node\d", said)) == 2, said
    assert re.search(r"(?m)^work\.train\S+ +\d+_3 ", cluster.shell("sacct -Xn -o JobName%-60,JobID", "user2@login"))


def test_the_guide_runs_a_sweep_on_the_nodes_and_then_from_a_laptop(cluster):
    check_the_start(cluster, follow(cluster, commands("start.md")))


def test_every_page_with_commands_is_followed():
    assert {page.name for page in (ROOT / "docs/slurm").glob("*.md") if blocks(page.name)} == set(PAGES)


@pytest.mark.timeout(1200)
def test_the_guides_in_order(ml_cluster):
    start, apps, training, settings = map(commands, PAGES)
    # The cluster has no internet, so the user gets the libraries and the model that the guides download.
    downloads = f"""(cd ~/wingbeat-env/lib/*/site-packages && echo {VENV}/lib/*/site-packages > downloads.pth)
        ln -s {VENV}/bin/hf ~/wingbeat-env/bin; mkdir -p ~/.cache/huggingface; ln -s {MODELS} ~/.cache/huggingface/hub
    """
    (ask,) = re.findall(r"(?m)^curl .*\n.*\n", apps)
    apps = replaced(apps, {"scaledown_after=600": "scaledown_after=5"})
    wake = f"while squeue -h --me | grep -q .; do sleep 1; done; wingbeat apps; {ask}wingbeat apps stop chat\n"
    site = {"/projects/lab": "$HOME", "service1": "node3", "--mem=6G": "--mem=3G -p gpu", "7-00:00:00": "30"}
    elsewhere = "wingbeat stop; sed -i '/^slurm_folder/s|/wingbeat|/second|' ~/wingbeat.yaml\nsbatch "
    settings = replaced(settings, site | {"sbatch ": elsewhere})
    in_job = """job=$(squeue -h --me -n wrap -o %i)
        shows 'srun --jobid=$job --overlap wingbeat status | grep -o "is ready"' "is ready"
        wingbeat status || true; scancel $job; sacct -Xno JobName%-30,Partition
    """
    said = follow(ml_cluster, start + downloads + apps + wake + training + settings + in_job)
    check_the_start(ml_cluster, said)
    assert len(re.findall(r'{"answer": ?"[^"]*Paris', said)) == 2 and re.search(r"chat +idle", said), said
    assert len(re.findall(r"(?m)^chat-wb\w+ +gpu ", said)) == 2, said
    assert "-wingbeat on host node3" in said, said
