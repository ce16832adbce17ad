"""A real Slurm cluster (cluster.sh), and a server that an ordinary user runs on its login node."""

import functools
import itertools
import json
import os
import shutil
import subprocess
import tempfile
import time
from importlib.metadata import version
from pathlib import Path

import pytest
from tests.support.reader import READBACK
from tests.support.result import Result
from tests.support.server import Server
from tool_cache import alone_in, cached
from uv import find_uv_bin

ROOT = Path(__file__).parents[2]
SCRIPT = Path(__file__).with_name("cluster.sh")
PROGRAMS = Path(__file__).with_name("programs")
RELEASE = os.environ.get("CLUSTER_RELEASE", "trixie")
"""The hosts' Debian. Slurm is 22.05 in bookworm, 24.11 in trixie and 26.05 in forky."""
PYTHON = "/usr/bin/python3"
VENV, WHEELS = "/mnt/venv", "/mnt/wheels"
EXTRAS = ("flyteplugins-slurm==2.12.1", "humanize==4.12.1")
"""The second is what the image under test installs."""
FRAMES = tuple(f"{name}=={version(name)}" for name in ("pandas", "pyarrow"))
"""For the programs of the contract suite."""
LIBRARIES = (
    *("flyteplugins-pytorch==2.12.1", "torch", "pytorch-lightning", "transformers"),
    *("fastapi", "uvicorn", "websockets"),
)
MODEL, MODELS = "HuggingFaceTB/SmolLM2-135M-Instruct", "/mnt/models"
"""The second is a cache of the Hugging Face Hub."""
USER_ID = 61001
_numbers = itertools.count(1)


@functools.cache
def system():
    """The folder whose `root` has the hosts' /usr and /etc."""
    packages = cached("slurm", RELEASE, SCRIPT.read_text().partition("unpack() {")[2].partition("\n}")[0])
    with alone_in(packages):
        variables = {"CLUSTER_PACKAGES": str(packages), "CLUSTER_RELEASE": RELEASE}
        subprocess.run([SCRIPT, "unpack"], env=os.environ | variables, check=True, umask=0o022)
    return packages


def with_software(folder, *command):
    """Runs it with the hosts' /usr and with `folder` at /mnt, but on this machine's network."""
    mounts = 'mount --bind "$0" /mnt && mount --bind -o ro "$1" /usr && shift && PATH=/usr/bin exec "$@"'
    mounted = ["unshare", "--mount", "sh", "-c", mounts, folder, system() / "root/usr"]
    subprocess.run([*mounted, *command], check=True, cwd=ROOT, umask=0o022)


def prepare():
    """The hosts' system, and an environment and wheels with our dependencies. Returns their folders."""
    packages = system()
    python = (packages / "root/usr/bin/python3").readlink().name
    folder = cached("slurm-software", RELEASE, python, (ROOT / "requirements.lock").read_text(), *EXTRAS, *FRAMES)
    software = folder / "software"
    with alone_in(folder):
        if not (folder / "complete").exists():
            shutil.rmtree(software, ignore_errors=True)
            software.mkdir(mode=0o755)
            with_software(software, PYTHON, "-m", "venv", VENV)
            resolve = [find_uv_bin(), "pip", "compile", "-q", "-p", PYTHON, "-c", "requirements.lock", "pyproject.toml"]
            with_software(software, *resolve, "-o", "/mnt/pins")
            with_software(software, f"{VENV}/bin/pip", "wheel", "-q", "-w", WHEELS, "-r", "/mnt/pins", *EXTRAS)
            install = [find_uv_bin(), "pip", "install", "-q", "--python", VENV, "--no-index", "-f", WHEELS]
            with_software(software, *install, "--compile-bytecode", "--link-mode=copy", "-r", "/mnt/pins", EXTRAS[0])
            frames = [find_uv_bin(), "pip", "install", "-q", "--python", VENV, "-c", "/mnt/pins", *FRAMES]
            with_software(software, *frames, "--compile-bytecode", "--link-mode=copy")
            (folder / "complete").touch()
    return packages, software


