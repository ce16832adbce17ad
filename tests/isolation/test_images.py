"""Image builds, built environments and container tasks, under both kinds of isolation."""

import json
import re
import shutil
from pathlib import Path

import httpx
import pytest
from tests.images.images_support import wheel
from tests.support.server import BIN, Server
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.needs("bubblewrap")]
PROGRAMS = Path(__file__).with_name("programs")
BUILD_SECONDS = 600


def new_server(root, *options):
    server = Server(root / "data", root / "home", *options)
    server.programs = PROGRAMS
    return server


def output(server, *arguments, **options):
    details = server.finish(server.start(*arguments, timeout=BUILD_SECONDS, **options), BUILD_SECONDS)
    assert details["outputs"], details
    return details["outputs"][0]


@pytest.fixture(scope="module")
def team(tmp_path_factory, starts_processes):
    """Its administrator's uv.toml names a folder with the package `wren`."""
    root = tmp_path_factory.mktemp("team")
    server = new_server(root, "--auth", "--isolation", "sandbox", "--containers", "sandbox")
    wheel(root / "wheels", "wren", "71.0")
    (server.home / ".config/uv").mkdir(parents=True)
    (server.home / ".config/uv/uv.toml").write_text(f'find-links = ["{root}/wheels"]\n')
    server.up(UV_HTTP_TIMEOUT="170")
    try:
        server.flyte("create", "project", "--id", "other", "--name", "other")
        yield server
    finally:
        server.stop()


@pytest.fixture(scope="module")
def source(team):
    """A project whose image installs a source distribution from the administrator's folder."""
    root = team.data.parent
    folder = Path(shutil.copytree(PROGRAMS / "observer", root / "project" / "observer")).parent
    shutil.copy(PROGRAMS / "built_image.py", folder)
    script = folder / "observer" / "observe.py"
    pythons = team.home / ".local/share/uv/python"
    script.write_text(script.read_text().replace("@DATA@", str(team.data)).replace("@PYTHONS@", str(pythons)))
    (folder / "observer" / "pyproject.toml").write_text(
        '[build-system]\nrequires = []\nbuild-backend = "observe"\nbackend-path = ["."]\n'
        '[project]\nname = "observed"\nversion = "1"\n'
    )
    shutil.make_archive(str(root / "wheels" / "observed-1"), "gztar", folder, "observer")
    (folder / "requirements.txt").write_text("observed==1\n")
    return folder


@pytest.fixture(scope="module")
def built(team, source):
    return json.loads(output(team, "built_image", "main", cwd=source))


def environments(server):
    return {each["digest"]: each for each in json.loads(server.wingbeat("images", "list", "-o", "json").out)}


@pytest.mark.parametrize("step", ["backend", "command"])
def test_a_build_step_sees_only_its_own_environment(built, step):
    seen = built[step]
    own = re.compile(r"images(/envs(/\w{24})?)?|caches(/_builds(/default)?)?")
    assert [path for path in seen["data"] if not own.fullmatch(path)] == []
    assert len([path for path in seen["data"] if path.startswith("images/envs/")]) == 1
    assert not seen["builder"] and not seen["pythons"]
    assert [name for name in seen["variables"] if re.search("WINGBEAT|^_U_|^FLYTE_", name)] == []


def test_a_build_backend_changes_its_own_layer_but_not_the_parent(team, built):
    assert built["wren"] == "edited"
    parent = next(each for each in environments(team).values() if each["layers"][-1:] == ["pip packages wren"])
    (module,) = (team.data / "images/envs" / parent["digest"]).glob("lib/*/site-packages/wren.py")
    assert module.read_text() == "VERSION = '71.0'\n"
    assert module.parent.joinpath("flyte/__init__.py").stat().st_nlink > 1, "unchanged files are still shared"


def test_an_environment_is_read_only_and_gets_compiled(team, source, built):
    assert not built["writable"]
    until(
        lambda: json.loads(output(team, "built_image", "main", cwd=source))["compiled"] == [True] * 4,
        200,
        team.log_tail,
    )


def test_the_host_never_executes_a_built_environment(team, built):
    team.stop()
    team.up(UV_HTTP_TIMEOUT="170")
    assert "task Python" in team.wingbeat("doctor", check=False).text
    assert built["digest"] in environments(team)
    assert not (team.data / "ran-on-host").exists()


