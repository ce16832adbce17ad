"""Tasks written for a cluster, with Flyte's real plugins, give the same values on one machine."""

import pathlib
from importlib import metadata

import pytest

import wingbeat

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def test_dask_has_the_declared_workers(run, server):
    seen = run("on_dask.py", "main")
    assert seen["outputs"] == [[285, 3]]
    (child,) = (action for action in seen["actions"].values() if action["parent"])
    assert "Dask runs on one machine" in str(child["each"][0]["reasons"])
    logs = [path.read_text() for path in (server.data / "logs").rglob("*.log")]
    assert logs and "distributed.client - ERROR" not in "".join(logs)


def test_only_the_task_can_use_its_dask_cluster(run):
    assert run("on_dask.py", "callers")["outputs"] == [{"subprocess": "7", "stranger": "", "pages": "{404}"}]


def test_ray_has_the_declared_resources_and_runtime_environment(run):
    seen = run("on_ray.py", "main")
    assert seen["outputs"] == [285, ["maps"] * 4, "127.0.0.1"]
    assert "Ray runs on one machine" in seen["events"]


def test_spark_has_the_declared_configuration(run):
    seen = run("on_spark.py", "main")
    assert seen["outputs"] == [285, 9, "maps and charts"]
    assert "Spark runs on one machine" in seen["events"]
    assert "ignored on one machine: spark.kubernetes.namespace" in seen["events"]


@pytest.mark.parametrize(("task", "total"), [("one_node", "3"), ("three_nodes", "6")])
def test_pytorch_keeps_its_world_size_and_the_files_of_its_ranks(run, server, task, total):
    seen = run("on_pytorch.py", task)
    assert server.reader.ask("opened", run=seen["run"]) == [total]
    assert "PyTorch runs on one machine" in seen["events"]


def test_polars_results_open_in_a_client_that_has_wingbeat(run, server, venv, tmp_path):
    (entry_points,) = (file for file in metadata.files("wingbeat") if file.name == "entry_points.txt")
    for folder in (entry_points.locate().parent, pathlib.Path(wingbeat.__file__).parent):
        (tmp_path / folder.name).symlink_to(folder)
    program = pathlib.Path(__file__).with_name("programs") / "on_polars.py"
    command = (venv / "bin" / "python", program, server.data / "flyte.yaml", run("on_polars.py", "main")["run"])
    assert server.run(*map(str, command), PYTHONPATH=str(tmp_path)).out.splitlines()[-1] == "[(1,)] [(2,)]"


def test_the_polars_plugin_does_not_import_polars_into_other_tasks(run):
    assert run("beside_polars.py", "loaded")["outputs"] == [False]
    assert run("beside_polars.py", "main")["outputs"] == [3]


def test_a_pod_template_runs_its_primary_container_and_reports_the_rest(run):
    seen = run("in_pods.py", "team")
    assert seen["outputs"] == ["maps"]
    assert "pod template: ignored on one machine: labels, nodeSelector" in seen["events"]


def test_a_pod_template_applies_to_a_reusable_environment(run):
    assert run("in_pods.py", "reused")["outputs"] == ["maps"]


def test_a_pod_template_sets_the_memory_limit(run):
    assert "limit of 600 MiB" in run("in_pods.py", "greedy", "FAILED")["root"]["error"]["message"]


def test_a_pod_template_with_a_sidecar_is_refused(run):
    assert "sidecar 'db'" in run("in_pods.py", "with_sidecar", "FAILED")["root"]["error"]["message"]


def test_the_workers_of_a_data_loader_are_observed(run, tmp_path):
    for number in range(8):
        (tmp_path / str(number)).write_text(str(number))
    seen = run("loader.py", "main", options=("--label", "wingbeat.dev/observe=true"), inputs=("--folder", tmp_path))
    assert seen["outputs"] == [28]
    assert f"read: {', '.join(f'{tmp_path}/{number}' for number in range(8))}" in seen["events"]
    assert "connected to" not in seen["events"]
