"""The promises of docs/reference/guarantees.md, each disturbed in the same way on one machine, Slurm and Kubernetes."""

import json
import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest
from tests.purge.rounds import Folder, Prefix
from tests.support.processes import host_pid
from tests.support.result import run_name
from tests.support.waiting import until

from .conftest import NODE, SLOW, BackEnd
from .test_ends import chosen as chosen
from .test_ends import gone, on, server_is

pytestmark = [pytest.mark.timeout(900), pytest.mark.needs("bubblewrap"), SLOW]
everywhere = on("Host", "Slurm job", "Pod")
PATIENCE = 400


def stored(server):
    """The files that tasks have written, reached without Wingbeat."""
    if hasattr(server, "s3"):
        return Prefix(server.s3.store())
    return Folder(
        (server.cluster.outside(server.shared) if hasattr(server, "cluster") else server.data) / "storage/raw"
    )


def wingbeat(server, *arguments, **options):
    if hasattr(server, "api"):
        return server.run("wingbeat", *arguments, "--endpoint", server.endpoint, **options)
    return server.wingbeat(*arguments, **options)


def crash(server):
    with server_is("down", server):
        pass


class Gate:
    """The file at which a task of programs/promises.py waits, and that task's process."""

    def __init__(self, files, name):
        self._files, self.name = files, name
        self.pid = host_pid(*map(int, name.split(".")[-2:]))

    def open(self):
        self._files.damage(self.name, None)

    def kill(self):
        os.kill(self.pid, signal.SIGKILL)
        gone([self.pid])


class Run:
    """A run of programs/promises.py."""

    def __init__(self, back_end, task, *arguments, **variables):
        self.server, self._gates = back_end.server, set()
        options = [f"--env={name}={value}" for name, value in variables.items()]
        self.name = self.server.start("promises", task, *arguments, options=options)

    def until(self, condition):
        return until(condition, PATIENCE, self.details, interval=0.5)

    def details(self):
        return self.server.details(self.name)

    def events(self, action="a0"):
        return "\n".join(self.details()["actions"][action]["each"][0]["reasons"])

    def gate(self, name):
        """The next of that name, once a task has stored it."""
        files, prefix = stored(self.server), f"gate.{self.name}.{name}."
        (new,) = self.until(lambda: {x for x in files.sizes() if Path(x).name.startswith(prefix)} - self._gates)
        self._gates.add(new)
        return Gate(files, new)

    def question(self):
        """The action of the condition that waits for an answer."""
        return self.until(lambda: [x["id"] for x in self.server.actions(self.name) if x["phase"] == "PAUSED"])[0]

    def answer(self, value):
        self.server.ask("signal", run=self.name, action=self.question(), value=value)

    def finish(self):
        return self.server.finish(self.name, PATIENCE)

    def executions(self, action="a0"):
        return self.server.logs(self.name, action).split().count("executed")


@everywhere
def test_tasks_outlive_a_killed_server_and_a_parent_gets_the_result_that_came_meanwhile(chosen):
    run = Run(chosen, "pair")
    ends, runs = run.gate("ends"), run.gate("runs")
    with server_is("down", chosen.server):
        ends.open()
        if not hasattr(chosen.server, "api"):  # A pod waits for the server's bucket proxy.
            gone([ends.pid])
    runs.open()
    done = run.finish()
    assert done["outputs"] == [["ends", "runs"]], done
    assert [run.executions(action) for action in done["actions"]] == [1, 1, 1]
    assert not [action for action in done["actions"] if "system failure" in run.events(action)]


@on("Slurm job", "Pod")
def test_a_relaunch_waits_for_a_process_that_ignores_sigterm(chosen):
    server, run = chosen.server, Run(chosen, "ignores_sigterm")
    stubborn = run.gate("stubborn")

    def launches():
        if hasattr(server, "api"):
            return set(server.pods(run.name))
        return {job["id"] for job in server.cluster.jobs() if "ignores" in job["name"]}

    (first,) = launches()
    if hasattr(server, "api"):
        server.api.request("DELETE", f"/api/v1/namespaces/{server.namespace}/pods/{first}?gracePeriodSeconds=15")
    else:
        server.cluster.shell(f"scancel {first}")
    until(lambda: launches() - {first}, PATIENCE, run.details, interval=0.1)
    assert not Path(f"/proc/{stubborn.pid}/cwd").exists()
    assert run.finish()["phase"] == "SUCCEEDED"


@everywhere
def test_a_killed_writer_leaves_the_previous_file_and_runs_again(chosen):
    run = Run(chosen, "writes")
    run.gate("writer").kill()
    assert run.finish()["outputs"] == ["whole"]


