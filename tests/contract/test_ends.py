"""The matrix for real, on processes, workers, containers and Slurm jobs. Each test ends all behaviours at once."""

import contextlib
import os
import re
import signal
from pathlib import Path

import psutil
import pytest
from tests.support.processes import host_pid
from tests.support.waiting import until

from wingbeat.plugins.attempt import Cause

from .conftest import BACK_ENDS, SLOW, BackEnd
from .matrix import BEHAVIOURS, expected, expected_after_sigkill, result_of_action

pytestmark = [pytest.mark.timeout(900), pytest.mark.needs("bubblewrap"), SLOW]
FORKED = ("Host", "Reusable worker", "Sandbox")
SLURM = ("Slurm job", "Reusable Slurm job")
MEMORY, FINISHED = "has lost a subprocess", "has just finished"


def on(*names):
    return pytest.mark.parametrize("chosen", [pytest.param(x, marks=BACK_ENDS[x][2]) for x in names], indirect=True)


@pytest.fixture
def chosen(request, starts_processes):
    fixture, reusable, _ = BACK_ENDS[request.param]
    return BackEnd(request.param, request.getfixturevalue(fixture), reusable)


class Victims:
    """A task for each behaviour, all ready to be ended. A worker's action has no exit of its own to wait in."""

    def __init__(self, back_end, behaviours=BEHAVIOURS, queue=""):
        self.server = server = back_end.server
        self.behaviours = [each for each in behaviours if not (back_end.reusable and each == FINISHED)]
        arguments = ("--behaviours", ",".join(self.behaviours), *(("--queue", queue) if queue else ()))
        self.run = server.start("ends", "main", *arguments, CONTRACT_REUSABLE="1" * back_end.reusable)
        ready = server.until(self.run, lambda seen: len(seen) > len(self.behaviours) and seen, 200)
        self.processes = [announced(server, self.run, each["id"]) for each in ready if each["id"] != "a0"]

    def check(self, outcomes):
        children = [each for each in self.server.finish(self.run, 400)["actions"].values() if each["parent"]]
        found = {each["group"].replace("-", " "): result_of_action(each) for each in children}
        assert found == {name: outcomes[name] for name in self.behaviours}, children


def announced(server, run, action):
    """The process ID and namespace that it has logged. The SDK would follow the log to its end."""

    def line():
        log = "".join(each.read_text() for each in server.data.glob(f"logs/*/*/*/{run}/{action}/1.log"))
        return re.search(r"ready to end ?(\d*) ?(\d*)", log)

    return until(line, 200, lambda: server.details(run), interval=0.1).groups()


@contextlib.contextmanager
def server_is(state, server):
    if state == "down" and hasattr(server, "api"):
        with server.stopped(signal.SIGKILL):
            yield
        return
    if state == "down" and hasattr(server, "cluster"):
        server.kill()
    elif state == "down":
        server.close()
        os.kill(pid := server.pid, signal.SIGKILL)
        gone([pid])
    try:
        yield
    finally:
        if state == "down":
            server.up()


def gone(pids):
    def alive():
        return [pid for pid in pids if Path(f"/proc/{pid}/cwd").exists()]

    until(lambda: not alive(), 60, alive)


def host_behaviours():
    """Without cgroups, no subprocess is killed alone."""
    return [each for each in BEHAVIOURS if each != MEMORY or os.access("/sys/fs/cgroup/memory", os.W_OK)]


@on(*FORKED)
def test_the_server_is_stopped(chosen):
    victims = Victims(chosen, host_behaviours())
    chosen.interrupt(victims.run)
    victims.check(expected(Cause.SERVER_STOPPED))


@on(*FORKED)
@pytest.mark.parametrize("server", ["up", "down"])
def test_the_zygote_is_terminated(chosen, server):
    victims = Victims(chosen, host_behaviours())
    pids = [host_pid(int(pid), int(namespace)) for pid, namespace in victims.processes]
    zygotes = {next(x for x in psutil.Process(pid).parents() if x.name() == "wingbeat-zygote") for pid in pids}
    with server_is(server, chosen.server):
        for zygote in zygotes:
            zygote.terminate()
        gone([*pids, *(zygote.pid for zygote in zygotes)])
    victims.check(expected(Cause.CANCELLED, code="ProcessKilled"))


