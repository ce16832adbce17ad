"""What framework tasks ask of Slurm, and how a job with several nodes ends, without a cluster."""

import datetime as dt
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
from flyteidl2.core.tasks_pb2 import TaskTemplate

from wingbeat.machine import LaunchSpec
from wingbeat.machine.protocol import BatchJob
from wingbeat.plugins.attempt.outcome import decide
from wingbeat.plugins.process.frameworks import local_job, ranks
from wingbeat.plugins.process.results import exit_of
from wingbeat.plugins.protocol import NODE_FAILURE, PermanentPluginError, Transition
from wingbeat.resources import ActionId, ErrorInfo, PluginPhase
from wingbeat.slurm import options as sbatch
from wingbeat.slurm.causes import with_cause
from wingbeat.slurm.environment import launch_request
from wingbeat.slurm.jobs import End, JobState, Phase, Record
from wingbeat.slurm.machine import SlurmMachine
from wingbeat.slurm.node.protocol import FORWARDED_SIGNALS, AppsRoute, Hello
from wingbeat.slurm.node.verdict import Failure, Verdict
from wingbeat.slurm.plugins import OnSlurm, as_job
from wingbeat.slurm.site import Site

GIB = 2**30
ELASTIC = {"elasticConfig": {"minReplicas": 3, "maxReplicas": 5, "nprocPerNode": 2}}
WORKER = [{"name": "CPU", "value": "1500m"}, {"name": "MEMORY", "value": "2Gi"}]
DASK = {"workers": {"numberOfWorkers": 40, "resources": {"requests": WORKER}}}
RAY_POD = {"podSpec": {"containers": [{"name": "ray", "resources": {"requests": {"cpu": "4", "memory": "3Gi"}}}]}}
RAY = {"rayCluster": {"workerGroupSpec": [{"replicas": 2, "k8sPod": RAY_POD}, {"replicas": 1}]}}
SPARK = {"sparkConf": {"spark.executor.instances": "3", "spark.executor.cores": "2", "spark.executor.memory": "3g"}}


def context_of(kind, custom):
    template = TaskTemplate(type=kind)
    template.id.name = "env.fit"
    template.custom.update(custom)
    action = SimpleNamespace(spec=SimpleNamespace(interruptible=None, task_template=template.SerializeToString()))
    now = dt.datetime.now(dt.UTC)
    return SimpleNamespace(template=template, action=action, queue="q", state={}, now=now, paused="")


def spec_of(**fields):
    action = ActionId("org", "project", "domain", "run", "a0")
    return LaunchSpec(token="t", action=action, attempt=1, interpreter="/v/python", argv=("a0",), log_path="", **fields)


async def job_of(kind, custom, queue="", gpus=0):
    """For a task with 2 CPUs and 1 GiB."""
    context = context_of(kind, custom)
    site = Site(folder=Path("/shared"), address="login", queues={"q": sbatch.parse(queue)})
    machine = SimpleNamespace(site=site, poller=SimpleNamespace(partitions={}))
    machine.batch_job = lambda *arguments: SlurmMachine.batch_job(machine, *arguments)
    spec = spec_of(env={}, threads=2, memory=GIB, memory_limit=GIB, gpus=gpus)
    return await as_job(machine, None, context, local_job(context.template, allocated=True).launch(spec, "python"))


@pytest.mark.parametrize(
    ("kind", "custom", "expected"),
    [
        ("pytorch", ELASTIC, "--nodes=3 --ntasks=3 --ntasks-per-node=1 --cpus-per-task=2 --mem=1024M --gres=gpu:2"),
        ("clustered-task", {"replicas": 1, "nprocPerNode": 2}, "--nodes=1 --ntasks-per-node=1 --gres=gpu:2"),
        ("dask", DASK, f"--nodes=1 --cpus-per-task=62 --mem={81 * 1024}M"),
        ("ray", RAY, f"--nodes=1 --cpus-per-task=11 --mem={8 * 1024}M"),
        ("spark", SPARK, f"--nodes=1 --cpus-per-task=8 --mem={12 * 1024}M"),
    ],
)
async def test_a_job_requests_what_the_task_declares(kind, custom, expected):
    assert {*expected.split()} <= {*(await job_of(kind, custom, gpus=2)).job.options}


async def test_a_count_of_gpus_for_the_job_becomes_one_for_each_node():
    options = (await job_of("pytorch", ELASTIC, "--gpus={gpus} --nodes=7", gpus=2)).job.options
    assert {"--gpus-per-node=2", "--nodes=3"} <= {*options} and "--gpus=2" not in options