def test_another_project_cannot_run_an_image_and_builds_its_own(team, source, built):
    (name,) = environments(team)[built["digest"]]["names"]
    image = f"env:{name.removeprefix('default/')}@{built['digest']}"
    refused = team.flyte("run", "-p", "other", "named_image.py", "main", "--data", "/", IMAGE=image, check=False)
    assert refused.code and "was not built in project other" in refused.flat
    team.start("built_image", "main", options=("-p", "other"), cwd=source, timeout=BUILD_SECONDS)
    names = {each["project"]: each["names"] for each in environments(team).values() if each["names"]}
    assert names["other"] == [name.replace("default/", "other/", 1)]
    assert environments(team)[built["digest"]]["names"] == [name]


def test_a_removed_environment_is_rebuilt_on_demand(team, source, built):
    assert built["digest"] in environments(team)
    team.wingbeat("images", "prune", "--older-than", "0s", "--yes")
    assert built["digest"] not in environments(team)
    assert json.loads(output(team, "built_image", "main", cwd=source))["digest"] == built["digest"]


def test_a_task_that_names_the_builders_image_is_an_ordinary_task(team):
    assert output(team, "named_image", "main", "--data", str(team.data), IMAGE="wingbeat:builder") == []


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    server = new_server(tmp_path_factory.mktemp("host"), "--containers", "sandbox")
    server.up()
    yield server
    server.stop()


@pytest.mark.parametrize("kind", ["team", "host"])
def test_generated_code_has_its_packages_and_nothing_of_the_server(request, kind):
    server = request.getfixturevalue(kind)
    seen = json.loads(output(server, "generated_code", "main", "--data", str(server.data), "--port", str(server.port)))
    assert seen == {"humanize": "4.9.0", "data": ["images"], "processes": [], "network": kind == "team"}


def test_a_sandbox_command_with_a_name_of_its_own_has_its_packages_and_no_network(host):
    assert output(host, "generated_code", "command", "--port", str(host.port)) == "4.9.0 False"


def test_an_ordinary_container_task_runs_in_the_sandbox(team):
    assert output(team, "generated_code", "plain") == 42


@pytest.mark.parametrize("earlier_release", [False, True])
def test_a_task_cannot_change_its_environment_on_the_host(host, earlier_release):
    if earlier_release:
        output(host, "changing_image", "read")
        host.stop()
        store = host.data / "images" / "envs"
        host.run("chmod", "-R", "u+w", store)
        for path in (*store.glob("*/lib/*/*/_wingbeat_read_only.*"), *store.glob("*/lib/*/*/humanize/*/*.pyc")):
            path.unlink()
        host.up()
    for error in output(host, "changing_image", "change", "--uv", str(BIN / "uv")):
        assert re.search("Read-only file system|Permission denied", error)
    assert output(host, "changing_image", "read").startswith("4.9.0 edited=False")
    until(lambda: output(host, "changing_image", "read").endswith("compiled=True"), 200, host.log_tail)


@pytest.mark.parametrize("isolation", ["host", "sandbox"])
def test_tasks_and_apps_find_what_their_image_stored_below_home(tmp_path, isolation):
    server = new_server(tmp_path, "--isolation", isolation, "--pass-env", "HOME,BIRD_*")
    (server.home / "own.txt").write_text("the user's")
    (bundle := tmp_path / "company.pem").write_text("a certificate")
    passed = {"CURL_CA_BUNDLE": str(bundle), "BIRD_MIRROR": "near", "HF_HUB_DISABLE_TELEMETRY": "1"}
    server.up(**passed, HF_HOME=str(tmp_path / "elsewhere"), NOT_PASSED="secret")
    try:
        for _ in range(3):  # The later runs have their libraries preloaded.
            seen = output(server, "stored_home", "main")
            assert (seen["words"], seen["model"], seen["ca"]) == ("swift\n" * 2, "2000000", "a certificate")
        of_commands = dict(line.partition("=")[::2] for line in seen["env"].splitlines())
        assert passed.items() <= of_commands.items() and not {"HF_HOME", "NOT_PASSED"} & of_commands.keys()
        if isolation == "host":
            assert seen["own"] == "the user's"
            until((server.home / "report.txt").exists, 30, server.log_tail)
        else:
            assert seen["own"] == ""
        server.flyte("serve", "stored_home.py", "app", timeout=BUILD_SECONDS)
        url = f"http://127.0.0.1:{server.port + 1}/_app/default/development/stored/words.txt"
        assert httpx.get(url, timeout=60, trust_env=False).text == "swift\n"
    finally:
        server.stop()
