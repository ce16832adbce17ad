"""A uv cache that holds only a workload's packages and is kept between benchmarks."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from benchmarks.journey.workloads import APP_PACKAGES, SMALL_PACKAGES, Workload
from benchmarks.released import CACHE, uv
from benchmarks.serving import folder

ROOT = CACHE.with_name("journey")
"""Holds the caches and each round's folder, because hard links need one file system."""


class UvCache:
    def __init__(self, workload: Workload, programs: Path) -> None:
        """`programs` is the `bin` folder of the installation whose SDK version the images will have."""
        code = "from importlib.metadata import version; print(version('flyte'))"
        self._sdk = f"flyte=={subprocess.check_output([programs / 'python', '-c', code], text=True).strip()}"
        self._packages = workload.packages
        self._path = ROOT / f"uv-{workload.name}"
        self._path.mkdir(parents=True, exist_ok=True)

    def warm(self) -> None:
        """Layer by layer, as a build resolves them. This also renews the cached index pages."""
        self._install([], self._packages, [*SMALL_PACKAGES, *APP_PACKAGES])

    def install_seconds(self) -> float:
        """uv's own time for the environment of the edited image."""
        return self._install([*self._packages, SMALL_PACKAGES[0]])

    def link_to(self, target: Path) -> None:
        target.parent.mkdir(parents=True, exist_ok=True)
        subprocess.run(["cp", "-al", self._path, target], check=True)

    def _install(self, *layers: Sequence[str]) -> float:
        with folder(ROOT) as environment:
            begin = time.monotonic()
            uv("venv", "--no-project", "--python", sys.executable, environment, UV_CACHE_DIR=self._path)
            for packages in layers:
                uv("pip", "install", "--python", environment, self._sdk, *packages, UV_CACHE_DIR=self._path)
            return time.monotonic() - begin
