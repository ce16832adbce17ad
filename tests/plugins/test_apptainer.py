"""What needs no Apptainer: references, settings, and what the launcher makes of a launch."""

import json
import subprocess
import sys

import msgspec
import pytest
from flyteidl2.core.tasks_pb2 import TaskTemplate

from wingbeat.images.resolve import Foreign, Here, Named, Own, resolve
from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.container import apptainer, apptainer_launcher, engines
from wingbeat.slurm import flyte_plugin

DIGEST = "sha256:" + "a" * 64
DEFAULT = "ghcr.io/flyteorg/flyte:py3.12-v2.12.1"


@pytest.mark.parametrize(
    ("image", "source"),
    [
        ("alpine:3", "docker://alpine:3"),
        ("oras://host:5000/tool.sif", "oras://host:5000/tool.sif"),
        (f"host:5000/a/b:v1@{DIGEST}", f"docker://host:5000/a/b@{DIGEST}"),
        (f"host:5000/a@{DIGEST}", f"docker://host:5000/a@{DIGEST}"),
        ("/images/a b.sif", "/images/a b.sif"),
        ("file:///images/a.sif", "/images/a.sif"),
    ],
)
def test_an_image_is_a_uri_or_a_path(image, source):
    assert apptainer.source_of(image) == source == apptainer.source_of(source)


@pytest.mark.parametrize("image", ["", "--help", "a b", "tool.sif", "./tool", "~/a.sif", "https://host/a", "docker://"])
def test_other_names_are_refused(image):
    with pytest.raises(PermanentPluginError, match=r"absolute path of a \.sif file"):
        apptainer.source_of(image)


@pytest.mark.parametrize(
    ("image", "rule"),
    [("alpine:3", Foreign), (f"docker://{DEFAULT}", Foreign), (DEFAULT, Own), ("", Own), ("env:flyte:1", Named)],
)
def test_only_prebuilt_images_run_in_containers(image, rule):
    assert isinstance(resolve(image, Here(interpreter="python", prebuilt=True)), rule)


async def test_auto_never_takes_apptainer(monkeypatch):
    async def works(engine):
        return "" if engine == "apptainer" else f"{engine} is not installed"

    monkeypatch.setattr(engines, "works", works)
    assert await engines.choose("apptainer") == "apptainer"
    with pytest.raises(engines.NoEngine):
        await engines.choose("auto")


def words(file="/a.sif", **more):
    given = {"variables": ["SECRET", "UNSET"], "literal": {}, "volumes": []} | more
    return apptainer.words(sys.executable, file, ["tool", "--", "--env=x"], **given)


def invoke(environ, config=(), **more):
    return apptainer_launcher.invocation(apptainer_launcher.parse(words(**more)[3:]), dict(config), environ, "/w")


def test_the_container_gets_only_named_variables_and_no_command_line_has_their_values():
    command, env = invoke({"SECRET": "$(x)", "OF_HOST": "1", "SLURM_JOB_ID": "7"}, literal={"PATH": "/a=b"})
    inside = {name.removeprefix("APPTAINERENV_"): env[name] for name in env if name.startswith("APPTAINERENV_")}
    assert inside == {"SECRET": "$(x)", "SLURM_JOB_ID": "7", "PATH": "/a=b"}
    assert command[-4:] == ["/a.sif", "tool", "--", "--env=x"] and "$(x)" not in " ".join(command)


def test_a_container_in_a_slurm_job_gets_the_sites_interconnect(tmp_path, monkeypatch):
    for name in ("cxi0", "topology.xml", "private"):
        (tmp_path / name).touch()
    monkeypatch.setattr(apptainer_launcher, "DEVICES", (f"{tmp_path}/cxi[0-9]*", "/dev/missing"))
    passed = {
        "NCCL_IB_HCA": "mlx5",
        "UCX_TLS": "rc",
        "FI_PROVIDER": "cxi",
        "NCCL_TOPO_FILE": f"{tmp_path}/topology.xml",
    }
    passed |= {"SLURM_JOB_ID": "7", "NCCL_OF_TASK": f"{tmp_path}/private"}
    command, env = invoke(passed | {"FI_PROVIDER_PATH": str(tmp_path)}, variables=["NCCL_OF_TASK"])
    assert {x.removeprefix("APPTAINERENV_"): env[x] for x in env if x.startswith("APPTAINERENV_")} == passed
    binds = [word.removeprefix("--bind=") for word in command if word.startswith("--bind=")]
    assert binds == [f"{tmp_path}/cxi0", f"{tmp_path}/topology.xml:{tmp_path}/topology.xml:ro"]
    assert not [word for word in invoke({"NCCL_TOPO_FILE": passed["NCCL_TOPO_FILE"]})[0] if "--bind" in word]