def prepare_libraries():
    """As `prepare`, with `LIBRARIES` in the environment and `MODEL` downloaded."""
    packages, plain = prepare()
    folder = cached("slurm-libraries", plain.parent.name, *LIBRARIES, MODEL)
    software = folder / "software"
    with alone_in(folder):
        if not (folder / "complete").exists():
            shutil.rmtree(software, ignore_errors=True)
            shutil.copytree(plain, software, symlinks=True)
            install = [find_uv_bin(), "pip", "install", "-q", "--python", VENV, "--no-cache", "--link-mode=copy"]
            with_software(software, *install, "--compile-bytecode", "-c", "/mnt/pins", *LIBRARIES)
            download = f"snapshot_download({MODEL!r}, cache_dir={MODELS!r}, allow_patterns=['*.json', '*.safetensors'])"
            download = f"from huggingface_hub import snapshot_download; {download}"
            with_software(software, f"{VENV}/bin/python", "-c", download)
            subprocess.run(["chmod", "-R", "a+rX", software / "models"], check=True)
            (folder / "complete").touch()
    return packages, software


def wheels_of(package):
    """A folder with what an image needs to install it. The cluster has no package index."""
    _, software = prepare()
    folder = cached("slurm-wheels", software.parent.name, package)
    with alone_in(folder):
        if not (folder / "complete").exists():
            with_software(software, f"{VENV}/bin/pip", "wheel", "-q", "-w", folder / "wheels", package)
            (folder / "complete").touch()
    return folder / "wheels"


class Cluster:
    """`variables` are those of cluster.sh, without `CLUSTER_`. The hosts have this checkout installed in `VENV`."""

    def __init__(self, *, libraries=False, **variables):
        self._prepare = prepare_libraries if libraries else prepare
        self._variables = {f"CLUSTER_{name}": value for name, value in variables.items()}

    def __enter__(self):
        packages, software = self._prepare()
        self.folder = Path(tempfile.mkdtemp(prefix="wingbeat-slurm-"))
        self._env = os.environ | self._variables | {"CLUSTER_DIR": str(self.folder), "CLUSTER_PACKAGES": str(packages)}
        try:
            own = self.software = self.folder / "software"
            uv = find_uv_bin()
            if subprocess.run(["cp", "-al", software, own], capture_output=True).returncode:
                shutil.copytree(software, own, symlinks=True, dirs_exist_ok=True)
            subprocess.run([uv, "build", "-q", "--wheel", "-o", own / "wheels"], check=True, cwd=ROOT, umask=0o022)
            (self.wheel,) = (f"{WHEELS}/{each.name}" for each in own.glob("wheels/wingbeat-*.whl"))
            with_software(
                own, uv, "pip", "install", "-q", "--python", VENV, "--no-deps", "--link-mode=copy", self.wheel
            )
            with_software(own, "sh", "-c", f"{VENV}/bin/python -m compileall -q -j0 {VENV}/lib/*/*/wingbeat")
            shutil.copy(READBACK, own)
            self.control("up")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.control("down")
        shutil.rmtree(self.folder)

    def control(self, *arguments):
        subprocess.run([SCRIPT, *arguments], env=self._env, check=True, stdin=subprocess.DEVNULL)

    @property
    def limits_memory(self):
        """Only on a machine with cgroup v1. Elsewhere, Slurm tracks a job's processes by their parents."""
        return (self.folder / "state/cgroup/memory").exists()

    def skip_without_memory_limits(self):
        if not self.limits_memory:
            pytest.skip("NOT RUN: the Slurm test cluster limits memory only with cgroup v1")

    def prefix(self, where="login"):
        """The words that run a command as `[USER@]HOST`."""
        return ("env", f"CLUSTER_DIR={self.folder}", str(SCRIPT), "exec", where)

    def network(self, host):
        """Its network namespace."""
        return self._process(host) / "ns/net"

    def _process(self, host):
        return Path("/proc", (self.folder / "state/pid" / host).read_text().split()[0])

    def shell(self, script, where="login", *, check=True, timeout=120):
        command = [*self.prefix(where), "bash", "-ec", script]
        done = subprocess.run(command, capture_output=True, text=True, stdin=subprocess.DEVNULL, timeout=timeout)
        assert done.returncode == 0 or not check, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout if check else done.stdout + done.stderr

    def outside(self, path, host="login"):
        """Where this machine has a path of the cluster. Hosts see a change there once their cache has expired."""
        if path.startswith("/srv/"):
            return self.folder / "state/shared" / path.removeprefix("/srv/")
        return self.folder / "state/local" / host / path.removeprefix("/")

    def inside(self, path):
        """A path as the login node sees it, through its mounts."""
        return self._process("login") / "root" / path.removeprefix("/")

    def write(self, path, text, mode=0o644):
        """On the login node, whose cache therefore has it at once."""
        file = self.inside(path)
        file.write_text(text)
        file.chmod(mode)
        os.chown(file, USER_ID, USER_ID)

    def outwait_caches(self):
        """Afterwards, all hosts see what was changed from outside."""
        time.sleep(float((self.folder / "state/stale").read_text()))

    def jobs(self, states="PD,R,S,CG"):
        """The rows of squeue, as dicts."""
        fields = {"id": "%i", "name": "%j", "state": "%T", "node": "%N", "reason": "%r"}
        lines = self.shell(f"squeue -h -r -t {states} -o '{'|'.join(fields.values())}'", "root@head").splitlines()
        return [dict(zip(fields, line.split("|"), strict=True)) for line in lines]


