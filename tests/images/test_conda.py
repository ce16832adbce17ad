"""An image that selects a conda environment of its own. tests/flyte_plugins has a real one, from pixi."""

import subprocess
from pathlib import Path

import pytest
from flyteidl2.imagebuilder.definition_pb2 import Commands, Env, PipOptions, PipPackages
from images_support import PYTHON, SDK, layer, run, spec

from wingbeat.images import integrity
from wingbeat.images.environments import place_of
from wingbeat.images.failures import BuildFailed

pytestmark = pytest.mark.needs("bubblewrap")
SELECT = layer(env=Env(env_variables={"UV_PYTHON": "/opt/conda/bin/python"}))
PACKAGES = f"lib/python{PYTHON}/site-packages"


def commands(*lines):
    return layer(commands=Commands(cmd=lines))


def test_it_replaces_the_virtual_environment_and_gets_the_sdk_and_later_layers(builds, wheels):
    create = commands(
        f"mkdir -p /opt/conda && cd /opt/conda && mkdir -p bin conda-meta {PACKAGES} && touch {PACKAGES}/kite.py",
        "ln -s $(realpath /opt/venv/bin/python) /opt/conda/bin/python",
    )
    wren = layer(pip_packages=PipPackages(packages=["wren"], options=PipOptions(extra_args=f"--find-links {wheels}")))
    made = builds.build(spec(create, SELECT, wren, commands(f"touch /opt/conda/{PACKAGES}/owl.py")))
    assert run(made, "import flyte, kite, owl, wren; print(flyte.version())") == SDK
    directory = Path(made.interpreter).parents[1]
    assert place_of(made, "").launch["view"][-1] == (str(directory), "/opt/conda")
    assert builds.store.remove(builds.build(spec(create, SELECT)).digest)
    assert SDK in subprocess.check_output([directory / "bin/flyte", "--version"], text=True)


def test_its_files_may_have_the_names_of_the_virtual_environments(builds):
    create = commands(
        f"mkdir -p /opt/conda && cd /opt/conda && mkdir -p bin conda-meta {PACKAGES} && echo pixi > CACHEDIR.TAG",
        "ln -s $(realpath /opt/venv/bin/python) /opt/conda/bin/python",
    )
    made = builds.build(spec(create, SELECT))
    assert not integrity.inspect(builds.store, made).comparison.damage


def test_one_without_python_fails_the_build(builds):
    with pytest.raises(BuildFailed, match="/opt/conda has no Python; add python"):
        builds.build(spec(commands("mkdir -p /opt/conda/conda-meta"), SELECT))


def test_any_other_value_of_uv_python_leaves_the_virtual_environment(builds):
    made = builds.build(spec(SELECT))
    assert (made.conda_prefix, run(made, "import flyte; print(flyte.version())")) == ("", SDK)
