"""Fills the tool cache with what these tests need besides the node and the operators: they run without a network."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2] / "scripts"))
sys.path.insert(0, str(Path(__file__).parents[1] / "storage"))

from kubernetes_server import build
from s3_server import find_server
from tool_cache import NOT_RUN, CannotBuild

from images import image_archive

if __name__ == "__main__":
    try:
        print(build(("kube-proxy",)), find_server(), image_archive(), sep="\n")
    except CannotBuild as error:
        print(error)
        sys.exit(NOT_RUN)