@everywhere
@pytest.mark.parametrize("phase", ["FAILED", "ABORTED"])
def test_a_parent_takes_its_unfinished_descendants_along_and_no_result_changes_afterwards(chosen, phase):
    server, run = chosen.server, Run(chosen, "abandons")
    root, leaf = run.gate("root"), run.gate("leaf")
    root.open() if phase == "FAILED" else server.flyte("abort", "run", run.name)
    crash(server)

    def phases():
        return sorted(action["phase"] for action in server.actions(run.name))

    expected = sorted([phase, "SUCCEEDED", "ABORTED", "ABORTED"])
    run.until(lambda: phases() == expected)
    gone([root.pid, leaf.pid])
    server.flyte("abort", "run", run.name, check=False)
    assert (run.finish()["phase"], phases()) == (phase, expected)


@everywhere
def test_a_cache_hit_and_a_recovery_notice_a_deleted_or_truncated_file(chosen):
    server, files, key = chosen.server, stored(chosen.server), os.urandom(4).hex()

    def damage(keep):
        for name in files.sizes():
            if name.endswith(f"{key}.rows"):
                files.damage(name, keep)
        if hasattr(server, "cluster"):
            server.cluster.outwait_caches()

    first, hit = (Run(chosen, "consumes", "--key", key).finish()["outputs"] for _ in range(2))
    damage(None)
    again = Run(chosen, "consumes", "--key", key).finish()
    damage(3)
    recovered = server.finish(run_name(server.flyte("rerun", again["run"], "--recover")), PATIENCE)
    (texts,) = zip(first, again["outputs"], recovered["outputs"], strict=True)
    assert hit == first and [len(text) for text in set(texts)] == [16] * 3


@NODE
def test_in_one_namespace_a_pod_that_ends_while_the_disk_is_full_keeps_its_result(
    one_namespace, tmp_path, starts_processes
):
    server, records = one_namespace, one_namespace.data / "records"
    chosen = BackEnd("Pod", server, reusable=False)

    def move_records(*command):
        with server.stopped():
            aside = tmp_path / command[0]
            aside.mkdir()
            for each in records.iterdir():
                shutil.move(each, aside)
            subprocess.run([*command, records], check=True)
            for each in aside.iterdir():
                shutil.move(each, records)

    move_records("mount", "-t", "tmpfs", "-o", "size=128m,mode=700", "tmpfs")
    ballast = records / "ballast"
    try:
        old = Run(chosen, "step", "--name", "old").finish()["run"]
        run = Run(chosen, "step", "--name", "full", "--gated")
        gate = run.gate("full")
        with pytest.raises(OSError, match="No space left"):
            ballast.write_bytes(bytes(128 << 20))
        refused = server.flyte("create", "project", "--id", "full", "--name", "Full", check=False)
        assert "is full" in refused.flat
        gate.open()
        until(lambda: not server.pods(run.name), PATIENCE, server.log_tail, interval=0.5)
        assert "Freed" in wingbeat(server, "prune", old, "--yes").text
        ballast.unlink()
        assert (run.finish()["outputs"], run.executions()) == (["full"], 1)
    finally:
        ballast.unlink(missing_ok=True)
        move_records("umount")


@everywhere
def test_a_killed_parent_sees_the_same_results_in_the_same_order(chosen):
    run = Run(chosen, "races")
    run.gate("half")
    run.gate("slow").open()
    run.gate("root").kill()
    run.gate("root").open()
    done = run.finish()
    first, second = re.findall(r"seen: (\w+ \w+) fast slow", chosen.server.logs(run.name))
    assert (done["phase"], first) == ("SUCCEEDED", second) and "differs" not in run.events()
    steps = [id for id, action in done["actions"].items() if action["name"] == "promises.step"]
    assert [run.executions(id) for id in steps] == [1, 1]


def killed_after_its_approval(chosen, **variables):
    run = Run(chosen, "draws", **variables)
    run.answer(True)
    run.gate("root").kill()
    return run


@everywhere
def test_with_warn_a_relaunch_that_differs_is_reported_and_its_new_question_needs_a_new_answer(chosen):
    run = killed_after_its_approval(chosen, WINGBEAT_REPLAY="warn")
    run.answer(False)
    run.gate("root").open()
    assert run.finish()["outputs"] == [False]
    first, second = re.findall(r"drew (model-\w+)", chosen.server.logs(run.name))
    assert f"was '{first}', and is now '{second}'" in wingbeat(chosen.server, "why", run.name).flat