@pytest.mark.parametrize(("kind", "custom"), [("dask", DASK), ("ray", RAY), ("spark", SPARK)])
async def test_other_frameworks_are_refused_across_nodes(kind, custom):
    refusal = f"{kind.capitalize()} cannot run across nodes on Slurm"
    with pytest.raises(PermanentPluginError, match=f"{refusal}, but the queue of task env.fit has --nodes=2"):
        await job_of(kind, custom, "-N2")

    async def handle(_):
        error = ErrorInfo("Slurm refused the job: Requested node configuration is not available", "SlurmRefused")
        return Transition(phase=PluginPhase.PERMANENT_FAILURE, error=error)

    plugin = OnSlurm(SimpleNamespace(id="process", state_version=1, handle=handle), None, None)
    message = (await plugin.handle(context_of(kind, custom))).error.message
    assert message.startswith(refusal) and "fewer or smaller workers" in message and message.endswith("not available")


@pytest.mark.parametrize(
    ("kind", "custom", "problem"),
    [
        ("clustered-task", {"nprocPerNode": 1}, "it has 0 nodes"),
        ("spark", {"sparkConf": {"spark.driver.memory": "lots"}}, "spark.driver.memory is 'lots'"),
    ],
)
def test_a_bad_configuration_names_the_task_and_the_value(kind, custom, problem):
    with pytest.raises(PermanentPluginError, match=f"task env.fit is invalid: {problem}"):
        local_job(context_of(kind, custom).template, allocated=True)


def test_each_node_gets_its_own_folder_and_gpus_and_the_route_to_apps():
    spec = spec_of(env={}, gpus=1, job=BatchJob(name="fit", options=("--gres=gpu:1",), nodes=2))
    nodes = [("/a", {"CUDA_VISIBLE_DEVICES": "3"}), ("/b", {"CUDA_VISIBLE_DEVICES": "0"})]
    hello = Hello(name="", index=0, claim="", id="", host="", folder="/c", nodes=nodes)
    apps = AppsRoute("login", 1, "", "", "")
    requests = launch_request(spec, hello, of_server={}, credential={}, marker="", apps=apps)["nodes"]
    found = [(each["env"]["CUDA_VISIBLE_DEVICES"], each["env"]["TMPDIR"], each["apps"]) for each in requests]
    assert found == [("3", "/a/tmp", apps), ("0", "/b/tmp", apps)]
    assert ranks.FORWARDED_SIGNALS == FORWARDED_SIGNALS


def raised(node, rank, code, message):
    return Failure(node=node, rank=rank, error={"code": code, "message": message, "kind": "USER", "traceback": ""})


PEER = raised("a", 0, "RuntimeError", "[gloo/transport/tcp/pair.cc:547] Connection closed by peer")
AFTERMATH = [PEER, Failure(node="a", rank=0, code=1), Failure(node="a", code=1)]


def error_of_job(exit):
    """Rank 0 has stored its outputs."""
    record, end = Record(token="t", action=None, attempt=1, claim="c"), msgspec.convert(exit, End)
    end = with_cause(JobState(record=record), end, "FAILED") if end.needs_cause else end
    job = JobState(record=msgspec.structs.replace(record, end=end), phase=Phase.ENDED)
    exit = msgspec.structs.replace(exit_of(job.status()), always_uploads=True)
    return decide(exit, outputs=True, reported=None).error


def error_of(*failures, lost=()):
    verdict = Verdict()
    for failure in failures:
        verdict.add(failure)
    verdict.lost += lost
    error = error_of_job(verdict.end())
    return error.code, error.message


def test_a_connection_error_is_the_cause_only_if_there_is_no_other():
    assert error_of(*AFTERMATH, raised("b", 2, "KeyError", "x"), raised("b", 3, "OSError", "y")) == (
        "KeyError",
        "rank 2 on b: x",
    )
    assert error_of(*AFTERMATH, Failure(node="a", rank=1, code=3)) == (
        "ExitCode3",
        "rank 1 on a: the task's process exited with code 3",
    )
    assert error_of(*AFTERMATH) == ("RuntimeError", f"rank 0 on a: {PEER.error['message']}")


def test_a_lost_node_outweighs_whatever_the_ranks_raise():
    assert error_of(raised("a", 0, "MyError", "no answer"), lost=["b"]) == (NODE_FAILURE, "the job lost its node b")


@pytest.mark.parametrize(
    ("error", "code", "message"),
    [
        ({"message": "rank 1 on a"}, "ExitCode3", "rank 1 on a: the task's process exited with code 3"),
        ({"message": "rank 2 on b: x", "code": "KeyError", "kind": "USER"}, "KeyError", "rank 2 on b: x"),
        ({"message": "the job lost b", "code": NODE_FAILURE, "kind": "SYSTEM"}, NODE_FAILURE, "the job lost b"),
    ],
)
def test_the_report_of_a_job_that_an_earlier_release_started_is_understood(error, code, message):
    found = error_of_job({"ended_at": 1.0, "code": 3, "error": error})
    assert (found.code, found.message) == (code, message)
