"""The server under test, the one that makes the fresh runs, and the Python that runs the tasks of both."""

import base64
import contextlib
import hashlib
import shutil
import subprocess
import sys
import sysconfig
from dataclasses import dataclass
from pathlib import Path

import psutil
import yaml
from tests.postgresql import Postgresql
from tests.support.server import Server
from tests.support.waiting import until
from uv import find_uv_bin


class DomainServer(Server):
    """Its clients work in one domain at a time."""

    domain = ""

    @property
    def config(self):
        return self.home / f"{self.domain}.yaml"

    def enter(self, domain):
        if domain != self.domain:
            self.close()
            self.domain = domain
            config = yaml.safe_load((self.data / "flyte.yaml").read_text())
            config["task"]["domain"] = domain
            self.config.write_text(yaml.safe_dump(config))

    def readback_command(self):
        return [*super().readback_command()[:-1], str(self.config)]

    def crash_and_restart(self):
        process = psutil.Process(self.pid)
        process.kill()
        until(lambda: _has_ended(process), 30, self.log_tail)
        self.up()


def _has_ended(process):
    try:
        return process.status() == psutil.STATUS_ZOMBIE and process.num_threads() == 1
    except psutil.NoSuchProcess:
        return True


@dataclass
class Servers:
    tested: DomainServer
    reference: DomainServer
    """It gets no cached task and no recovery, so its cache stays empty."""
    site_packages: Path
    database: str = ""
    """The URL of PostgreSQL, if the runs are observed."""

    def install(self, name, version, source):
        """Installs or upgrades a package of one module."""
        for earlier in self.site_packages.glob(f"{name}-*.dist-info"):
            shutil.rmtree(earlier)
        (self.site_packages / f"{name}.py").write_text(source)
        (info := self.site_packages / f"{name}-{version}.dist-info").mkdir()
        (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n")
        digest = base64.urlsafe_b64encode(hashlib.sha256(source.encode()).digest()).decode().rstrip("=")
        (info / "RECORD").write_text(f"{name}.py,sha256={digest},{len(source)}\n")


@contextlib.contextmanager
def two_servers(folder, *, observed=False):
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder / "venv"], check=True)
    (site_packages,) = folder.glob("venv/lib/python3*/site-packages")
    (site_packages / "base.pth").write_text(f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})\n")
    python = ("--python", str(folder / "venv/bin/python"))
    servers = [DomainServer(folder / name / "data", folder / name / "home", *python) for name in ("tested", "fresh")]
    with contextlib.ExitStack() as stack:
        database = ""
        if observed:
            subprocess.run([find_uv_bin(), "pip", "install", "-q", *python, "duckdb"], check=True)
            database = stack.enter_context(Postgresql()).url()
        for server in servers:
            stack.callback(server.stop)
            server.up()
        yield Servers(*servers, site_packages, database)
