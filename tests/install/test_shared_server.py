"""The `sh` blocks of "A shared server", run with sudo on a disposable view of this host that has its own systemd."""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

ROOT = Path(__file__).parents[2]
PYTHON = os.environ.get("INSTALL_TEST_PYTHON", "/usr/bin/python3")
WINGBEAT = "sudo -u wingbeat /opt/wingbeat/bin/wingbeat"
PREPARE = """
umount /proc/sys  # systemd has started, and sandboxes need it
command -v sudo || dpkg -i /mnt/sudo_*.deb
useradd --create-home --user-group operator1
useradd --create-home analyst
echo 'operator1 ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/operator1
echo "127.0.0.1 flyte.example.com $(hostname)" >>/etc/hosts
printf '[global]\\nno-index = true\\nfind-links = /mnt/wheels\\n' >/etc/pip.conf
# In place of the journal.
mkdir /etc/systemd/system/wingbeat.service.d
printf '[Service]\\nStandardOutput=append:/var/log/wingbeat.log\\n' >/etc/systemd/system/wingbeat.service.d/log.conf
# Places that the service's user cannot read.
chmod 700 /root
printf 'PYENV_ROOT=/root/.pyenv\\nUV_PYTHON_INSTALL_DIR=/root/uv\\nXDG_CONFIG_HOME=/root/.config\\n' >/etc/wingbeat.env
"""
PROGRAM = """
import json, os, flyte, flyte.remote

env = flyte.TaskEnvironment("first")

@env.task
async def main() -> str:
    run = await flyte.remote.Run.get.aio(flyte.ctx().action.run_name)
    return json.dumps({"sees": [os.path.exists(path) for path in ("/usr", "/home/analyst")], "link": run.url})

if __name__ == "__main__":
    flyte.init_from_config()
    run = flyte.with_runcontext(name="first").run(main)
    run.wait(quiet=True)
    print(run.outputs()[0])
"""
RESUMING = """
import asyncio, flyte

env = flyte.TaskEnvironment("resuming")

@env.task
async def main() -> str:
    if await flyte.ctx().checkpoint.load():
        return "launched again"
    await flyte.ctx().checkpoint.save(b"started")
    await (await asyncio.create_subprocess_exec("sleep", "1234")).wait()
    return "left running"
"""


class Host:
    def __init__(self, pid: int) -> None:
        self._enter = ["nsenter", f"--target={pid}", "--all"]

    def attempt(self, script: str, user: str = "root") -> subprocess.CompletedProcess[str]:
        command = [*self._enter, "runuser", "-u", user, "--", "bash", "-ec", script]
        env = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LANG": "C.UTF-8", "DO_NOT_TRACK": "1"}
        return subprocess.run(command, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=600)

    def run(self, script: str, user: str = "root") -> str:
        done = self.attempt(script, user)
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}\n{self.log()[-5000:]}"
        return done.stdout

    def log(self) -> str:
        return self.attempt("cat /var/log/wingbeat.log").stdout


@pytest.fixture
def files(wheel: Path) -> Iterator[Path]:
    """What the host needs from a clone and from package registries, since it has no network."""
    with tempfile.TemporaryDirectory(prefix="wingbeat-host-") as name:
        folder = Path(name)
        shutil.copytree(ROOT / "deploy/systemd", folder / "deploy/systemd")
        shutil.copy(ROOT / "requirements.lock", folder)
        (folder / "first.py").write_text(PROGRAM)
        (folder / "resuming.py").write_text(RESUMING)
        subprocess.run([PYTHON, "-m", "venv", folder / "downloader"], check=True)
        download = [folder / "downloader/bin/pip", "download", "-q", "-c", "requirements.lock", "-d", "wheels", wheel]
        subprocess.run(download, cwd=folder, check=True)
        if not shutil.which("sudo"):
            subprocess.run(["apt-get", "download", "-qq", "sudo"], cwd=folder, check=True)
        subprocess.run(["chmod", "-R", "a+rX", folder], check=True)
        yield folder


