"""A PostgreSQL server on a Unix socket. It refuses to run as root, so root starts it as `postgres`."""

import os
import pwd
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import pytest


def _binaries():
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"), key=lambda p: int(p.parts[-3]))
    if not found:
        pytest.skip("NOT RUN: needs PostgreSQL's server in /usr/lib/postgresql/*/bin: apt-get install postgresql")
    return found[-1].parent


class Postgresql:
    def __init__(self, standby_of=None):
        self._binaries, self._primary, self._process = _binaries(), standby_of, None
        # Not under pytest's own folder, which other users may not enter.
        self.folder = Path(tempfile.mkdtemp(prefix="wingbeat-pg-"))
        self.options = {"cwd": self.folder}
        account = pwd.getpwuid(os.getuid())
        if os.getuid() == 0:
            account = pwd.getpwnam("postgres")
            os.chown(self.folder, account.pw_uid, account.pw_gid)
            self.options |= {"user": account.pw_uid, "group": account.pw_gid, "extra_groups": []}
        self.user = account.pw_name

    def url(self, name="postgres"):
        return f"postgresql://{self.user}@/{name}?host={self.folder}"

    def run(self, program, *arguments):
        command = [self._binaries / program, "-D", self.folder / "data", *arguments]
        subprocess.run(command, check=True, capture_output=True, **self.options)

    def __enter__(self):
        try:
            if self._primary:
                self.run("pg_basebackup", "-d", self._primary.url(), "-R", "--checkpoint=fast", "--no-sync")
            else:
                self.run("initdb", "-A", "trust", "-E", "UTF8", "--locale=C.UTF-8", "-U", self.user, "--no-sync")
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.stop()
        shutil.rmtree(self.folder, ignore_errors=True)

    def start(self):
        command = [self._binaries / "postgres", "-D", self.folder / "data", "-h", "", "-k", self.folder, "-F"]
        with (self.folder / "log").open("ab") as log:
            self._process = subprocess.Popen(command, stdout=log, stderr=log, **self.options)
        ready = f"until {self._binaries}/pg_isready -q -h {self.folder}; do sleep 0.05; done"
        subprocess.run(["sh", "-c", ready], check=True, timeout=60)

    def stop(self, how=signal.SIGINT):
        """After SIGQUIT, the next start is a crash recovery."""
        if self._process is not None:
            self._process.send_signal(how)
            self._process.wait(20)
