"""The project of `programs/triage` as its author has it: in git, and installed as editable in its own environment."""

from __future__ import annotations

import csv
import random
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

from benchmarks.serving import BIN, PROGRAMS

TEAMS = ("billing", "login", "shipping", "returns", "hardware")
WORKFLOW = ("src/triage/pipeline.py", "main")


class Triage:
    """Its environment has the packages of ours, and DuckDB. `tickets` are generated for each of three CSV files."""

    def __init__(self, home: Path, tickets: int) -> None:
        self.path, self.programs, self._tickets = home / "triage", home / "venv" / "bin", tickets
        self.package = self.path / "src" / "triage"
        shutil.copytree(PROGRAMS / "triage", self.path, ignore=shutil.ignore_patterns("__pycache__"))
        (self.path / ".gitignore").write_text("__pycache__/\n")
        (self.package / "data").mkdir()
        for month in (1, 2, 3):
            self.export(month)
        self.git("init", "-q")
        self._make_environment(home / "venv")

    def _make_environment(self, venv: Path) -> None:
        subprocess.run([sys.executable, "-m", "venv", "--without-pip", venv], check=True)
        (packages,) = venv.glob("lib/python3*/site-packages")
        (packages / "base.pth").write_text(f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})\n")
        (packages / "triage.pth").write_text(f"{self.package.parent}\n")
        for name in ("wingbeat", "flyte"):
            shutil.copy(BIN / name, self.programs)
            (self.programs / name).write_text((BIN / name).read_text().replace(str(BIN), str(self.programs)))
        self.install("duckdb")

    def install(self, package: str) -> None:
        uv = [sys.executable, "-m", "uv", "pip", "install", "-q", "--compile-bytecode"]
        subprocess.run([*uv, "--python", self.programs / "python", package], check=True)

    def git(self, *words: str | Path) -> None:
        author = ("-c", "user.name=benchmark", "-c", "user.email=benchmark@localhost")
        subprocess.run(["git", *author, *words], cwd=self.path, check=True)

    def export(self, month: int) -> None:
        """Writes a CSV file. A team's tickets prefer some words, and the first ticket is spam."""
        words = random.Random(0)
        vocabulary = ["".join(words.choices("aeioubdgklmnprst", k=words.randint(3, 9))) for _ in range(2000)]
        chance, rows = random.Random(month), [("id", "team", "status", "subject", "body")]
        for number in range(self._tickets):
            team = chance.randrange(len(TEAMS))
            subject = " ".join(chance.choices(vocabulary[20 * team : 20 * team + 30], k=3)).capitalize()
            status = chance.choice(("open", "closed", "duplicate")) if number else "spam"
            body = " ".join(chance.choices(vocabulary, k=60))
            rows.append((f"{month}{number:05}", TEAMS[team], status, subject, body))
        with open(self.package / "data" / f"month{month}.csv", "w", newline="") as file:
            csv.writer(file).writerows(rows)

    def replace(self, name: str | Path, *pairs: str) -> None:
        """One save of a file of the package, in which each text of the `pairs` is replaced by the next."""
        text = (self.package / name).read_text()
        for old, new in zip(pairs[::2], pairs[1::2], strict=True):
            if old not in text:
                raise ValueError(f"{name} does not contain {old!r}")
            text = text.replace(old, new)
        (self.package / name).write_text(text)
