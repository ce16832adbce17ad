"""Real identity providers for the tests. `prepare` fills the tool cache, after which they need no network."""

import contextlib
import hashlib
import os
import shutil
import signal
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

import httpx
from tests.support.ports import reserve_ports
from tests.support.waiting import until
from tool_cache import CannotBuild, alone_in, cached

KEYCLOAK = "26.4.7"
"""Runs on Java 17 and later."""
KEYCLOAK_SHA256 = "aca60ab72ae4d67adc6b8fe7fca5e08d16a6bb5e4a4f2ebb54050e3f5503fd2b"
ADMIN_PASSWORD = "admin-password"
_JAVA_OPTIONS = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
"""For a short life on few cores."""
_KEYCLOAK_ENV = {"JAVA_OPTS": f"-Xmx1g -Dfile.encoding=UTF-8 {_JAVA_OPTIONS}", "KC_CACHE": "local"}


def prepare() -> None:
    npm_provider()
    keycloak_home()


def npm_provider() -> Path:
    """A copy of the folder `provider`, with its packages installed. Raises CannotBuild."""
    files = sorted(Path(__file__).with_name("provider").glob("*.*"))
    folder = cached("oidc-provider", *(file.read_text() for file in files))
    with alone_in(folder):
        if not (folder / "complete").exists():
            for file in files:
                shutil.copy(file, folder)
            _run(["npm", "ci", "--ignore-scripts", "--no-audit", "--prefer-offline"], folder)
            (folder / "complete").touch()
    return folder


def keycloak_home() -> Path:
    """Keycloak's own distribution, built, with a database that has only the user `admin`. Raises CannotBuild."""
    folder = cached("keycloak", KEYCLOAK, KEYCLOAK_SHA256, ADMIN_PASSWORD)
    home = folder / f"keycloak-{KEYCLOAK}"
    with alone_in(folder):
        if not (folder / "complete").exists():
            shutil.rmtree(home, ignore_errors=True)
            _unpack_keycloak(folder)
            env = {**_KEYCLOAK_ENV, "PASSWORD": ADMIN_PASSWORD}
            admin = ["--username", "admin", "--password:env", "PASSWORD"]
            _run(["bin/kc.sh", "build", "--db", "dev-file"], home, env)
            _run(["bin/kc.sh", "bootstrap-admin", "user", "--optimized", *admin], home, env)
            (folder / "complete").touch()
    return home


def _unpack_keycloak(folder: Path) -> None:
    artifact = f"org.keycloak:keycloak-quarkus-dist:{KEYCLOAK}:tar.gz"
    with tempfile.TemporaryDirectory(dir=folder) as download:
        _run(["mvn", "-B", "-q", "dependency:copy", f"-Dartifact={artifact}", "-DoutputDirectory=."], Path(download))
        (archive,) = Path(download).glob("*.tar.gz")
        if hashlib.sha256(archive.read_bytes()).hexdigest() != KEYCLOAK_SHA256:
            raise CannotBuild(f"{artifact} does not have the pinned checksum")
        with tarfile.open(archive) as members:
            members.extractall(folder, filter="data")


def _run(command: list[str], folder: Path, variables: Mapping[str, str] = {}) -> None:
    done = subprocess.run(command, cwd=folder, env={**os.environ, **variables}, capture_output=True, text=True)
    if done.returncode:
        raise CannotBuild(f"`{' '.join(command)}` failed: {' '.join((done.stdout + done.stderr).split())[-500:]}")


class Keycloak:
    """A server on loopback, with its own copy of the distribution in `folder`."""

    def __init__(self, folder: Path) -> None:
        self._home, self._port = shutil.copytree(keycloak_home(), folder), reserve_ports(self)
        self.url = f"http://127.0.0.1:{self._port}"
        self.admin_env = {
            **os.environ,
            "PATH": f"{self._home / 'bin'}{os.pathsep}{os.environ['PATH']}",
            "KC_CLI_PASSWORD": ADMIN_PASSWORD,
            "KC_OPTS": f"-Duser.home={self._home} {_JAVA_OPTIONS}",  # Java ignores HOME.
        }
        """For a shell that runs `kcadm.sh`."""

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        log = self._home / "server.log"
        command = ["bin/kc.sh", "start", "--optimized", f"--hostname={self.url}", "--http-enabled=true"]
        command += ["--http-host=127.0.0.1", f"--http-port={self._port}"]
        with log.open("w") as output:
            env = {**os.environ, **_KEYCLOAK_ENV}
            process = subprocess.Popen(command, cwd=self._home, env=env, stdout=output, stderr=output, process_group=0)

        def ready() -> bool:
            assert process.poll() is None, log.read_text()
            with contextlib.suppress(httpx.TransportError):
                return httpx.get(f"{self.url}/realms/master").is_success
            return False

        try:
            until(ready, 240, log.read_text, interval=0.5)
            yield
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # The script, and Java as its child.
            process.wait()
