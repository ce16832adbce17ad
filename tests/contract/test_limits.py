"""Limits, priorities, rates and pauses mean the same for processes, reusable workers, pods and jobs."""

import itertools
import json
import os
import tempfile
from pathlib import Path

import pytest
from tests.support.waiting import until

from .conftest import BACK_ENDS, SLOW

pytestmark = [pytest.mark.timeout(900)]
NAMES = ("Host", "Reusable worker", "Pod", "Reusable pod", "Slurm job", "Reusable Slurm job")
SITES = [pytest.param(name, marks=BACK_ENDS[name][2] or [SLOW]) for name in NAMES]
ONE_POOL = ("Reusable worker", "Reusable pod")
"""On Slurm, each queue has its own workers."""
BACKLOG = 9
STARTED = ("RUNNING", "SUCCEEDED")


class Site:
    """A back end, and a folder that its tasks see as `self.folder`."""

    def __init__(self, kind, server, reusable, tmp_path):
        self.kind, self.server, self.reusable = kind, server, reusable
        self.here = tmp_path if kind == "host" else Path(tempfile.mkdtemp(dir=self._shared()))
        self.here.chmod(0o777)
        self.folder = f"{server.project}/{self.here.name}" if kind == "slurm" else str(self.here)

    def _shared(self):
        return self.server.home if self.kind == "slurm" else self.server.shared

    def start(self, task, *args, options=()):
        # On Slurm, the QOS of the queue makes room scarce.
        cpu = "1" if self.kind == "slurm" else f"{600 * os.cpu_count()}m"
        mode = {"CONTRACT_REUSABLE": "1" * self.reusable, "LIMITS_CPU": cpu}
        return self.server.start("limits", task, *args, options=options, **mode)

    def finish(self, run):
        done = self.server.finish(run, 400)
        assert done["phase"] == "SUCCEEDED", done["root"]
        return done["outputs"][0] if done["outputs"] else None

    def run(self, task, *args):
        return self.finish(self.start(task, *args))

    def wingbeat(self, *args):
        if self.kind == "pod":
            return self.server.run("wingbeat", *args, "--endpoint", self.server.endpoint)
        return self.server.wingbeat(*args)

    def started(self):
        """The items that have started, in that order."""
        return [path.name for path in sorted(self.here.glob("item-*"), key=lambda path: float(path.read_text()))]

    def start_backlog(self):
        """Returns its run, when all of it is queued and the back end is full."""
        run, running = self.start("backlog", "--folder", self.folder, "--count", str(BACKLOG)), self.at_once
        self.server.until(run, lambda actions: len(actions) > BACKLOG and len(self.started()) == running, 300)
        return run

    @property
    def at_once(self):
        return 2 if self.kind == "slurm" and not self.reusable else 1

    def may_start_outside(self):
        """The pods and jobs that their scheduler would start if it had room."""
        if self.kind == "slurm":
            return [job for job in self.server.cluster.jobs("PD") if job["reason"] != "JobHeldUser"]
        if self.kind == "pod":
            pods = json.loads(self.server.api.request("GET", f"/api/v1/namespaces/{self.server.namespace}/pods"))
            pods = pods["items"]
            return [pod["metadata"]["name"] for pod in pods if not pod["spec"].get("nodeName")]
        return []

    def let_another_run_pass(self):
        """By then, whatever was going to start has."""
        self.run("nap", "--number", "0", "--seconds", "1")


@pytest.fixture(params=SITES)
def site(request, starts_processes, tmp_path):
    fixture, reusable, _ = BACK_ENDS[request.param]
    server = request.getfixturevalue(fixture)
    yield Site(fixture, server, reusable, tmp_path)
    for run in server.ask("runs", in_phase=["queued", "waiting_for_resources", "running"]):  # of a failed test
        server.flyte("abort", "run", run, check=False)


def overlaps(spans):
    return [(first, second) for first, second in itertools.pairwise(sorted(spans)) if second[0] < first[1]]


@pytest.mark.parametrize("meanwhile", [False, True], ids=["after", "while"])
def test_tasks_that_call_a_child_and_work_stay_within_their_queues_limit(site, meanwhile):
    spans = site.run("parents", *["--meanwhile"] * meanwhile)
    assert len(spans) == 3 and overlaps(spans) == []


def test_nested_tasks_in_one_full_queue_finish(site):
    assert site.run("nested") == [12, 22]