@pytest.mark.parametrize(("devices", "options", "nv"), [("0,1", [], True), ("", [], False), ("0", ["--rocm"], False)])
def test_a_launch_with_gpus_gets_the_driver(devices, options, nv):
    command, env = invoke({"CUDA_VISIBLE_DEVICES": devices}, options=options)
    assert ("--nv" in command, env["APPTAINERENV_CUDA_VISIBLE_DEVICES"]) == (nv, devices)


@pytest.mark.parametrize(
    ("config", "literal", "home"),
    [
        ({"Env": None}, {}, "/root"),
        ({"User": "flyte:users"}, {}, "/home/flyte"),
        ({"User": "flyte", "Env": ["HOME=/app"]}, {}, "/app"),
        ({"Env": ["HOME=/app"]}, {"HOME": "/own"}, "/own"),
    ],
)
def test_home_is_the_tasks_or_the_images(config, literal, home):
    assert f"--home=/w:{home}" in invoke({"HOME": "/home/server"}, config, literal=literal)[0]


@pytest.mark.parametrize(("name", "problem"), [("a.sif", "load it in slurm_setup"), ("b.sif", "b.sif cannot be read")])
@pytest.mark.usefixtures("starts_processes")
def test_a_host_without_apptainer_or_the_image_says_so(tmp_path, monkeypatch, name, problem):
    monkeypatch.setattr(apptainer, "program", lambda: "/nowhere/apptainer")
    (tmp_path / "a.sif").write_bytes(b"not a SIF file" * 20)
    done = subprocess.run(words(tmp_path / name), cwd=tmp_path, env={}, capture_output=True, text=True)
    assert done.returncode == 125 and problem in done.stderr


class Context(msgspec.Struct):
    template: TaskTemplate


def slurm_template(image=DEFAULT, **container):
    template = TaskTemplate(type="slurm", container={"image": image})
    template.custom.update({"container": container})
    return flyte_plugin.with_apptainer(Context(template)).template


def test_flags_for_pyxis_that_hold_in_apptainer_are_accepted():
    template = slurm_template("alpine:3", workdir="/w", args=["--container-writable", "--no-container-mount-home"])
    assert json.loads(template.config[apptainer.OPTIONS]) == ["--pwd=/w"]
    flyte_plugin.refuse_unapplied(template)
    assert flyte_plugin.ignored_warning(template) == ""


def test_without_apptainer_a_container_image_is_refused_and_a_task_without_one_is_not():
    template = TaskTemplate(type="slurm", container={"image": DEFAULT})
    flyte_plugin.refuse_container_image(template)
    template.custom.update({"container": {"image": "ghcr.io#lab/train:3"}})
    with pytest.raises(PermanentPluginError, match=r"container_image.*--unknown-images own"):
        flyte_plugin.refuse_container_image(template)


@pytest.mark.parametrize(
    ("image", "container", "named"),
    [
        (DEFAULT, {"mounts": ["/a:/b", "/c:/c"]}, "['the mount /a:/b']"),
        (DEFAULT, {"mounts": ["/c:/c:ro"]}, "/c:/c:ro"),
        (DEFAULT, {"args": ["--no-container-mount-home"]}, "--no-container-mount-home"),
        (DEFAULT, {"args": ["--containall"], "runtime": "apptainer"}, "--containall"),
        ("alpine:3", {"srun_args": ["--container-readonly"]}, "--container-readonly"),
        (DEFAULT, {"workdir": "/w"}, "container_workdir"),
        (DEFAULT, {"args": ["--bind", "/a:/b"], "runtime": "apptainer"}, "/a:/b"),
        ("alpine:3", {"args": ["--container-mounts=/a:/b"]}, "/a:/b"),
        ("alpine:3", {"srun_args": ["--container-workdir=/w"]}, "/w"),
    ],
)
def test_a_container_setting_that_the_job_would_lack_is_refused(image, container, named):
    with pytest.raises(PermanentPluginError, match="images: apptainer") as refused:
        flyte_plugin.refuse_unapplied(slurm_template(image, **container))
    assert named in refused.value.message


def test_a_job_without_a_container_may_have_gpu_flags_and_mounts_at_their_own_path():
    template = slurm_template(mounts=["/c:/c:rw", "/d"], args=["--nv"], srun_args=["--cpu-bind=none"])
    flyte_plugin.refuse_unapplied(template)
    assert flyte_plugin.ignored_warning(template) == ""


def test_a_script_with_a_container_image_is_refused():
    template = TaskTemplate(type="slurm_script")
    template.custom.update({"script": "true", "container": {"image": "alpine:3"}})
    with pytest.raises(PermanentPluginError, match=r"without.*container_image"):
        flyte_plugin.refuse_unapplied(template)