@everywhere
def test_a_relaunch_that_differs_fails_before_it_starts_anything(chosen):
    done = killed_after_its_approval(chosen).finish()
    assert (done["root"]["error"]["code"], len(done["actions"])) == ("ReplayMismatch", 3)


@everywhere
@pytest.mark.parametrize(("into", "lost"), [("variable", "the variable `rows`"), ("file", "the local file rows.txt")])
@pytest.mark.parametrize("interruption", ["kill", "retry"])
def test_a_relaunch_or_retry_that_would_lose_the_work_of_a_trace_fails(chosen, interruption, into, lost):
    run = Run(chosen, "collects", "--into", into)
    gate = run.gate("root")
    if interruption == "kill":
        gate.kill()
    else:
        gate.open()
    error = run.finish()["root"]["error"]
    assert error["code"] == "ReplayMismatch" and lost in error["message"], error


@everywhere
def test_a_relaunch_goes_on_after_a_trace_that_only_filled_a_memo(chosen):
    run = Run(chosen, "memoizes")
    run.gate("root").kill()
    run.gate("root").open()
    assert (run.finish()["outputs"], run.executions()) == ([20], 2)


@everywhere
def test_a_task_that_is_called_from_a_thread_without_the_context_is_refused(chosen):
    run = Run(chosen, "pools")
    assert (run.finish()["root"]["error"]["code"], run.executions()) == ("NoTaskContext", 0)


@everywhere
def test_a_waiting_task_has_no_process_and_continues_after_a_crash(chosen):
    run = Run(chosen, "waits", WINGBEAT_SUSPEND_AFTER="0s")
    run.until(lambda: "suspended: waiting for 1 signal" in "".join(map(str, run.details()["root"]["each"])))
    (name,) = (each for each in stored(chosen.server).sizes() if f"gate.{run.name}." in each)
    with pytest.raises(ProcessLookupError):
        host_pid(*map(int, name.split(".")[-2:]))
    crash(chosen.server)
    run.answer(True)
    assert (run.finish()["outputs"], run.executions()) == ([True], 2)


@everywhere
@pytest.mark.parametrize(("work", "reason"), [("thread", "it has a thread"), ("file", "trace download has written")])
def test_a_task_with_work_or_files_of_its_own_is_not_suspended(chosen, work, reason):
    run = Run(chosen, "waits", "--work", work, WINGBEAT_SUSPEND_AFTER="0s")
    run.question()
    run.until(lambda: f"not suspended: {reason}" in wingbeat(chosen.server, "why", run.name).flat)
    run.answer(True)
    assert (run.finish()["outputs"], run.executions()) == ([True], 1)


@everywhere
def test_a_schedule_and_a_backfill_start_one_run_for_each_time_through_crashes(chosen):
    server, past = chosen.server, ("--from", "2025-01-01T00:00", "--to", "2025-01-01T00:02", "--concurrency", "1")

    def runs():
        return server.ask("runs", task_name="ticks.tick")

    server.flyte("deploy", "promises.py", "ticks")
    try:
        until(runs, PATIENCE, server.log_tail, interval=0.2)
        crash(server)
        wingbeat(server, "backfill", "minutely", *past, "--detach")
        crash(server)
        assert "Finished: 3 succeeded" in wingbeat(server, "backfill", "minutely", *past, timeout=PATIENCE).flat
    finally:
        server.flyte("delete", "trigger", "minutely", "ticks.tick")
    times = [server.finish(run, PATIENCE)["outputs"][0] for run in runs()]
    assert len(times) == len(set(times)) > sum(each.startswith("2025") for each in times) == 3


def api(server, *arguments):
    config = f"{getattr(server, 'data_dir', server.data)}/flyte.yaml"
    return json.loads(server.run("python", "api.py", config, *arguments).out)


@everywhere
def test_a_page_token_outlasts_a_crash_and_new_runs(chosen):
    server, runs = chosen.server, [Run(chosen, "step", "--name", str(number)) for number in range(4)]
    first, token = api(server, "page")
    crash(server)
    new = Run(chosen, "step", "--name", "new")
    second, _ = api(server, "page", token)
    assert first + second == [run.name for run in reversed(runs)]
    assert {run.finish()["phase"] for run in (*runs, new)} == {"SUCCEEDED"}


@everywhere
def test_requests_beyond_the_limits_are_refused_and_the_next_is_answered(chosen):
    refusals = api(chosen.server, "limits")
    assert refusals["size"].startswith("resource_exhausted") and "1048576" in refusals["size"], refusals
    assert refusals["nesting"].startswith("invalid_argument: the body is not a CreateRunRequest"), refusals
    assert refusals["headers"] and not refusals["afterwards"], refusals