@on(*FORKED)
@pytest.mark.parametrize("server", ["up", "down"])
def test_the_process_is_killed(chosen, server):
    victims = Victims(chosen, ["does nothing", FINISHED])
    pids = [host_pid(int(pid), int(namespace)) for pid, namespace in victims.processes]
    with server_is(server, chosen.server):
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        gone(pids)
    victims.check(expected_after_sigkill())


@on("Host", "Podman", "Slurm job")
def test_a_container_that_shuts_down_gracefully_has_not_succeeded(chosen):
    server = chosen.server
    run = server.start("ends", "container", "--name", "shuts_down")
    (child,) = server.until(run, lambda seen: [each["id"] for each in seen if each["id"] != "a0"], 200)
    announced(server, run, child)
    if chosen.name in SLURM:
        server.cluster.shell("scancel --user=user1")
    else:
        chosen.interrupt(run)

    def events():
        return "\n".join(server.details(run)["actions"][child]["each"][0]["reasons"])

    code = "JobTerminated" if chosen.name in SLURM else "ServerStopped"
    until(lambda: f"[{code}]" in events(), 60, events, interval=0.3)
    server.flyte("abort", "run", run)
    assert server.finish(run)["phase"] == "ABORTED"


@on("Host", "Podman")
def test_a_container_that_exits_with_137_was_killed(chosen):
    done = chosen.server.go("ends", "container", "--name", "killed")
    (error,) = (each["error"] for each in done["actions"].values() if each["parent"])
    assert error["code"] == "MaxSystemFailuresExceeded" and "[ProcessKilled]" in error["message"]


@on(*SLURM)
@pytest.mark.parametrize(
    ("cause", "server"),
    [(Cause.PREEMPTED, "up"), (Cause.CANCELLED, "down"), (Cause.TIME_LIMIT, "up"), (Cause.NODE_LOST, "down")],
    ids=str,
)
def test_slurm_ends_the_job(chosen, cause, server):
    """The recorded matrix has the other half of the combinations."""
    cluster = chosen.server.cluster
    cluster.shell("scancel --user=user1")  # idle pilots of other tests
    until(lambda: not cluster.jobs(), 60, cluster.jobs, interval=0.5)
    few = ["raises"] if chosen.reusable else ["raises", FINISHED]
    possible = [each for each in BEHAVIOURS if each != MEMORY or cluster.limits_memory]
    victims = Victims(chosen, few if cause is Cause.NODE_LOST else possible, queue="low")
    jobs = cluster.jobs("R")
    ids, nodes = {job["id"] for job in jobs}, sorted({job["node"] for job in jobs})
    with server_is(server, chosen.server), contextlib.ExitStack() as stack:
        if cause is Cause.PREEMPTED:
            for node in nodes:
                partition = "gpu" if node == "node3" else "main"
                cluster.shell(f"sbatch -p {partition} -w {node} --exclusive --wrap true", "user2@login")
        elif cause is Cause.CANCELLED:
            cluster.shell(f"scancel {' '.join(ids)}")
        elif cause is Cause.TIME_LIMIT:
            cluster.shell("; ".join(f"scontrol update JobId={id} EndTime=now+2" for id in ids), "root@head")
        else:
            for node in nodes:
                cluster.control("crash", node)
                stack.callback(cluster.control, "boot", node)
        until(lambda: not ids & {job["id"] for job in cluster.jobs("R")}, 120, cluster.jobs, interval=0.5)
    victims.check(expected(cause, reused=chosen.reusable, status_known=cause is not Cause.NODE_LOST))


@on("Slurm job")
def test_a_memory_kill_of_the_supervisor_is_the_tasks(chosen):
    """As under OOMKillStep, which needs cgroup v2."""
    chosen.skip_without_memory_limits()
    error = chosen.server.go("ends", "takes_its_supervisor_along")["root"]["error"]
    assert (error["code"], error["kind"]) == ("OOMKilled", "USER"), error
