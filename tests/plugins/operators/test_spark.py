"""Spark tasks as SparkApplications."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from flyteidl2.core import tasks_pb2
from flyteidl2.plugins import spark_pb2

from wingbeat.plugins import PermanentPluginError
from wingbeat.plugins.operators import SPARK
from wingbeat.plugins.pod import PodSettings
from wingbeat.resources import PluginPhase

from .support import build, container, env, task

CONF = {"spark.driver.memory": "2g", "spark.executor.instances": "3", "spark.executor.cores": "2"}


def custom(**more: Any) -> spark_pb2.SparkJob:
    asked = {"mainApplicationFile": "local:///runtime.py", "executorPath": "/usr/bin/python3", "sparkConf": CONF}
    return spark_pb2.SparkJob(**{**asked, **more})


def test_the_task_is_the_driver_and_its_command_is_said_once():
    spec = build(SPARK, task(SPARK, custom()))["spec"]
    assert (spec["type"], spec["mainApplicationFile"], spec["image"]) == (
        "Python",
        "local:///runtime.py",
        "example/image:1",
    )
    assert spec["arguments"][0] == "a0"
    driver = container(spec["driver"]["template"], "spark-kubernetes-driver")
    assert (driver["command"], driver["args"]) == ([], [])
    assert env(driver)["ACTION_NAME"] == "a0"
    assert spec["sparkVersion"] >= "3", "without it the operator leaves out pod templates"
    assert spec["sparkConf"]["spark.pyspark.python"] == "/usr/bin/python3"


DRIVER_PROGRAM = """
import os, flyte._bin.runtime as runtime
runtime._run_action = lambda *args, **options: print("key:", os.environ["API_KEY"], os.environ.get("PROFILED"))
runtime._pass_through()
"""


@pytest.mark.usefixtures("starts_processes")
@pytest.mark.parametrize(("wrapper", "printed"), [("", "None"), ("env PROFILED=yes", "yes")])
def test_the_drivers_python_masks_secrets_in_what_it_prints(tmp_path, wrapper, printed):
    made = task(SPARK, custom(executorPath=sys.executable))
    made.security_context.secrets.add(key="api-key", env_var="API_KEY")
    if wrapper:
        made.container.env.add(key="_F_EXEC_WRAPPER", value=wrapper)
    spec = build(SPARK, made, PodSettings(secrets_webhook=True))["spec"]
    assert spec["arguments"][0] == "a0"
    (main := tmp_path / "runtime.py").write_text(DRIVER_PROGRAM)
    given = env(container(spec["driver"]["template"], "spark-kubernetes-driver"))
    variables = {name: value for name, value in given.items() if isinstance(value, str)}
    variables |= {"API_KEY": "correct horse", "PATH": f"{Path(sys.executable).parent}:/usr/bin"}
    command = [sys.executable, main, "a0", "-i", "in", "-o", "out", "-v", "1", "--run-base-dir", "base"]
    done = subprocess.run(command, env=variables, cwd=tmp_path, capture_output=True, text=True)
    assert done.stdout == f"key: *** {printed}\n", done.stderr


def test_sizes_and_limits_follow_from_sparks_own_settings():
    spec = build(SPARK, task(SPARK, custom()))["spec"]
    assert spec["driver"]["memory"] == "2g"
    assert (spec["executor"]["instances"], spec["executor"]["cores"]) == (3, 2)
    assert spec["sparkConf"]["spark.kubernetes.executor.limit.cores"] == "2"
    assert "spark.kubernetes.driver.limit.cores" not in spec["sparkConf"]


def test_limits_of_the_task_do_not_stand_in_the_way_of_what_spark_asks_for():
    made = task(SPARK, custom())
    made.container.resources.limits.add(name=tasks_pb2.Resources.CPU, value="100m")
    made.container.resources.limits.add(name=tasks_pb2.Resources.GPU, value="1")
    driver = container(build(SPARK, made)["spec"]["driver"]["template"], "spark-kubernetes-driver")
    assert driver["resources"]["limits"] == {"nvidia.com/gpu": "1"}


def test_driver_and_executors_have_their_own_pods_and_only_executors_are_interruptible():
    pod = tasks_pb2.K8sPod()
    pod.metadata.labels["use"] = "data"
    pod.pod_spec.update({"containers": [], "nodeSelector": {"disk": "fast"}})
    made = task(SPARK, custom(executorPod=pod))
    made.metadata.interruptible = True
    made.security_context.run_as.k8s_service_account = "mine"
    spec = build(SPARK, made, PodSettings(interruptible_node_selector={"spot": "yes"}))["spec"]
    assert spec["executor"]["template"]["spec"]["nodeSelector"] == {"disk": "fast", "spot": "yes"}
    assert spec["executor"]["labels"]["use"] == "data"
    assert "nodeSelector" not in spec["driver"]["template"]["spec"]
    assert spec["driver"]["serviceAccount"] == "mine"
    assert build(SPARK, task(SPARK, custom()))["spec"]["driver"]["serviceAccount"] == "spark"


def test_names_leave_room_for_those_of_executors():
    spec = build(SPARK, task(SPARK, custom()), name="r" * 60)
    assert len(spec["metadata"]["name"]) <= 47
    assert spec["spec"]["sparkConf"]["spark.kubernetes.executor.podNamePrefix"] == spec["metadata"]["name"]


def test_a_task_without_a_program_fails_at_once():
    with pytest.raises(PermanentPluginError, match="neither a main file nor a main class"):
        build(SPARK, task(SPARK, custom(mainApplicationFile="")))


@pytest.mark.parametrize(
    ("state", "phase"),
    [
        ("", PluginPhase.QUEUED),
        ("SUSPENDING", PluginPhase.QUEUED),
        ("SUSPENDED", PluginPhase.QUEUED),
        ("RESUMING", PluginPhase.INITIALIZING),
        ("SUBMITTED", PluginPhase.INITIALIZING),
        ("SUBMISSION_FAILED", PluginPhase.INITIALIZING),
        ("PENDING_RERUN", PluginPhase.INITIALIZING),
        ("RUNNING", PluginPhase.RUNNING),
        ("SUCCEEDING", PluginPhase.RUNNING),
        ("UNKNOWN", PluginPhase.RUNNING),
        ("COMPLETED", PluginPhase.SUCCESS),
        ("FAILED", PluginPhase.RETRYABLE_FAILURE),
    ],
)
def test_a_state_of_the_operator_is_a_phase(state: str, phase: PluginPhase):
    assert SPARK.judge({"applicationState": {"state": state}}).phase is phase
