"""`wingbeat run --recover` prints its plan first, with the real SDK and one server."""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.cli.test_run import Project

SOURCE = (Path(__file__).with_name("programs") / "planned.py").read_text()
PACKAGED = (Path(__file__).with_name("programs") / "packaged.py").read_text()


@pytest.fixture(scope="module")
def project(tmp_path_factory, starts_processes) -> Iterator[Project]:
    project = Project(tmp_path_factory.mktemp("plan"))
    project.up()
    yield project
    project.stop()


@pytest.fixture
def run(project, tmp_path):
    """Runs a version of the program. Returns the JSON result, with the printed text as `text`."""

    def run(options, call, source=SOURCE):
        (tmp_path / "planned.py").write_text(source)
        done = project.shell(f"wingbeat run --json {options} planned.py {call}", cwd=tmp_path, timeout=600)
        assert done.out, done.text
        return json.loads(done.out) | {"text": done.err, "code": done.code}

    return run


def names(calls):
    return [each["name"] for each in calls]


def test_a_dry_run_creates_no_run_and_the_recovery_follows_its_plan(project, run, tmp_path):
    call, edited = f"main --table {tmp_path}/table", SOURCE.replace("ROWS = 3", "ROWS = 5")
    run("--name rows", call)
    plan = run("--recover rows --name rows-again --dry-run", call, edited)
    assert (plan["code"], names(plan["reusable"]), plan["warnings"]) == (0, ["rate"], [])
    assert plan["text"].splitlines() == [
        "Plan for recovering rows:",
        "  Reuse rate",
        "  Run extract: `ROWS` changed",
        "    To reuse anyway: --reuse extract",
        "  Run only if `extract` does: total",
        "  Note: reused calls do not read or write outside data again; on the command line, --rerun TASK repeats one",
    ]
    assert len(json.loads(project.shell("wingbeat runs --search rows -o json").out)) == 1
    done = run("--recover rows --name rows-again", call, edited)
    assert done["text"].startswith(plan["text"]) and done["plan"]["run"] == plan["run"]
    assert (done["outputs"], done["recovery"]["differences"]) == ({"o0": 10}, [])

    moved = run("--recover rows-again", f"{call}2", edited)
    assert "Note: the inputs differ from those of run rows-again" in moved["text"]
    assert "Unlike the plan, ran 1 call of `extract`: its inputs are new" in moved["text"]


def test_a_parallel_call_that_the_sdk_holds_back_until_after_a_rerun_is_reused(run, tmp_path):
    call, one_at_a_time = f"both --table {tmp_path}/table", "--env _F_P_CNC=1"
    run("--name both", call)
    done = run(f"--recover both --rerun extract {one_at_a_time}", call)
    assert names(done["recovery"]["reused"]) == ["rate"], done["text"]


def test_a_plan_needs_a_run_to_recover(project):
    assert "add --recover RUN" in project.shell("wingbeat run --dry-run followed.py total").err
    done = project.shell("wingbeat run --dry-run --recover nowhere followed.py total --cities []")
    assert done.code == 1 and "run 'nowhere' not found" in done.err


def test_an_edit_outside_the_bundle_runs_its_importer_and_one_option_disregards_the_environment(run, tmp_path):
    (tmp_path / "libs/shop").mkdir(parents=True)
    (tmp_path / "libs/shop/rules.py").write_text("VAT = 19")
    installed = f"--env PYTHONPATH={tmp_path}/libs"
    assert run(f"--name vat {installed}", "taxed")["outputs"] == {"o0": "19"}
    options = f"--recover vat {installed} --env UNIT=%"
    assert [each["override"] for each in run(f"{options} --dry-run", "taxed")["run"]] == ["--reuse-unchanged"]
    (tmp_path / "libs/shop/rules.py").write_text("VAT = 7")
    done = run(f"--recover vat {installed}", "taxed")
    assert done["outputs"] == {"o0": "7"} and "shop" in done["plan"]["run"][0]["reason"], done["text"]
    done = run(f"{options} --reuse-unchanged", "taxed")
    assert done["outputs"] == {"o0": "19%"}
    for (warning,) in (done["plan"]["warnings"], done["warnings"]):
        assert warning.endswith("reused as you asked, although the environment variable UNIT changed")


