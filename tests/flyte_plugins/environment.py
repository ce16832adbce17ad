"""What the examples need from a package index, fetched beforehand into the tool cache."""

import subprocess
import sys
from importlib.metadata import version

from tool_cache import CannotBuild, alone_in, cached, conda_program, last_line, virtual_environment

from .programs.images import PACKAGES

PLUGINS = {
    package.removeprefix("flyteplugins-").partition("==")[0]: image
    for image, packages in PACKAGES.items()
    for package in packages
    if package.startswith("flyteplugins-")
}
"""Those that have an example, each with the name of its image."""


def client(image):
    """A virtual environment with the packages of an image, and without Wingbeat."""
    return virtual_environment(f"flyte-plugins-{image}", [f"flyte=={version('flyte')}", *PACKAGES[image]])


def wheels():
    """A folder with the packages of all clients, from which the images are built."""
    folder = cached("flyte-plugins-wheels", sys.version, version("flyte"))
    with alone_in(folder):
        for venv in map(client, PACKAGES):
            if not (complete := folder / f"{venv.parent.name}.complete").exists():
                pins = _output("uv", "pip", "freeze", "--python", venv).split()
                _output("pip", "wheel", "-q", "--no-deps", "--wheel-dir", folder / "wheels", *pins)
                complete.touch()
    return folder / "wheels"


def pixi():
    return conda_program("pixi=0.69.0", "pixi")


def poetry():
    return virtual_environment("poetry", ["poetry>=2,<3"]) / "bin" / "poetry"


def prepare():
    wheels()
    pixi()
    poetry()


def _output(*module):
    result = subprocess.run([sys.executable, "-m", *module], capture_output=True, text=True)
    if result.returncode:
        raise CannotBuild(f"cannot fetch the plugins' wheels: {last_line(result.stderr)}")
    return result.stdout
