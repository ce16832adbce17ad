"""A deployed task runs the code that was deployed, even where its project is installed as editable."""

import json
import subprocess
import sys
import sysconfig

import pytest
from tests.support.result import run_name

PROGRAM = """
import flyte

env = flyte.TaskEnvironment("{name}")


@env.task
def bill() -> int:
    from {package} import rate

    return 100 * rate.RATE
"""
RATE = "import pathlib\nRATE = {} * int(pathlib.Path(__file__).with_name('factor.txt').read_text())\n"
UNRECORDABLE = (
    "import flyte._internal.runtime.taskrunner as runner; "
    "runner.convert_and_run = (lambda run: lambda *args, **kwargs: run(*args, **kwargs))(runner.convert_and_run)\n"
)


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    """A Python in which the projects `triage` and `shoplib` are editable."""
    root = tmp_path_factory.mktemp("editable")
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", root / "venv"], check=True)
    (site,) = root.glob("venv/lib/python3*/site-packages")
    (site / "base.pth").write_text(f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})\n")
    for name in ("triage", "shoplib"):
        package, metadata = root / name / "src" / name, site / f"{name}-1.0.dist-info"
        package.mkdir(parents=True)
        metadata.mkdir()
        (package / "__init__.py").write_text("")
        (package / "factor.txt").write_text("1")
        (site / f"_{name}.pth").write_text(f"{package.parent}\n")
        origin = {"url": (root / name).as_uri(), "dir_info": {"editable": True}}
        (metadata / "direct_url.json").write_text(json.dumps(origin))
        (metadata / "METADATA").write_text(f"Name: {name}\nVersion: 1.0\n")
        (metadata / "RECORD").write_text(f"_{name}.pth,sha256=a,1\n{metadata.name}/direct_url.json,sha256=b,1\n")
    (root / "triage/flows").mkdir()
    return root


@pytest.fixture
def project(installed):
    for name in ("triage", "shoplib"):
        (installed / name / "src" / name / "rate.py").write_text(RATE.format(3))
    return installed / "triage"


@pytest.fixture
def own_server(start_server, installed):
    return started(start_server, installed)


def started(start_server, installed):
    server = start_server("--python", str(installed / "venv/bin/python"))
    # The SDK follows imports itself if it finds `ruff`.
    (ruff := server.home / "bin/ruff").parent.mkdir()
    ruff.write_text("#!/bin/sh\nexit 1\n")
    ruff.chmod(0o755)
    server.env |= {"PYTHONPATH": str(installed / "triage/src"), "PATH": f"{ruff.parent}:{server.env['PATH']}"}
    return server


def deployed(server, folder, name, package, top=""):
    """Deploys it, edits the working copies, and runs it."""
    (folder / f"{name}.py").write_text(top + PROGRAM.format(name=name, package=package))
    server.flyte("deploy", f"{name}.py", "env", cwd=folder)
    for path in next(x for x in folder.parents if (x / "venv").exists()).glob("*/src/*/rate.py"):
        path.write_text(RATE.format(50))
    return server.finish(run_name(server.flyte("run", "deployed-task", f"{name}.bill", cwd=folder)))


@pytest.mark.parametrize("top", ["", "import triage\n"], ids=["not loaded", "loaded"])
def test_a_deployment_has_the_modules_that_its_tasks_import_later(own_server, project, top):
    assert deployed(own_server, project, "inside", "triage", top)["outputs"] == [300]


def test_the_check_holds_on_an_sdk_whose_dependencies_cannot_be_recorded(start_server, installed, project):
    (site,) = installed.glob("venv/lib/python3*/site-packages")
    (change := site / "zz_change.pth").write_text(UNRECORDABLE)
    try:
        server = started(start_server, installed)
        details = deployed(server, project / "flows", "unrecorded", "triage")
    finally:
        change.unlink()
    assert details["root"]["error"]["code"] == "WorkingCopyImported", details
    assert not list(server.data.rglob("dependencies.json"))


def test_a_deployment_that_lacks_its_package_fails_but_a_run_and_another_library_work(own_server, project):
    details = deployed(own_server, project / "flows", "beside", "triage")
    assert details["root"]["error"]["code"] == "WorkingCopyImported", details
    assert "--root-dir" in details["root"]["error"]["message"]
    run = run_name(own_server.flyte("run", "beside.py", "bill", cwd=project / "flows"))
    assert own_server.finish(run)["outputs"] == [5000]
    assert deployed(own_server, project / "flows", "library", "shoplib")["outputs"] == [5000]


IMPORTERS = """
import concurrent.futures, importlib, multiprocessing, os, subprocess, sys
import flyte

env = flyte.TaskEnvironment("{name}")
SHOW = "from triage import rate; print(rate.RATE)"


def read_rate():
    from triage import rate

    return rate.RATE


def attempt(function, *args):
    try:
        return str(function(*args))
    except Exception as error:
        return str(error)


def python(*arguments, **options):
    done = subprocess.run([sys.executable, *arguments], capture_output=True, text=True, **options)
    return (done.stdout + done.stderr).strip()


@env.task
def bill() -> list[str]:
    with multiprocessing.get_context("spawn").Pool(1) as processes:
        with concurrent.futures.ThreadPoolExecutor() as threads:
            return [
                python("-c", "from shoplib import rate; print(rate.RATE)"),
                python("-c", SHOW, cwd="/"),
                python("-m", "triage.show"),
                python("-c", SHOW, env={{"PYTHONPATH": "/nowhere"}}),
                os.popen(f"{{sys.executable}} -c '{{SHOW}}' 2>&1").read().strip(),
                attempt(processes.apply, read_rate),
                attempt(threads.submit(read_rate).result),
            ]
"""


def imported_by_others(server, project, folder, name):
    """What a subprocess gets of another project, and what each kind of subprocess and a thread get of its own."""
    (project / "src/triage/show.py").write_text("from . import rate\nprint(rate.RATE)\n")
    (folder / f"{name}.py").write_text(IMPORTERS.format(name=name))
    server.flyte("deploy", f"{name}.py", "env", cwd=folder)
    for path in project.parent.glob("*/src/*/rate.py"):
        path.write_text(RATE.format(50))
    details = server.finish(run_name(server.flyte("run", "deployed-task", f"{name}.bill", cwd=folder)))
    assert details["outputs"], details
    return details["outputs"][0]


def test_a_subprocess_imports_the_bundle_and_never_the_working_copy(own_server, project):
    assert imported_by_others(own_server, project, project, "whole") == ["50", *["3"] * 6]
    library, *own = imported_by_others(own_server, project, project / "flows", "lacking")
    assert library == "50" and all("--root-dir" in each for each in own), own
