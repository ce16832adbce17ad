"""The user's project: its image, its source files, and the results that they must give."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from benchmarks.serving import PROGRAMS

LIBRARIES = ("pandas", "pyarrow", "scikit-learn", "matplotlib", "transformers", "polars", "duckdb")
APP_PACKAGES = ("fastapi", "uvicorn")
SMALL_PACKAGES = ("tabulate", "humanize", "inflection", "termcolor")
"""Each image edit adds the next. None is a dependency of the libraries."""
IN_LIST, AS_LAYER = "edit the image", "edit the image, in a new last layer"
MODEL = "sentence-transformers/all-MiniLM-L6-v2"
_DOWNLOAD = f"python -c \"import sentence_transformers as s; s.SentenceTransformer('{MODEL}')\""


@dataclass(frozen=True, kw_only=True)
class Workload:
    name: str
    """Its folder in programs/journey."""
    packages: tuple[str, ...]
    later_layers: str = ""
    """The calls that follow `with_pip_packages`."""
    edits: tuple[str, ...] = (IN_LIST,)
    task_result: str
    query: str
    response: str


TABLES = Workload(name="tables", packages=LIBRARIES, task_result="virginica", query="5,3.4,1.5,0.2", response="setosa")
EMBEDDINGS = Workload(
    name="embeddings",
    packages=(*LIBRARIES, "sentence-transformers"),
    later_layers=f".with_commands([{_DOWNLOAD!r}]).with_env_vars({{'HF_HUB_OFFLINE': '1'}})",
    edits=(IN_LIST, AS_LAYER),
    task_result="The cat sleeps on the sofa.",
    query="news from the central bank",
    response="Interest rates rose again.",
)


class Project:
    """A copy of the workload's source files, to edit."""

    def __init__(self, workload: Workload, folder: Path) -> None:
        self.workload, self.folder = workload, folder
        self._added: dict[str, list[str]] = {IN_LIST: [], AS_LAYER: []}
        for name in ("common", workload.name):
            shutil.copytree(PROGRAMS / "journey" / name, folder, dirs_exist_ok=True)
        self._write_image()

    def edit_code(self, file: str) -> None:
        path = self.folder / file
        path.write_text(path.read_text().replace("REVISION = 1", "REVISION = 2"))

    def edit_image(self, edit: str) -> str:
        """Add a small package, and return its name."""
        package = SMALL_PACKAGES[sum(map(len, self._added.values()))]
        self._added[edit].append(package)
        self._write_image()
        return package

    def _write_image(self) -> None:
        listed = _pip_layer([*self.workload.packages, *self._added[IN_LIST]])
        last = "".join(_pip_layer([package]) for package in self._added[AS_LAYER])
        (self.folder / "image.py").write_text(
            "import flyte\n\n"
            f"MODEL = {MODEL!r}\n"
            f"image = flyte.Image.from_debian_base(){listed}{self.workload.later_layers}{last}\n"
            f"app_image = image{_pip_layer(APP_PACKAGES)}\n"
        )


def _pip_layer(packages: Sequence[str]) -> str:
    return f".with_pip_packages({', '.join(map(repr, packages))})"
