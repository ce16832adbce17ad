"""Why a job has ended, when squeue does not say. With a stand-in for Slurm."""

from unittest import mock

import pytest

from wingbeat.plugins.attempt.outcome import exit_outcome
from wingbeat.plugins.process.results import exit_of
from wingbeat.slurm import lifecycle
from wingbeat.slurm.causes import notice_seconds
from wingbeat.slurm.commands import Commands

from .stand_in import BackEnd, hurry

AT_THE_LIMIT = "slurmstepd: error: *** JOB 1 ON node1 CANCELLED AT 2027-01-01T12:00:00 DUE TO TIME LIMIT ***"


@pytest.fixture
async def jobs(tmp_path, monkeypatch):
    """The job `a` runs, and any epilog is slow."""
    hurry(monkeypatch)
    monkeypatch.setattr(lifecycle, "CAUSE_SECONDS", 0.0)
    back_end = await BackEnd(tmp_path).start()
    await back_end.launch("a")
    await back_end.until(back_end.submitted)
    await back_end.run("a")
    yield back_end
    await back_end.machine.stop()


async def terminate(jobs):
    jobs.slurm.set(jobs.id("a"), state="COMPLETING")
    await jobs.report("a", signal=15, terminated=True)


async def code(jobs):
    await jobs.until(jobs.table.jobs["a"].ended.is_set)
    return exit_outcome(exit_of(await jobs.machine.observe("a"))).error.code


@pytest.mark.parametrize("restart", [False, True])
async def test_a_slow_epilog_is_awaited(jobs, restart):
    await terminate(jobs)
    if restart:
        await jobs.machine.stop()
        await jobs.start()
    await jobs.polls()
    jobs.slurm.set(jobs.id("a"), state="TIMEOUT")
    assert await code(jobs) == "TimeLimitExceeded"


async def test_an_outage_of_the_controller_is_awaited(jobs, monkeypatch):
    monkeypatch.setattr(lifecycle, "EPILOG_SECONDS", 0.0)
    jobs.slurm.down = "Unable to contact slurm controller"
    await jobs.until(lambda: jobs.table.outage)
    await terminate(jobs)
    await jobs.polls()
    jobs.slurm.set(jobs.id("a"), state="TIMEOUT")
    jobs.slurm.down = ""
    assert await code(jobs) == "TimeLimitExceeded"


@pytest.mark.parametrize("source", ["reason", "sacct", "output", "deadline"])
async def test_any_sign_of_the_time_limit_ends_the_wait_for_the_epilog(jobs, source):
    record = jobs.table.jobs["a"].record
    if source == "reason":
        jobs.slurm.set(record.id, reason="TimeLimit")
    elif source == "sacct":
        jobs.slurm.sacct[record.id] = "TIMEOUT"
    elif source == "output":
        jobs.file("a", ".out").write_text(AT_THE_LIMIT)
    else:
        jobs.amend("a", deadline=record.started_at)
    await terminate(jobs)
    assert await code(jobs) == "TimeLimitExceeded"


async def test_slurms_word_outweighs_a_deadline_that_may_have_been_extended(jobs):
    record = jobs.table.jobs["a"].record
    jobs.amend("a", deadline=record.started_at)
    jobs.slurm.sacct[record.id] = "CANCELLED by 0"
    await terminate(jobs)
    assert await code(jobs) == "JobTerminated"


async def test_an_epilog_that_hangs_does_not_hold_the_task_for_ever(jobs, monkeypatch):
    monkeypatch.setattr(lifecycle, "EPILOG_SECONDS", 0.0)
    await terminate(jobs)
    assert await code(jobs) == "JobTerminated"


@pytest.mark.parametrize("state", ["RUNNING", "COMPLETING"])
async def test_a_job_without_a_supervisor_ends_although_slurm_never_ends_it(jobs, monkeypatch, state):
    for name in ("SILENT_SECONDS", "CANCEL_SECONDS", "EPILOG_SECONDS"):
        monkeypatch.setattr(lifecycle, name, 0.05)
    jobs.slurm.cancel = mock.AsyncMock()
    jobs.slurm.set(jobs.id("a"), state=state)
    assert await code(jobs) == ("NodeFailure" if state == "RUNNING" else "JobLost")
    await jobs.until(lambda: state == "COMPLETING" or jobs.slurm.cancel.called)


@pytest.mark.parametrize(
    ("option", "expected"),
    [
        ("--signal=TERM@300", "TimeLimitExceeded"),
        ("--signal=B:15@300", "TimeLimitExceeded"),
        ("--signal=SIGTERM", "JobTerminated"),
        ("--signal=USR1@300", "JobTerminated"),
    ],
)
async def test_a_sigterm_that_announces_the_time_limit_counts_as_the_limit(jobs, option, expected):
    record = jobs.table.jobs["a"].record
    jobs.amend("a", deadline=record.started_at + 340, notice=notice_seconds(["--time=60", option]))
    await terminate(jobs)
    jobs.slurm.set(record.id, state="FAILED")
    assert await code(jobs) == expected


@pytest.mark.parametrize("lost_nodes", [(), ("node2",)], ids=["one node", "several"])
@pytest.mark.parametrize(
    "output",
    [
        "srun: error: node2: task 1: Out Of Memory",
        "slurmstepd: error: Detected 1 oom_kill event in StepId=1.0. Some of the step tasks have been OOM Killed.",
    ],
)
async def test_a_memory_kill_of_the_supervisor_is_the_tasks(jobs, output, lost_nodes):
    jobs.file("a", ".out").write_text(output)
    if lost_nodes:
        await jobs.report("a", code=1, lost_nodes=lost_nodes)
    jobs.slurm.set(jobs.id("a"), state="FAILED")
    assert await code(jobs) == "OOMKilled"


async def test_sacct_gives_a_failed_job_the_memory_kill_of_its_step():
    async def sacct(*command, timeout):
        rows = ("7_1|FAILED|n|a", "7_1.batch|FAILED|n|batch", "7_1.0|OUT_OF_MEMORY|n|python", "7_2|FAILED|n|a")
        return "\n".join([*rows, "7_2.0|FAILED|n|python", "8|TIMEOUT|n|b"])

    commands = Commands()
    commands._output = sacct
    rows = await commands.accounted({"7_1": "a", "7_2": "a", "8": "b"})
    assert [rows[id].state for id in ("7_1", "7_2", "8")] == ["OUT_OF_MEMORY", "FAILED", "TIMEOUT"]