class LoginServer(Server):
    """`wingbeat up` as user1, with a settings file. Programs in its folder `bin` come first on PATH."""

    slowdown = 2

    def __init__(self, cluster, settings, programs=PROGRAMS):
        number = next(_numbers)
        self.cluster, self.project = cluster, f"/srv/user1/project{number}"
        self.shared, self.data_dir = f"{self.project}/shared", f"/var/tmp/wingbeat{number}"
        self.data, self.home = cluster.outside(self.data_dir), cluster.outside(self.project)
        shutil.copytree(programs, self.home, ignore=shutil.ignore_patterns("__pycache__"))
        (self.home / "bin").mkdir()
        subprocess.run(["chown", "-R", f"{USER_ID}:{USER_ID}", self.home], check=True)
        self.configure(settings)
        self._reader, self.client_wrapper, self.env = None, (), dict(os.environ)
        self.variables = {
            "PATH": f"{self.project}/bin:{VENV}/bin:/usr/bin",
            "HOME": self.project,  # The client caches its uploads by endpoint, which all servers here share.
            "WINGBEAT_CONFIG": f"{self.project}/wingbeat.yaml",
            "UV_NO_INDEX": "1",
            "UV_OFFLINE": "1",
            "UV_FIND_LINKS": WHEELS,
            "DO_NOT_TRACK": "1",
            "COLUMNS": "200",
            "TERM": "dumb",
            "NO_COLOR": "1",
        }

    def configure(self, settings):
        self.settings = {"data_dir": self.data_dir, "slurm_folder": self.shared} | settings
        self.cluster.write(f"{self.project}/wingbeat.yaml", json.dumps(self.settings))

    def _command(self, *command, **variables):
        pairs = [f"{name}={value}" for name, value in (self.variables | variables).items()]
        return [*self.cluster.prefix(), "env", "-C", self.project, *pairs, *map(str, command)]

    def run(self, *command, timeout=120, check=True, **variables):
        words = self._command(*command, **variables)
        done = subprocess.run(words, capture_output=True, text=True, stdin=subprocess.DEVNULL, timeout=timeout)
        result = Result(done.returncode, done.stdout, done.stderr)
        assert result.code == 0 or not check, f"{command}\n{result.text}\n--- server log\n{self.log_tail()}"
        return result

    def wingbeat(self, *args, **kwargs):
        return self.run("wingbeat", *args, **kwargs)

    def flyte(self, *args, **kwargs):
        return self.run("flyte", "--config", f"{self.data_dir}/flyte.yaml", *args, **kwargs)

    def up(self, *options, **variables):
        self.wingbeat("up", "--detach", *options, **variables)

    def kill(self):
        self.close()
        self.cluster.shell(f"kill -9 {self.pid}; while test -e /proc/{self.pid}/cwd; do sleep 0.1; done")

    def is_up(self):
        return self.cluster.shell(f"test -e /proc/{self.pid}/cwd && echo yes", check=False) == "yes\n"

    def readback_command(self):
        return self._command("python", f"/mnt/{READBACK.name}", f"{self.data_dir}/flyte.yaml")

    def log_tail(self):
        return "\n".join([line[:300] for line in self.log().splitlines() if not line.startswith("  ")][-12:])

    def why(self, run):
        return self.wingbeat("why", run, check=False).flat
