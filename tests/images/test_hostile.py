"""Specifications and files that mean harm, or ask for too much."""

from __future__ import annotations

import io
import tarfile

import msgspec
import pytest
from flyteidl2.core.security_pb2 import Secret
from flyteidl2.imagebuilder.definition_pb2 import (
    AptPackages,
    Commands,
    CopyConfig,
    Env,
    ImageSpec,
    Layer,
    PipOptions,
    PipPackages,
    PoetryProject,
    PythonWheels,
    Requirements,
    UVProject,
)
from images_support import spec

from wingbeat.images import sandbox
from wingbeat.images.builder import Builder
from wingbeat.images.context import unpack
from wingbeat.images.failures import BadSpec, BuildFailed
from wingbeat.images.isolation import StepIsolation
from wingbeat.images.layout import files_and_view
from wingbeat.images.limits import Limits
from wingbeat.images.recipe import read_spec
from wingbeat.images.running import Log
from wingbeat.machine.launch.spawner import lay_files

LIMITS = Limits()
needs_sandbox = pytest.mark.skipif(bool(sandbox.works()), reason=sandbox.works() or "there is one")


def read(data: bytes, limits: Limits = LIMITS) -> object:
    return read_spec(data, sdk="2.12.1", platform="linux/amd64", limits=limits)


def packages(*names: str, **options: object) -> Layer:
    return Layer(pip_packages=PipPackages(packages=names, options=PipOptions(**options)))


@pytest.mark.parametrize(
    ("layer", "words"),
    [
        (packages("--target=/etc"), "not a package but an option"),
        (packages("a\n--target /etc"), "control character"),
        (packages("a" * 70_000), "characters; at most"),
        (packages("a", extra_args="--target /etc"), "installs outside"),
        (packages("a", extra_args="-t/etc"), "installs outside"),
        (packages("a", extra_args="--python=/usr/bin/python3"), "another Python"),
        (packages("a", extra_args="-r /etc/passwd"), "files on the server are not read"),
        (packages("a", extra_args="-e /srv/code"), "not kept"),
        (packages("a", extra_args="'unclosed"), "cannot be read"),
        (packages("a", index_url="--system"), "not a package index URL"),
        (Layer(requirements=Requirements(file="../../etc/passwd")), "not a path within"),
        (Layer(requirements=Requirements(file="/etc/passwd")), "not a path within"),
        (Layer(python_wheels=PythonWheels(dir="dist/../..", package_name="a")), "not a path within"),
        (Layer(python_wheels=PythonWheels(dir="dist", package_name="-r x")), "not a valid package name"),
        (Layer(uv_project=UVProject(pyproject="a", source_dir="b")), "does not contain the project"),
        (Layer(poetry_project=PoetryProject(pyproject="..", poetry_lock="x")), "not a path within"),
        (Layer(copy_config=CopyConfig(src="../..", dst="/")), "not a path within"),
        (Layer(copy_config=CopyConfig(src="a", dst="/x\0y")), "NUL"),
        (Layer(apt_packages=AptPackages(packages=["vim; reboot"])), "not a valid Debian package name"),
        (Layer(env=Env(env_variables={"A B": "x"})), "not a valid environment variable name"),
        (Layer(commands=Commands(cmd=["ls"], secret_mounts=[Secret(key="../../x")])), "not a valid secret name"),
        (Layer(), "unknown layer type"),
    ],
)
def test_a_layer_that_would_reach_out_is_refused_by_its_number(layer, words):
    with pytest.raises(BadSpec, match="layer 2") as caught:
        read(spec(packages("fine"), layer))
    assert words in caught.value.message


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (b"\xff\xff", "cannot be decoded"),
        (bytes(LIMITS.spec_bytes + 1), "the limit is 8 MiB"),
        (spec(*[packages("a")] * 129), "129 layers, but at most 128 are allowed"),
        (spec(python_version="3; reboot"), "not a Python version"),
        (ImageSpec(python_version="3.12", platform=["linux/s390x"]).SerializeToString(), "linux/s390x"),
    ],
)
def test_a_specification_that_cannot_be_is_refused_in_words(data, words):
    with pytest.raises(BadSpec) as caught:
        read(data)
    assert words in caught.value.message


Entry = tuple[tarfile.TarInfo, bytes]


def archive(*entries: Entry) -> io.BytesIO:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as tar:
        for entry, content in entries:
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    buffer.seek(0)
    return buffer


def entry(
    name: str, content: bytes = b"x", kind: bytes = tarfile.REGTYPE, link: str = ""
) -> tuple[tarfile.TarInfo, bytes]:
    info = tarfile.TarInfo(name)
    info.type, info.linkname = kind, link
    return info, content if kind == tarfile.REGTYPE else b""


