"""`wingbeat up --auth --images apptainer`, with real Apptainer and a registry on loopback."""

import json
from pathlib import Path

import pytest
from tests.support import apptainer, moving_tag
from tests.support.server import Server
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.apptainer, pytest.mark.timeout(400)]
SECRET = "pa$$word-`id`"


@pytest.fixture(scope="module")
def registry(tmp_path_factory):
    with apptainer.registry(tmp_path_factory.mktemp("registry")) as registry:
        yield registry


@pytest.fixture(scope="module")
def server(tmp_path_factory, registry):
    root = tmp_path_factory.mktemp("apptainer")
    server = Server(root / "data", root / "home", "--auth", "--isolation", "host", "--images", "apptainer")
    server.programs = Path(__file__).with_name("programs")
    apptainer.equip(server).env["REGISTRY"] = registry.address
    server.up()
    try:
        server.flyte("create", "secret", "word", f"--value={SECRET}")
        yield server
    finally:
        server.stop()


def output(done):
    assert done["phase"] == "SUCCEEDED", str(done["root"])
    return done["outputs"][0]


def pulled(server):
    return [name for each in json.loads(server.wingbeat("images", "list", "-o", "json").out) for name in each["names"]]


def test_waiting_tasks_share_one_pull_which_outlasts_a_restart_until_it_is_pruned(server, registry):
    image = f"docker://{registry.address}/entry:1"
    with registry.holding():
        run = server.start("prebuilt", "many", "--count", "12")
        until(lambda: f"image {image} is being pulled" in server.wingbeat("why", run, check=False).flat, 60, server.log)
        server.until(run, lambda actions: len(actions) == 13)
    assert output(server.finish(run)) == [f"entry|{n}|$HOME `id`|" for n in range(12)]

    server.stop()
    server.up()
    assert len(output(server.go("prebuilt", "many", "--count", "1"))) == 1
    assert (registry.pulls("entry"), pulled(server)) == (1, [image])

    until(lambda: server.wingbeat("images", "prune", "--older-than", "0s", "--yes") and not pulled(server), 30, str)
    assert not list(server.data.glob("images/**/*.sif"))
    assert len(output(server.go("prebuilt", "many", "--count", "1"))) == 1
    assert registry.pulls("entry") == 2


def test_failures_say_what_is_wrong(server, registry):
    missing, relative, no_file, exits = output(server.go("prebuilt", "failures"))
    assert missing.startswith("ImagePullFailed") and "404" in missing and "Check the image's name" in missing
    assert f"image docker://{registry.address}/missing:1 could not be pulled" in missing
    assert relative.startswith("InvalidImageName") and "absolute path" in relative
    assert no_file.startswith("ContainerNotStarted") and "/nowhere/tool.sif" in no_file
    assert exits.startswith("ExitCode3")


def test_the_doctor_checks_apptainer(server):
    assert "installed, with FUSE and user namespaces" in server.wingbeat("doctor", check=False).flat
    without = server.env["PATH"].rpartition(":")[0]
    assert "apptainer is not installed" in server.wingbeat("doctor", check=False, PATH=without).flat


def test_a_sif_file_runs_in_place(server, registry, tmp_path):
    sif = tmp_path / "other.sif"
    server.run("apptainer", "build", "--disable-cache", sif, f"docker://{registry.address}/shell:1")
    said = output(server.go("prebuilt", "of_file", SIF=str(sif)))
    assert said == "/work kept\nWORD = 'from the image'\n"
    assert not any(sif.name in name for name in pulled(server))


def test_a_python_task_sees_its_image_and_not_the_host(server):
    done = server.go("prebuilt", "surroundings", "--host_file", str(Path.home()), timeout=200)
    assert output(done) == {
        "OF_IMAGE": "kept",
        "REPLACED": "new",
        "EMPTY": "",
        "HOME": "/root",
        "folder": "/work",
        "module": "from the image",
        "model": "weights",
        "host": "False",
        "secrets": str([SECRET[::-1]] * 2),
        "child": "abab",
    }
    until(lambda: not list(server.data.glob("attempts/*/work/container")), 30, server.log_tail)


def test_no_command_line_has_a_secret_and_an_abort_reaches_the_task(server):
    run = server.start("prebuilt", "waits")
    until(lambda: any("waiting\n" in x.read_text() for x in server.data.glob(f"logs/**/{run}/**/*.log")), 90, str)
    lines = server.run("ps", "-e", "-ww", "-o", "args").out
    assert "/run/wingbeat/sdk/adapter.py" in lines and SECRET not in lines and "/wbt_" not in lines
    server.flyte("abort", "run", run)
    assert server.finish(run)["phase"] == "ABORTED"
    until(lambda: run not in server.run("ps", "-e", "-ww", "-o", "args").out, 30, server.log_tail)
    assert "got SIGTERM" in server.logs(run)


def test_a_built_image_stays_an_environment(server):
    prefix, said = output(server.go("built", "main"))
    assert (Path(prefix).parent, said) == (server.data / "images/envs", "built\n")


def test_each_run_gets_what_the_registry_has_under_latest(server, tmp_path):
    (folder := tmp_path / "program").mkdir()
    with moving_tag.registry(tmp_path / "registry") as registry:
        image = f"{registry.address}/tool"
        registry.push("old")
        assert moving_tag.said(server, folder, image) == "old"
        registry.push("new")
        assert moving_tag.said(server, folder, image) == "new"
        registry.requests()
        assert moving_tag.said(server, folder, f"{image}:latest", 3) == "new new new"
        assert registry.requests() == (1, 0)
        registry.stop()
        error = moving_tag.said(server, folder, image)
        assert error.startswith("ImagePullFailed") and "may be outdated" in error
