"""A non-root user with an empty home, outside the checkout, and the sources that this user installs from."""

import os
import pwd
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest
from tool_cache import conda_create
from uv import find_uv_bin

ROOT = Path(__file__).parents[2]
NETWORK_SETTINGS = ("PIP_", "UV_", "NPM_CONFIG_", "SSL_CERT_", "REQUESTS_CA_", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")


class User:
    """Runs commands in a project folder: as `nobody` when the tests run as root."""

    def __init__(self, home, shared):
        self.home, self.project, self.bin = home, home / "my project", home / ".local" / "bin"
        shutil.copytree(Path(__file__).with_name("project"), self.project)
        self.bin.mkdir(parents=True)
        self.account = {}
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            self.account = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
            os.chown(shared, nobody.pw_uid, nobody.pw_gid)
            subprocess.run(["chown", "-R", f"{nobody.pw_uid}:{nobody.pw_gid}", home, shared / "source"], check=True)
        self.env = {name: value for name, value in os.environ.items() if name.upper().startswith(NETWORK_SETTINGS)}
        self.env |= {
            "HOME": str(home),
            "PATH": f"{home}/venv/bin:{self.bin}:/usr/bin:/bin",
            "LANG": "C.UTF-8",
            "DO_NOT_TRACK": "1",
            "PIP_CACHE_DIR": str(shared / "pip-cache"),
            "UV_CACHE_DIR": str(shared / "uv-cache"),
            "NPM_CONFIG_CACHE": str(shared / "npm-cache"),
        }

    def run(self, *command, code=0):
        done = subprocess.run(
            command,
            cwd=self.project,
            env=self.env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=400,
            **self.account,
        )
        logs = "".join(log.read_text()[-3000:] for log in self.home.glob(".local/share/wingbeat/server.log"))
        assert code in (None, done.returncode), f"{command}\n{done.stdout}{done.stderr}\n{logs}"
        return done


@pytest.fixture(scope="session")
def shared():
    """Not below pytest's own temporary folder, which other users cannot enter."""
    with tempfile.TemporaryDirectory(prefix="wingbeat-install-") as folder:
        yield Path(folder)


@pytest.fixture(scope="session")
def source(shared):
    """A git repository of the working tree's package, without the lock file."""
    source = shared / "source"
    shutil.copytree(ROOT / "src", source / "src", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copytree(ROOT / "console", source / "console", ignore=shutil.ignore_patterns("node_modules", "generated"))
    shutil.copytree(ROOT / "packages", source / "packages", ignore=shutil.ignore_patterns("__pycache__", "dist"))
    for name in ("pyproject.toml", "README.md", "LICENSE", ".gitignore"):
        shutil.copy(ROOT / name, source)
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    for step in (["init", "-q"], ["add", "."], ["commit", "-qm", "Snapshot"]):
        subprocess.run([*git, *step], cwd=source, check=True)
    return source


@pytest.fixture(scope="session")
def wheel(shared, source):
    subprocess.run([find_uv_bin(), "build", "-q", "--wheel", "--out-dir", shared / "dist", source], check=True)
    (built,) = (shared / "dist").glob("*.whl")
    return built


@pytest.fixture(scope="session")
def python(request, shared):
    """`system` is 3.11.2 on Debian 12, without tar filters. conda-forge's builds lack pidfd_open and memfd_create."""
    if version := {"conda": "3.13", "3.10": "3.10"}.get(request.param):
        prefix = shared / f"conda-{version}"
        return (prefix / "bin" if prefix.exists() else conda_create(prefix, f"python={version}")) / "python"
    return Path(os.environ.get("INSTALL_TEST_PYTHON", "/usr/bin/python3"))


@pytest.fixture
def user(shared, source, wheel, python):
    user = User(Path(tempfile.mkdtemp(dir=shared)), shared)
    yield user
    if shutil.which("wingbeat", path=user.env["PATH"]):
        user.run("wingbeat", "stop", code=None)
    shutil.rmtree(user.home)
