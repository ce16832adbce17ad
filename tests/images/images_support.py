"""What the tests of images share: tiny packages, and builds without a server."""

from __future__ import annotations

import base64
import hashlib
import io
import os
import subprocess
import time
import zipfile
from importlib.metadata import version
from pathlib import Path
from typing import Any

from flyteidl2.imagebuilder.definition_pb2 import Commands, ImageSpec, Layer, PipOptions, PipPackages

from wingbeat.images.builder import Builder, this_platform
from wingbeat.images.context import Context
from wingbeat.images.limits import DEFAULTS, Limits
from wingbeat.images.recipe import handed_in, read_spec
from wingbeat.images.running import Log
from wingbeat.images.store import Environment, EnvironmentStore
from wingbeat.images.trees import writable

SDK = version("flyte")
PYTHON = "3.11"
TOOLS = ("PATH", "HOME", "LANG", "TMPDIR")


def record(files: dict[str, str]) -> str:
    """The lines of RECORD for files with these texts."""
    hashes = {place: base64.urlsafe_b64encode(hashlib.sha256(text.encode()).digest()) for place, text in files.items()}
    return "".join(f"{place},sha256={hashes[place].decode().rstrip('=')},{len(files[place])}\n" for place in files)


def wheel(
    folder: Path,
    name: str,
    number: str,
    code: str = "",
    needs: tuple[str, ...] = (),
    listed: dict[str, str] | None = None,
    tag: str = "py3-none-any",
) -> Path:
    """A package with one module, whose VERSION is its version. `listed` replaces texts in its RECORD."""
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / f"{name}-{number}-{tag}.whl"
    about = f"Metadata-Version: 2.1\nName: {name}\nVersion: {number}\n" + "".join(
        f"Requires-Dist: {n}\n" for n in needs
    )
    info = f"{name}-{number}.dist-info"
    files = {
        f"{name}.py": f"VERSION = {number!r}\n{code}",
        f"{info}/METADATA": about,
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nGenerator: test\nRoot-Is-Purelib: true\nTag: {tag}\n",
    }
    with zipfile.ZipFile(path, "w") as archive:
        for place, text in files.items():
            archive.writestr(place, text)
        archive.writestr(f"{info}/RECORD", record({**files, **(listed or {})}) + f"{info}/RECORD,,\n")
    return path


def spec(*layers: Layer, **fields: Any) -> bytes:
    """A serialized ImageSpec."""
    data: bytes = ImageSpec(layers=layers, **{"python_version": PYTHON, **fields}).SerializeToString()
    return data


def layer(**kind: Any) -> Layer:
    return Layer(**kind)


def pip(index: Path, *packages: str, extra: str = "") -> Layer:
    options = PipOptions(extra_args=f"--no-index --find-links {index} {extra}")
    return Layer(pip_packages=PipPackages(packages=packages, options=options))


def commands(*lines: str) -> Layer:
    return Layer(commands=Commands(cmd=lines))


def installed(environment: Environment, name: str) -> Path:
    return Path(environment.interpreter).parents[1] / f"lib/python{PYTHON}/site-packages" / name


def edit(path: Path, text: str | None) -> None:
    """Change a write-protected file in place, as its owner can. None deletes it."""
    if text is None:
        with writable(path.parent):
            path.unlink()
        return
    mode = path.stat().st_mode
    path.chmod(0o644)
    path.write_text(text)
    path.chmod(mode)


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


def until(condition: Any, seconds: float = 60) -> Any:
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, "it did not come true in time"
        time.sleep(0.02)
    return result