def test_two_full_queues_that_wait_for_each_other_finish(site):
    assert site.run("crosswise", "--folder", site.folder) == ["one", "another"]


def test_urgent_work_passes_a_backlog(site):
    backlog = site.start_backlog()
    urgent = site.start("item", "--folder", site.folder, "--name", "item-urgent", options=("--queue", "urgent"))
    own_worker = site.kind == "slurm" and site.reusable  # Each Slurm queue has its own.
    phases = STARTED if own_worker else ("WAITING_FOR_RESOURCES", *["QUEUED"] * (site.kind == "pod"))
    site.server.until(urgent, lambda actions: actions[0]["phase"] in phases, 300)
    (site.here / "go").touch()
    site.finish(urgent)
    site.finish(backlog)
    # What is pending in Slurm or Kubernetes is ahead, and so may be what starts along with it.
    ahead = 1 if site.reusable or site.kind == "host" else 5
    assert site.started().index("item-urgent") <= ahead, site.started()


@pytest.mark.parametrize("site", [each for each in SITES if each.values[0] in ONE_POOL], indirect=True)
def test_an_action_that_waits_for_a_worker_holds_no_slot_of_its_queue(site):
    backlog = site.start_backlog()
    waiting = site.start("item", "--folder", site.folder, "--name", "item-one", options=("--queue", "one"))
    site.server.until(waiting, lambda actions: actions[0]["phase"] == "WAITING_FOR_RESOURCES", 300)
    site.finish(site.start("nap", "--number", "0", "--seconds", "0", options=("--queue", "one")))
    assert "item-one" not in site.started()
    (site.here / "go").touch()
    site.finish(waiting)
    site.finish(backlog)


def test_nothing_starts_during_a_pause_even_if_the_back_end_has_room(site):
    run = site.start_backlog()
    before = site.started()
    site.wingbeat("pause", "--queue", "backlog")
    try:
        until(lambda: not site.may_start_outside(), 60, site.may_start_outside, interval=0.5)
        (site.here / "go").touch()
        site.server.until(run, lambda actions: sum(x["phase"] == "SUCCEEDED" for x in actions) >= len(before), 300)
        site.let_another_run_pass()
        assert site.started() == before
    finally:
        site.wingbeat("resume", "--queue", "backlog")
    site.finish(run)
    assert len(site.started()) == BACKLOG


def test_after_a_pause_actions_start_by_priority(site):
    run = site.start("ranks", "--folder", site.folder, options=("--max-action-concurrency", "2"))
    site.server.until(run, lambda actions: len(actions) == 7, 300)
    site.wingbeat("pause", f"default/development/{run}")
    (site.here / "go").touch()
    site.server.until(run, lambda actions: any(each["phase"] == "SUCCEEDED" for each in actions), 300)
    site.let_another_run_pass()
    assert site.started() == []
    site.wingbeat("resume", f"default/development/{run}")
    site.finish(run)
    assert [name.split("-")[1] for name in site.started()] == ["high", "high", "low", "low"]


def test_each_key_of_a_queue_has_its_own_limit(site):
    spans = site.run("keys", "--folder", site.folder)
    assert overlaps(spans[:2]) == overlaps(spans[2:]) == [] and overlaps(spans)


def test_a_queue_starts_no_more_than_its_rate(site):
    delays = site.run("rated", "--count", "8")
    assert len(delays) == 8 and all(delay >= number - 0.1 for number, delay in enumerate(delays)), delays


@pytest.mark.parametrize("way", ["calls", "runs"])
def test_a_deployed_task_stays_within_its_queues_limit_however_it_is_started(site, way):
    mode = {"CONTRACT_REUSABLE": "1" * site.reusable}
    site.server.flyte("deploy", "queued.py", "device", **mode)
    spans = site.finish(site.server.start("queued", way, **mode))
    assert len(spans) == 4 and overlaps(spans) == []


def test_the_queue_of_a_run_does_not_lift_the_limit_of_its_task(site):
    mode = {"CONTRACT_REUSABLE": "1" * site.reusable}
    site.wingbeat("pause", "--server")
    try:
        runs = [site.server.start("queued", "exclusive", options=("--queue", x), **mode) for x in ("low", "high")]
    finally:
        site.wingbeat("resume", "--server")
    assert overlaps([site.finish(run) for run in runs]) == []
