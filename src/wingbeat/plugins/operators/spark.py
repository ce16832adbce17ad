"""Spark tasks as SparkApplications: the task is the driver, and Spark makes the executors. Pure."""

from __future__ import annotations

import re

from flyteidl2.plugins import spark_pb2

from wingbeat.kubernetes import Resource
from wingbeat.plugins.common.defaults import TaskDefaults
from wingbeat.plugins.operators.kinds import (
    Job,
    Json,
    Kind,
    bad,
    custom,
    failed,
    main_container,
    queued,
    running,
    starting,
    succeeded,
)
from wingbeat.plugins.pod import Role, Verdict
from wingbeat.plugins.pod.patched import mask_through_sdk

DRIVER, EXECUTOR = "spark-kubernetes-driver", "spark-kubernetes-executor"
ACCOUNT = "spark"
"""The service account of drivers where the task names none: they make pods."""
_TYPES = {
    spark_pb2.SparkApplication.PYTHON: "Python",
    spark_pb2.SparkApplication.JAVA: "Java",
    spark_pb2.SparkApplication.SCALA: "Scala",
    spark_pb2.SparkApplication.R: "R",
}
_VERSION = "3.0.0"
"""The image has some Spark. The operator only asks whether it knows pod templates, which it does since this one."""
_SUBMISSIONS = 14
"""How often the operator tries again to hand the application over, which a quota may forbid for a while."""


_OF_THE_OPERATOR = re.compile(
    r"spark\.(master|submit\..*|kerberos\.keytab|jars\.ivySettings|kubernetes\.(namespace|context|driver\.master"
    r"|file\.upload\.path|kerberos\.krb5\.path|(driver|executor)\.(podTemplateFile|pod\.featureSteps)"
    r"|authenticate\.(submission\..*|driver\.(?!mounted\.).*File)))"
)
"""Settings with which `spark-submit` acts as the operator: in another namespace, or on the operator's own files."""


def check_confined(spec: Json) -> None:
    for name in spec["sparkConf"]:
        if _OF_THE_OPERATOR.fullmatch(name.partition("=")[0].strip()):
            raise bad(f"the Spark setting {name} would use the operator's rights outside the project; remove it")


def build(job: Job) -> Json:
    asked = custom(job.template, spark_pb2.SparkJob())
    if not (asked.mainApplicationFile or asked.mainClass):
        raise bad("the Spark task specifies neither a main file nor a main class")
    conf = _configuration(asked, job.name)
    _cap(conf, job.defaults)
    driver = job.pod(
        Role(container=DRIVER, interruptible=False, pod=asked.driverPod if asked.HasField("driverPod") else None)
    )
    executor = job.pod(
        Role(
            container=EXECUTOR,
            helper=True,
            args=[],
            pod=asked.executorPod if asked.HasField("executorPod") else None,
        )
    )
    container = main_container(driver, DRIVER)
    mask_through_sdk(container, conf.get("spark.pyspark.driver.python") or conf.get("spark.pyspark.python", "python3"))
    arguments = container["args"]
    # Spark writes the command itself, from these.
    container["command"] = container["args"] = []
    container["env"] = [*container["env"], {"name": "FLYTE_MAX_ATTEMPTS", "value": str(job.max_attempts)}]
    account = driver["spec"].setdefault("serviceAccountName", ACCOUNT)
    spec: Json = {
        "type": _TYPES.get(asked.applicationType, "Python"),
        "mode": "cluster",
        "sparkVersion": _VERSION,
        "image": container["image"],
        "mainApplicationFile": asked.mainApplicationFile,
        "arguments": arguments,
        "sparkConf": conf,
        "hadoopConf": dict(asked.hadoopConf),
        "restartPolicy": {"type": "OnFailure", "onSubmissionFailureRetries": _SUBMISSIONS},
        "driver": {**_pods(driver, DRIVER), **_size(conf, "driver"), "serviceAccount": account},
        "executor": {**_pods(executor, EXECUTOR), **_size(conf, "executor")},
    }
    if asked.mainClass:
        spec["mainClass"] = asked.mainClass
    if instances := _whole(conf, "spark.executor.instances"):
        spec["executor"]["instances"] = instances
    if "spark.batchScheduler" in conf:
        spec["batchScheduler"] = conf["spark.batchScheduler"]
    return spec