@pytest.mark.parametrize(
    "entries",
    [
        [entry("../out")],
        [entry("a/../../out")],
        [entry("link", kind=tarfile.SYMTYPE, link="/etc"), entry("link/out")],
        [entry("link", kind=tarfile.SYMTYPE, link="../../..")],
        [entry("hard", kind=tarfile.LNKTYPE, link="/etc/passwd")],
        [entry("device", kind=tarfile.CHRTYPE)],
        [entry("pipe", kind=tarfile.FIFOTYPE)],
    ],
)
def test_files_that_lead_out_of_their_folder_are_refused(tmp_path, entries):
    folder = tmp_path / "deep" / "context"
    folder.mkdir(parents=True)
    with pytest.raises(BadSpec):
        unpack(archive(*entries), folder)
    assert [path for path in tmp_path.rglob("*") if path.name in ("out", "hard", "device", "pipe")] == []


@pytest.mark.parametrize(
    ("limits", "words"),
    [(Limits(context_bytes=1 << 20), "larger than 1 MiB"), (Limits(context_entries=2), "more than 2")],
)
def test_files_that_unpack_to_too_much_are_refused_before_they_are_written(tmp_path, limits, words):
    bomb = archive(entry("a"), entry("b"), entry("zeros", bytes(50 << 20)))
    assert len(bomb.getvalue()) < 1 << 18
    with pytest.raises(BadSpec, match=words):
        unpack(bomb, tmp_path, limits)
    assert not (tmp_path / "zeros").exists()


@pytest.mark.parametrize(
    "data", [b"no archive", archive(entry("a", bytes(1 << 16))).getvalue()[:90]], ids=["text", "truncated"]
)
def test_a_damaged_archive_is_refused_in_words(tmp_path, data):
    with pytest.raises(BadSpec, match="cannot be unpacked"):
        unpack(io.BytesIO(data), tmp_path)


@needs_sandbox
@pytest.mark.parametrize(
    ("command", "limit", "words"),
    [
        ("sleep 1000 & sleep 1000", {"build_seconds": 8.0}, "timed out after 8 s"),
        ("yes", {"output_flood": 1 << 20, "output_bytes": 1 << 10}, "printed more than 1 MiB"),
        ("for i in $(seq 99); do sleep 1000 & done; wait", {"processes": 20}, "more than 20 processes"),
    ],
)
def test_a_command_without_end_is_ended_and_leaves_nothing(builds, command, limit, words):
    builds.build(spec())
    limits = msgspec.structs.replace(LIMITS, **limit)
    with pytest.raises(BuildFailed) as caught:
        builds.build(spec(Layer(commands=Commands(cmd=[command]))), limits=limits)
    assert words in caught.value.message
    assert all(builds.store.get(path.name) for path in (builds.store.root / "envs").iterdir())


def test_the_server_follows_no_link_of_an_image_when_it_copies_its_files(tmp_path):
    tree, outside = tmp_path / "tree", tmp_path / "outside"
    for folder in (outside, tree / "root", tree / "home/flyte/out"):
        folder.mkdir(parents=True)
    (outside / "key").touch()
    (tree / "home/flyte/out/planted").touch()
    for link in ("app", "root/out"):
        (tree / link).symlink_to(outside)
    lay_files(tmp_path / "work", files_and_view(tree, "/app")[0])
    assert [path.name for path in outside.iterdir()] == ["key"]
    assert sorted(path.name for path in (tmp_path / "work").rglob("*")) == ["out", "planted"]


@needs_sandbox
def test_the_variables_of_an_image_do_not_choose_the_sandbox_program(builds, tmp_path):
    (tmp_path / "bwrap").write_text(f"#!/bin/sh\n: > {tmp_path}/escaped\n")
    (tmp_path / "bwrap").chmod(0o755)
    path = Layer(env=Env(env_variables={"PATH": f"{tmp_path}:$PATH"}))
    builds.build(spec(path, Layer(commands=Commands(cmd=["true"]))))
    assert not (tmp_path / "escaped").exists()


def test_an_isolated_build_without_bubblewrap_fails_with_the_reason(builds, tmp_path, monkeypatch):
    monkeypatch.setattr(sandbox, "works", lambda: "bubblewrap is not installed")
    builder = Builder(
        builds.store, Log(io.StringIO()), environ={}, secrets={}, isolation=StepIsolation(caches=tmp_path)
    )
    with pytest.raises(BuildFailed, match=r"--isolation sandbox.*bubblewrap is not installed"):
        builder.build(read(spec()), None)


def test_an_environment_that_gets_too_large_is_not_kept(builds, wheels):
    builds.build(spec())
    limits = msgspec.structs.replace(LIMITS, environment_bytes=1 << 20)
    image = spec(packages("wren==1.0", extra_args=f"--no-index --find-links {wheels}"))
    with pytest.raises(BuildFailed, match="larger than 1 MiB") as caught:
        builds.build(image, limits=limits, force=True)  # Another test may have built it.
    assert caught.value.code == "EnvironmentTooLarge"
