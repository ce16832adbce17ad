"""An example of each plugin gives its result in an image that the server builds."""

import html
import re
import shutil
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from tests.support.waiting import until

from . import environment
from .conftest import PROGRAMS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
AGENTS = [plugin for plugin in environment.PLUGINS if plugin.startswith("agents-")]


@pytest.fixture(scope="session")
def result(request, user, services, mlflow):
    """Returns the details of an example's run. Those of the selected tests run in the background, two at a time."""
    model = [f"--env=OPENAI_BASE_URL={services.url}/v1", "--env=OPENAI_API_KEY=none"]
    options = dict.fromkeys(AGENTS, model) | {
        "huggingface": [f"--env=HF_ENDPOINT={services.url}"],
        "otel": [f"--env=OTEL_EXPORTER_OTLP_ENDPOINT={services.url}"],
    }
    inputs = {each: ["--framework", each.removeprefix("agents-").replace("-", "_")] for each in AGENTS}
    inputs["mlflow"] = ["--server", mlflow]

    def run(plugin):
        return user.finish(user.start(plugin, *inputs.get(plugin, ()), options=options.get(plugin, ())))

    services.spans.clear()
    tests = [item.name for item in request.session.items if "result" in item.fixturenames]
    selected = {each: None for test in tests for each in environment.PLUGINS if each in test}
    pool = ThreadPoolExecutor(2)
    futures = {plugin: pool.submit(run, plugin) for plugin in selected}
    yield lambda plugin: futures[plugin].result()
    pool.shutdown(cancel_futures=True)


def actions(details, name):
    return [action for action in details["actions"].values() if action["name"].endswith(name)]


def reports(user, details, name):
    return [user.server.ask("report", run=details["run"], action=action["id"]) for action in actions(details, name)]


def test_polars_passes_eager_and_lazy_frames(result):
    assert result("polars")["outputs"] == [{"wren": 7, "kite": 1}]


def test_lance_reads_single_rows_of_a_stored_dataset(result):
    assert result("lance")["outputs"] == [[9, 4900]]


def test_jsonl_writes_shards_and_compressed_files(result):
    assert result("jsonl")["outputs"] == [3, [1, 3, 5, 7, 9]]


def test_pandera_rejects_an_invalid_frame_and_reports_on_a_valid_one(user, result):
    details = result("pandera")
    total, error = details["outputs"]
    assert total == 21
    assert "greater_than" in error
    (valid,) = (action for action in actions(details, "weigh") if action["phase"] == "SUCCEEDED")
    assert "grams" in user.server.ask("report", run=details["run"], action=valid["id"])


def test_huggingface_loads_a_dataset_from_the_hub_and_passes_it_on(result):
    assert result("huggingface")["outputs"] == [["TWEET", "HOOT"]]


def test_omegaconf_passes_configurations(result):
    assert result("omegaconf")["outputs"] == [[8, 4, 2]]


def test_hydra_starts_a_run_for_each_point_of_a_sweep(user, tmp_path):
    folder = shutil.copytree(PROGRAMS, tmp_path / "programs")  # Hydra writes to the working directory.
    sweep = ("--multirun", "--config-path=conf", "with_hydra.py", "main", "--cfg", "nests=2,3")
    user.flyte(environment.client("settings"), "hydra", "run", *sweep, cwd=folder)
    runs = user.server.ask("runs", task_name="hydra.main")
    assert sorted(user.finish(run)["outputs"] for run in runs) == [[14], [21]]


def test_dbt_builds_and_tests_a_project_and_reports_its_nodes(user, result):
    details = result("dbt")
    assert details["outputs"] == [{"sightings": "success", "totals": "success", "unique_totals_bird": "pass"}]
    assert "unique_totals_bird" in reports(user, details, "dbt")[0]


def test_papermill_runs_a_notebook_that_calls_a_task(user, result):
    details = result("papermill")
    assert details["outputs"] == [12, True]
    (notebook,), (child,) = actions(details, "clutch"), actions(details, "count_eggs")
    assert child["parent"] == notebook["id"]
    assert "12 eggs in 3 nests" in reports(user, details, "clutch")[0]


def test_hitl_continues_with_the_value_from_its_form(user):
    run = user.start("hitl")

    def link():
        details = user.server.details(run)
        assert details["phase"] != "FAILED", details["root"]["error"]
        links = (attempt["links"] for action in details["actions"].values() for attempt in action["each"])
        return next(filter(None, (each.get("Event Form") for each in links)), None)

    url = until(link, 400, lambda: user.server.logs(run), interval=0.5)
    with httpx.Client(**user.http, follow_redirects=True, timeout=200) as browser:
        form = browser.get(url).text
        assert "How many nests?" in form
        fields = {name: html.unescape(value) for name, value in re.findall(r'name="(\w+)" value="(.*?)"', form)}
        action = httpx.URL(url).join("/submit")
        browser.post(action, data={**fields, "value": "3"}, headers={"referer": url}).raise_for_status()
    assert user.finish(run)["outputs"] == [12]


def test_otel_exports_one_trace_for_tasks_and_their_steps(result, services):
    assert result("otel")["outputs"] == [42]
    parents = {"otel.main": None, "otel.visit": "otel.main", "listen": "otel.visit"}
    until(lambda: {span.name for span in services.spans} >= {*parents}, 60, lambda: str(services.spans))
    spans = [span for span in services.spans if span.name in parents]  # The SDK's requests have spans too.
    names = {span.span_id: span.name for span in spans}
    assert {span.name: names.get(span.parent_span_id) for span in spans} == parents
    assert len({span.trace_id for span in spans}) == 1


def test_mlflow_logs_a_task_and_its_child_to_one_run_and_links_to_it(result, mlflow):
    details = result("mlflow")
    (run,) = details["outputs"]
    data = httpx.get(f"{mlflow}/api/2.0/mlflow/runs/get", params={"run_id": run}, timeout=60).json()["run"]["data"]
    assert {each["key"]: each["value"] for each in data["params"] + data["metrics"]} == {"depth": "3", "loss": 0.25}
    assert httpx.get(f"{mlflow}/get-artifact", params={"run_id": run, "path": "best.txt"}, timeout=60).text == "wren"
    assert actions(details, "fit")[0]["each"][0]["links"]["MLflow"].endswith(run)


def test_wandb_logs_offline_to_a_run_that_is_named_after_the_action(result):
    details = result("wandb")
    assert details["outputs"] == [f"{details['run']}-a0", 0.25]


def test_trackio_logs_to_its_local_database(result):
    assert result("trackio")["outputs"] == [[0.25]]


@pytest.mark.parametrize("plugin", AGENTS)
def test_agents_call_their_tool_as_a_child_action(user, result, plugin):
    details = result(plugin)
    assert details["outputs"] == ["12 eggs"]
    assert [action["parent"] for action in actions(details, "count_eggs")] == ["a0"]
    assert [action["type"] for action in details["actions"].values()].count("TRACE") == 2
    assert "agent" in reports(user, details, "main")[0].lower()
