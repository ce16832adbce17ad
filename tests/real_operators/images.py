"""The image with Dask, Ray and the Dask operator."""

import os
import shutil
import sys
import tarfile
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1] / "kubernetes"))  # Last: its flyte.py must not hide the SDK.

from image import base_image, write_archive
from kubernetes_node import PAUSE
from kubernetes_operators import PACKAGES
from tool_cache import alone_in, cached

PROGRAMS = ("bash", "wget", "uname")
"""Ray and the commands that KubeRay gives its pods need these."""


def image_archive():
    """It has the name of the SDK's default image, so tasks get it without asking."""
    recipe = (sys.version, Path(base_image.__file__).read_text(), *PACKAGES, *PROGRAMS)
    kept = cached("operators-image", *recipe) / "image.tar"
    with alone_in(kept.parent), tempfile.TemporaryDirectory(dir=kept.parent) as folder:
        if not kept.exists():
            layer = base_image.files(Path(folder), os.environ, *PACKAGES)
            programs = {f"usr/bin/{name}": Path(shutil.which(name)) for name in PROGRAMS}
            with tarfile.open(layer, "a", dereference=True) as archive:
                for name, path in programs.items():
                    archive.add(path, name)
                present = {name.removeprefix(".") for name in archive.getnames()}  # Podman refuses duplicates.
                for library in base_image.libraries(list(programs.values())) - present:
                    archive.add(library)
            made = Path(folder, "image.tar")
            write_archive(made, layer, {base_image.NAME: {}, PAUSE: {"Cmd": ["/usr/bin/sleep", "infinity"]}})
            made.rename(kept)
    return kept
