"""Images for podman and docker: what their Containerfile says, and how a task gets into a container."""

import json

import pytest
from flyteidl2.imagebuilder import definition_pb2 as pb
from images_support import SDK, layer, spec

from wingbeat.images.builder import this_platform
from wingbeat.images.containerfile import containerfile
from wingbeat.images.containers import Containers
from wingbeat.images.failures import BadSpec
from wingbeat.images.recipe import read_spec
from wingbeat.machine import LaunchSpec
from wingbeat.plugins import PermanentPluginError
from wingbeat.resources import ActionId

BASE = "ghcr.io/flyteorg/flyte:py3.11-v2.12.1"


def rendered(*layers, lines=()):
    recipe = read_spec(spec(*layers, base_image=BASE), sdk=SDK, platform=this_platform())
    return containerfile(recipe, lambda path: f"digest-of-{path}", lambda path: list(lines)).splitlines()


def command(line):
    """What the shell gets of a RUN."""
    return json.loads(line[line.index("[") :])[2]


def launch(**fields):
    given = {"argv": ("a0", "--inputs", "x"), "env": {"COLOR": "red", "PATH": "/own"}, **fields}
    return LaunchSpec(
        token="t1", action=ActionId("o", "p", "d", "r", "a0"), attempt=1, interpreter="python", log_path="log", **given
    )


def test_an_image_begins_with_its_base_and_keeps_the_sdk_beside_its_packages():
    lines = rendered(layer(pip_packages=pb.PipPackages(packages=["tabulate"], options=pb.PipOptions(pre=True))))
    assert lines[0] == f"FROM {BASE}"
    assert any("--prerelease allow -- tabulate flyte==2.12.1" in line for line in lines)


def test_packages_go_into_the_python_that_an_earlier_layer_has_selected():
    lines = rendered(
        layer(env=pb.Env(env_variables={"UV_PYTHON": "/opt/conda/bin/python"})),
        layer(pip_packages=pb.PipPackages(packages=["tabulate"])),
        layer(uv_project=pb.UVProject(pyproject=".")),
    )
    later = lines[lines.index('ENV UV_PYTHON="/opt/conda/bin/python"') :]
    assert "uv pip install" in later[1] and "uv sync" in later[2]
    assert not any("/opt/venv" in line for line in later)


def test_no_text_of_an_image_becomes_an_instruction():
    lines = rendered(
        layer(commands=pb.Commands(cmd=["true\nFROM other"])),
        layer(env=pb.Env(env_variables={"A": 'say "$SEED" \\o/'})),
        layer(workdir=pb.WorkDir(workdir="/srv")),
        layer(copy_config=pb.CopyConfig(src="a[1]", dst="$b")),
    )
    assert [line for line in lines if line.startswith("FROM")] == [f"FROM {BASE}"]
    assert any(line.startswith("RUN") and command(line).endswith("true\nFROM other") for line in lines)
    assert 'ENV A="say \\"$SEED\\" \\\\o/"' in lines
    assert 'COPY ["a\\\\[1]", "/srv/\\\\$b"]' in lines
    with pytest.raises(BadSpec, match="line break"):
        rendered(layer(env=pb.Env(env_variables={"A": "b\nFROM other"})))


def test_a_step_is_another_one_when_the_files_that_it_reads_are_others():
    (line,) = [x for x in rendered(layer(requirements=pb.Requirements(file="r.txt"))) if "r.txt" in x]
    assert "digest-of-r.txt" in command(line) and "--mount=type=bind" in line


def test_a_task_in_a_container_sees_the_storage_its_variables_and_nothing_secret_on_its_command_line():
    place = Containers("podman", interpreter="python", storage="/data/storage").place("image:1", "")
    made = place.within(launch(secret_env={"TOKEN": "moss"}))
    assert made.argv[:3] == ("podman", "run", "--rm") and "--volume=/data/storage:/data/storage" in made.argv
    assert {"--env=TOKEN", "--env=COLOR", "--env=PATH=/own", "--env=WINGBEAT_TOKEN"} <= set(made.argv)
    assert "--security-opt=label=disable" in made.argv
    assert "moss" not in " ".join(made.argv) and made.env["PATH"] != "/own"
    assert made.argv[-4:] == ("/run/wingbeat/sdk/adapter.py", "a0", "--inputs", "x")


def test_docker_is_refused_secrets_as_files():
    place = Containers("docker", interpreter="python", storage="s3://bucket").place("image:1", "")
    with pytest.raises(PermanentPluginError, match="server option --images podman"):
        place.within(launch(secret_files={"a": ""}))
