"""The `wingbeat` command with no options added, for tests of the command itself. Other tests use `server.py`."""

import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from wingbeat.server.local.folder import DataFolder

from .commands import run_command
from .result import Result


@dataclass
class Cli:
    """Runs the command as a user would: its own process, its own home."""

    home: Path

    @property
    def data(self) -> Path:
        return self.home / "data"

    @property
    def folder(self) -> DataFolder:
        return DataFolder(self.data)

    def environment(self, **more: str) -> dict[str, str]:
        kept = {
            name: value for name, value in os.environ.items() if not name.startswith(("WINGBEAT_", "XDG_", "FLYTE"))
        }
        kept |= {
            "HOME": str(self.home),
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "DO_NOT_TRACK": "1",
            "WINGBEAT_DATA_DIR": str(self.data),
        }
        return {**kept, **more}

    def __call__(self, *arguments: str | Path, answer: str = "", **environment: str) -> Result:
        done = run_command(["wingbeat", *arguments], input=answer, env=self.environment(**environment), timeout=90)
        return Result(done.returncode, done.stdout, done.stderr)

    def start(self, *arguments: str, **environment: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [sys.executable, "-m", "wingbeat.cli", "up", *arguments],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=self.environment(**environment),
        )
