"""deploy/builder.Containerfile, the image of build pods."""

import re
from pathlib import Path

CONTAINERFILE = Path(__file__).parents[2] / "deploy" / "builder.Containerfile"


def test_it_installs_the_network_back_end_that_debian_only_recommends():
    """Without it, Buildah 1.39 fails at every FROM with `could not find "netavark"`."""
    (packages,) = re.findall(r"apt-get install ([^\\&\n]*)", CONTAINERFILE.read_text())
    assert {"buildah", "netavark"} <= set(packages.split())


def test_the_base_image_names_its_debian_release():
    """Otherwise a new release changes Buildah and what it needs, unnoticed."""
    assert re.search(
        r"^ARG BASE=\S+/python:3\.\d+-slim-trixie$", CONTAINERFILE.with_name("Containerfile").read_text(), re.M
    )