@pytest.fixture
def host(files: Path) -> Iterator[Host]:
    hierarchy = next(each.mountpoint for each in psutil.disk_partitions(all=True) if each.fstype == "cgroup2")
    cgroup = Path(tempfile.mkdtemp(prefix="wingbeat-host-", dir=hierarchy))
    cgroup.chmod(0o755)
    namespaces = ["unshare", "--pid", "--mount", "--net", "--uts", "--ipc", "--kill-child"]
    boot = [*namespaces, "bash", Path(__file__).with_name("boot.sh"), files, cgroup]
    process = psutil.Popen(boot, stdin=subprocess.DEVNULL, stdout=sys.stderr, start_new_session=True)
    try:
        # No command may enter before the root has been replaced: it would change the real host.
        until(lambda: [each.name() for each in process.children()] == ["systemd"], 60, "systemd starts")
        host = Host(process.children()[0].pid)
        until(lambda: host.attempt("systemctl is-system-running").returncode == 0, 60, "systemd is ready")
        host.run(PREPARE)
        yield host
    finally:
        process.kill()
        process.wait()
        until(lambda: "populated 0" in (cgroup / "cgroup.events").read_text(), 60, "its processes end")
        for folder, _, _ in os.walk(cgroup, topdown=False):
            Path(folder).rmdir()


def test_the_guide_ends_with_a_user_whose_tasks_run_in_sandboxes(host: Host, wheel: Path) -> None:
    guide = (ROOT / "docs/operations/hosts.md").read_text().partition("### A shared server")[2].partition("\n## ")[0]
    said = ""
    for block in re.findall(r"^```sh\n(.*?)^```", guide, re.S | re.M):
        block = block.replace("/path/to/wingbeat", f"/mnt/wheels/{wheel.name}")
        said += host.run(f"cd /mnt\n{block}", "operator1")
        if "systemctl enable" in block:
            until(lambda: re.search("is ready|Error", host.log()), 120, "the server starts")
    assert re.search(r"Isolation +sandbox\n", said) and "sandboxes work" in said, said
    assert not re.search(r"^(FAIL|WARN +(server|isolation|user|settings|mount namespaces))", said, re.M), said
    assert host.run("ps -o user= -p $(systemctl show -P MainPID wingbeat)").strip() == "wingbeat"

    host.run("cp -r /root/wingbeat-analyst /mnt/*.py /home/analyst; chown -R analyst /home/analyst")
    shell = "cd; PATH=/opt/wingbeat/bin:$PATH; source wingbeat-analyst/activate"
    seen = json.loads(host.run(f"{shell}; python first.py", "analyst").splitlines()[-1])
    assert seen["sees"] == [True, False]
    assert seen["link"] == "https://flyte.example.com:8090/v2/domain/development/project/default/runs/first"
    assert "succeeded" in host.run(f"{shell}; wingbeat why first", "analyst").lower()

    # The service's user cannot read this working directory.
    findings = host.run(f"cd /root; {WINGBEAT} doctor --data-dir /var/lib/wingbeat")
    assert re.search(r"^OK +mount namespaces", findings, re.M) and re.search(r"^OK +sandbox ", findings, re.M), findings

    # A crash takes the tasks along, and systemd starts the server that relaunches them.
    host.run(f"{shell}; flyte run --name crashed resuming.py main", "analyst")
    until(lambda: host.attempt("pgrep -fx 'sleep 1234'").stdout, 120, host.log)
    host.run("kill -9 $(systemctl show -P MainPID wingbeat)")
    until(lambda: host.log().count("is ready") == 2, 120, host.log)
    assert not host.attempt("pgrep -fx 'sleep 1234'").stdout
    assert "launched again" in host.run(f"{shell}; wingbeat watch crashed", "analyst")