def test_a_task_that_started_a_run_of_a_deployed_task_follows_its_deployments(project, run, tmp_path_factory):
    def deploy(rate):
        folder = tmp_path_factory.mktemp("library")
        (folder / "library.py").write_text(SOURCE.replace("planned", "library").replace("return 2", f"return {rate}"))
        project.flyte("deploy", "library.py", "env", cwd=folder)

    deploy(2)
    assert run("--name started", "starting")["outputs"] == {"o0": 2}
    assert names(run("--recover started --dry-run", "starting")["reusable"]) == ["start"]
    deploy(4)
    done = run("--recover started", "starting")
    assert done["outputs"] == {"o0": 4} and "library.rate" in done["plan"]["run"][0]["reason"]


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_an_added_package_affects_only_the_tasks_that_looked_for_it(project, run, base_environment):
    def version(*packages, more=""):
        image = f"flyte.Image.from_debian_base().with_pip_packages{packages!r}{more}"
        return PACKAGED.replace("flyte.Image.from_debian_base()", image)

    base_environment.link_into(project.data / "images")
    assert "No module named 'dotenv'" in run("--name missing", "main", version("tabulate==0.9.0"))["error"]
    done = run("--recover missing", "main", version("tabulate==0.9.0", "python-dotenv"))
    assert (done["outputs"], done["recovery"]["differences"]) == ({"o0": "1 True dotenv"}, []), done["text"]
    assert names(done["plan"]["reusable"]) == names(done["recovery"]["reused"]) == ["load"], done["text"]
    whole_log = project.shell(done["text"].partition("about packages. See all with: ")[2].splitlines()[0]).out
    assert "+ python-dotenv==" in whole_log and "+ python-dotenv==" not in done["text"]
    plan = run("--recover missing --dry-run", "main", version("tabulate==0.8.10", "python-dotenv"))
    assert names(plan["reusable"]) == ["load"], plan["text"]
    source = version("tabulate==0.9.0", "python-dotenv", more='.with_env_vars({"MODE": "fast"})')
    plan = run("--recover missing --dry-run", "main", source)
    assert (plan["reusable"], plan["run"][0]["override"]) == ([], "--reuse-unchanged"), plan["text"]
    assert names(run("--recover missing --reuse-unchanged", "main", source)["recovery"]["reused"]) == ["load", "probe"]


def test_a_task_in_a_warm_worker_runs_again_after_its_secret_changed(project, run):
    source = """
import os, flyte
warm = flyte.TaskEnvironment("warm", secrets="ROTATED", reusable=flyte.ReusePolicy(replicas=1, idle_ttl=30))
env = flyte.TaskEnvironment("cold", depends_on=[warm])

@warm.task
async def query() -> int:
    return len(os.environ["ROTATED"])

@env.task
async def main() -> int:
    return await query()
"""
    flyte = f"flyte --config {project.data}/flyte.yaml"
    assert project.shell(f"{flyte} create secret ROTATED --value old").code == 0
    assert run("--name rotated", "main", source)["outputs"] == {"o0": 3}
    assert names(run("--recover rotated --dry-run", "main", source)["reusable"]) == ["query"]
    for verb in ("delete secret ROTATED", "create secret ROTATED --value newer"):
        assert project.shell(f"{flyte} {verb}").code == 0
    done = run("--recover rotated", "main", source)
    assert "Run query: the secret 'ROTATED' changed" in done["text"]
    assert done["outputs"] == {"o0": 5}


def test_a_notebook_reuses_a_task_until_its_library_is_edited(project, tmp_path):
    program = Path(__file__).with_name("programs") / "notebook_recovery.py"
    config = project.data / "flyte.yaml"
    done = project.shell(f"env FLYTECTL_CONFIG={config} {sys.executable} {program} {tmp_path}", timeout=600)
    assert re.findall(r"result (\d+)", done.out) == ["19", "7"], done.text
    assert re.findall(r"reused (\d+)", done.out) == ["1", "0"], done.text
    assert "still reused if its own pickle has not changed" in done.err.split("Plan for recovering")[1]


UNBUNDLED = """
import pathlib, subprocess
import flyte

env = flyte.TaskEnvironment("unbundled")


@env.task
def main(case: str) -> str:
    if case == "program":
        subprocess.run(["absent.sh"])
    path = {"beside": pathlib.Path(__file__).parent / "sales.csv", "relative": "sales.csv"}.get(case, "/absent.csv")
    return open(path).read()
"""


@pytest.mark.parametrize("case", ["beside", "relative", "absolute", "program"])
def test_a_missing_file_of_the_project_names_the_way_to_bundle_it(run, tmp_path, case):
    (tmp_path / "sales.csv").write_text("sold")
    bundled = case in ("beside", "relative")
    assert ("include=[...]" in run("", f"main --case {case}", UNBUNDLED)["failures"][0]["traceback"]) == bundled
    if bundled:
        fixed = UNBUNDLED.replace('"unbundled"', '"unbundled", include=["sales.csv"]')
        assert run("", f"main --case {case}", fixed)["outputs"] == {"o0": "sold"}
