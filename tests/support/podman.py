"""A Podman with a store of its own."""

import contextlib
import os
import subprocess
import tempfile
from pathlib import Path

from tests.conformance.base_image import configuration


@contextlib.contextmanager
def podman_store():
    """Yields its variables. The path is short: if the run root exceeds 50 characters, every exit takes 20 seconds."""
    with tempfile.TemporaryDirectory(prefix="pod-", dir="/tmp", ignore_cleanup_errors=True) as folder:
        variables = configuration(Path(folder, "p"))
        try:
            yield variables
        finally:
            subprocess.run(["podman", "rmi", "--all", "--force"], env=os.environ | variables, capture_output=True)
            subprocess.run(["umount", f"{folder}/p/store/overlay"], capture_output=True)
