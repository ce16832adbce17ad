"""What the tests of images share: tiny packages, and builds without a server."""

from __future__ import annotations

import io
import os
import subprocess
import time
import zipfile
from importlib.metadata import version
from pathlib import Path
from typing import Any

from flyteidl2.imagebuilder.definition_pb2 import ImageSpec, Layer

from wingbeat.images.builder import Builder, this_platform
from wingbeat.images.context import Context
from wingbeat.images.limits import DEFAULTS, Limits
from wingbeat.images.recipe import handed_in, read_spec
from wingbeat.images.running import Log
from wingbeat.images.store import Environment, EnvironmentStore

SDK = version("flyte")
PYTHON = "3.11"
TOOLS = ("PATH", "HOME", "LANG", "TMPDIR")


def wheel(folder: Path, name: str, number: str, code: str = "", needs: tuple[str, ...] = ()) -> Path:
    """A package with one module, whose VERSION is its version."""
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / f"{name}-{number}-py3-none-any.whl"
    about = f"Metadata-Version: 2.1\nName: {name}\nVersion: {number}\n" + "".join(
        f"Requires-Dist: {n}\n" for n in needs
    )
    info = f"{name}-{number}.dist-info"
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr(f"{name}.py", f"VERSION = {number!r}\n{code}")
        archive.writestr(f"{info}/METADATA", about)
        archive.writestr(
            f"{info}/WHEEL", "Wheel-Version: 1.0\nGenerator: test\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
        )
        archive.writestr(f"{info}/RECORD", f"{name}.py,,\n{info}/METADATA,,\n{info}/WHEEL,,\n{info}/RECORD,,\n")
    return path


def spec(*layers: Layer, **fields: Any) -> bytes:
    """A serialized ImageSpec."""
    data: bytes = ImageSpec(layers=layers, **{"python_version": PYTHON, **fields}).SerializeToString()
    return data


def layer(**kind: Any) -> Layer:
    return Layer(**kind)


class Builds:
    """A store, and builds into it as our own builder makes them."""

    def __init__(self, root: Path) -> None:
        self.store = EnvironmentStore(root)
        self.said = io.StringIO()

    def build(
        self,
        data: bytes,
        context: Path | None = None,
        *,
        secrets: dict[str, str] | None = None,
        limits: Limits = DEFAULTS,
        force: bool = False,
        options: dict[str, Any] | None = None,
        **environ: str,
    ) -> Environment:
        self.said = io.StringIO()
        recipe = read_spec(data, sdk=SDK, platform=this_platform(), limits=limits)
        values = {handed_in("", key): value for key, value in (secrets or {}).items()}
        kept = {
            name: value
            for name, value in os.environ.items()
            if name in TOOLS or name.startswith(("UV_", "SSL_CERT_", "PIP_", "REQUESTS_"))
        }
        builder = Builder(
            self.store,
            Log(self.said, list(values.values())),
            environ={**kept, **environ},
            secrets=values,
            limits=limits,
            **(options or {}),
        )
        return builder.build(recipe, Context(context) if context else None, force=force)

    @property
    def log(self) -> str:
        return self.said.getvalue()


def run(environment: Environment, code: str) -> str:
    """What a program prints in an environment."""
    done = subprocess.run([environment.interpreter, "-c", code], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def until(condition: Any, seconds: float = 60) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, "it did not come true in time"
        time.sleep(0.02)