def _pods(pod: Json, name: str) -> Json:
    """The operator gives the labels of the application to all pods, so theirs are told to it too."""
    container = main_container(pod, name)
    for amounts in container["resources"].values():
        # Spark asks for its own, which may be above these limits.
        amounts.pop("cpu", None)
        amounts.pop("memory", None)
    return {"template": pod, "labels": pod["metadata"]["labels"], "image": container["image"]}


def _configuration(asked: spark_pb2.SparkJob, name: str) -> dict[str, str]:
    conf = {}
    if asked.executorPath:
        conf = dict.fromkeys(("spark.pyspark.python", "spark.pyspark.driver.python"), asked.executorPath)
    conf |= asked.sparkConf
    for role in ("driver", "executor"):
        # Spark itself sets no limit.
        cores = conf.get(f"spark.kubernetes.{role}.request.cores") or conf.get(f"spark.{role}.cores")
        if cores:
            conf.setdefault(f"spark.kubernetes.{role}.limit.cores", cores)
    conf["spark.kubernetes.executor.podNamePrefix"] = name
    return conf


def _cap(conf: dict[str, str], defaults: TaskDefaults) -> None:
    """Spark sizes its pods from its configuration, so the project's ceilings apply there."""
    for role in ("driver", "executor"):
        if "cpu" in defaults.max:
            for key in (f"spark.kubernetes.{role}.request.cores", f"spark.kubernetes.{role}.limit.cores"):
                conf[key] = defaults.capped("cpu", conf.get(key) or conf.get(f"spark.{role}.cores", "1"))
        heap = re.fullmatch(r"(\d+)([bkmgtp])?b?", conf.get(f"spark.{role}.memory", "1g").strip().lower())
        if heap and 0 < defaults.max_memory < int(heap[1]) * 1024 ** "bkmgtp".index(heap[2] or "m"):
            conf[f"spark.{role}.memory"] = f"{defaults.max_memory // 2**20}m"


def _size(conf: dict[str, str], role: str) -> Json:
    size: Json = {}
    if cores := _whole(conf, f"spark.{role}.cores"):
        size["cores"] = cores
    if memory := conf.get(f"spark.{role}.memory"):
        size["memory"] = memory
    return size


def _whole(conf: dict[str, str], name: str) -> int:
    text = conf.get(name, "")
    return int(text) if text.isdigit() else 0


def judge(status: Json) -> Verdict:
    application = status.get("applicationState") or {}
    state, told = application.get("state") or "", application.get("errorMessage") or ""
    match state:
        case "":
            return queued("waiting for the Spark operator")
        case "SUSPENDING" | "SUSPENDED":
            return queued(f"the Spark application is {state.lower()}")
        case "SUBMITTED" | "RESUMING" | "PENDING_SUBMISSION" | "PENDING_RERUN" | "INVALIDATING":
            return starting("the Spark application is starting")
        case "SUBMISSION_FAILED":
            return starting(f"the Spark application could not be submitted, retrying: {told}")
        case "COMPLETED":
            return succeeded()
        case "FAILED":
            return failed(f"the Spark application has failed: {told or 'its operator reported no reason'}")
    return running("the Spark application is running")


def page(status: Json) -> str:
    driver = status.get("driverInfo") or {}
    if outside := driver.get("webUIIngressAddress"):
        return f"Spark UI: {outside if '://' in outside else f'http://{outside}'}"
    inside = driver.get("webUIAddress")
    return f"Spark UI (in-cluster): http://{inside}" if inside else ""


SPARK = Kind(
    task_type="spark",
    kind="SparkApplication",
    resource=Resource("sparkoperator.k8s.io", "v1beta2", "sparkapplications"),
    operator="the Kubeflow Spark operator (2.1 or later)",
    guide="https://www.kubeflow.org/docs/components/spark-operator/getting-started/",
    longest_name=47,
    build=build,
    judge=judge,
    page=page,
    check_confined=check_confined,
)
