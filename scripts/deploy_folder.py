"""Writes deploy/ from the source; a test fails when it is stale."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import helm_chart
import yaml

from wingbeat.resources.crd import definition

DEPLOY = Path(__file__).parents[1] / "deploy"
COMMON = ("--image", "wingbeat:latest", "--storage", "s3://bucket/prefix")
FOLDERS = {
    "controller": ("--endpoint", "http://flyte-binary-http.flyte:8090"),
    "server": ("--endpoint", "http://wingbeat.flyte:8090", "--serve", "--apps-url", "http://apps.example.com"),
}


def generated() -> dict[str, str]:
    """The files that do not come from `wingbeat manifests`."""
    chart = {f"helm/wingbeat/{name}": text for name, text in helm_chart.files().items()}
    return {"taskactions.yaml": yaml.safe_dump(definition(), sort_keys=False), **chart}


def write(target: Path) -> None:
    """The folders as they should be."""
    for name, options in FOLDERS.items():
        command = [sys.executable, "-m", "wingbeat.cli", "manifests", *COMMON, *options, "--folder", target / name]
        subprocess.run(command, check=True)
    for name, text in generated().items():
        (target / name).parent.mkdir(parents=True, exist_ok=True)
        (target / name).write_text(text)


if __name__ == "__main__":
    write(DEPLOY)
