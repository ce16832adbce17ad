"""Submit limits, pauses and quotas of jobs, with a stand-in for Slurm."""

from unittest import mock

import pytest
from flyteidl2.core.tasks_pb2 import TaskTemplate

from wingbeat.machine import LaunchError, LaunchSpec, ProcessState
from wingbeat.machine.protocol import BatchJob
from wingbeat.plugins import Transition
from wingbeat.resources import PluginPhase
from wingbeat.scheduling.budget import Amount, Budget, Capacity, Queue
from wingbeat.slurm.claims import requested
from wingbeat.slurm.commands import Row, job_list
from wingbeat.slurm.errors import AgainstPolicy
from wingbeat.slurm.plugins import OnSlurm

from .stand_in import BackEnd, hurry

GIB = 1 << 30
QUOTA = {"p": Amount(cpus=4, memory=8 * GIB, gpus=1)}
HELD = "JobHeldUser"


def names(prefix, count):
    return [f"{prefix}{number}" for number in range(count)]


@pytest.fixture
async def jobs(tmp_path, monkeypatch):
    hurry(monkeypatch)
    back_end = BackEnd(tmp_path)
    yield await back_end.start()
    await back_end.machine.stop()


async def restart(jobs, **settings):
    await jobs.machine.stop()
    await jobs.start(**settings)


async def relaunch(jobs, *tokens):
    for token in tokens:
        await jobs.machine.launch(jobs.specs[token])


# -- submit limits ---------------------------------------------------------------------------------------------------


async def test_a_fan_out_is_one_array(jobs):
    await jobs.launch(*names("a", 50))
    assert await jobs.has(50) == names("a", 50) and jobs.slurm.count("sbatch") == 1


async def test_nothing_is_submitted_during_a_pause_when_a_submit_limit_has_room_again(jobs):
    jobs.slurm.room["main"] = 4
    await jobs.launch(*names("a", 20))
    first = await jobs.has(4)
    await jobs.run(first[0])
    jobs.pause("server")
    jobs.slurm.room["main"] = 100
    await jobs.polls(10)
    assert jobs.submitted() == first
    jobs.pause()
    assert await jobs.has(20) == names("a", 20)


@pytest.mark.parametrize("task", ["task", "another"])
async def test_urgent_jobs_get_the_next_places_under_a_submit_limit(jobs, task):
    jobs.slurm.room["main"] = 4
    await jobs.launch(*names("a", 14))
    first = await jobs.has(4)
    await jobs.launch(*names("urgent", 4), queue="urgent", run="other", task=task)
    await jobs.end(*first)
    assert await jobs.has(4) == names("urgent", 4)
    await jobs.end(*names("urgent", 4))
    assert await jobs.has(4) == ["a4", "a5", "a6", "a7"]


async def test_a_full_partition_delays_no_other(jobs):
    jobs.slurm.room["gpu"] = 1
    await jobs.launch(*names("g", 5), queue="gpu")
    await jobs.has(1)
    await jobs.launch(*names("c", 5))
    assert await jobs.has(6) == ["g0", *names("c", 5)]
    await jobs.until(lambda: jobs.machine.budget.is_queued("g4"))
    assert await jobs.reason("g4") == "waiting for Slurm to accept more jobs: QOSMaxSubmitJobPerUserLimit"


@pytest.mark.parametrize("limit", ["AssocMaxSubmitJobLimit", "QOSMaxSubmitJobPerUserLimit"])
async def test_a_limit_that_leaves_a_user_without_jobs_no_room_fails_and_names_the_options(jobs, limit):
    jobs.slurm.room["main"], jobs.slurm.limit = 0, limit
    jobs.slurm.rows["9"] = Row(id="9", name="earlier", index=0, state="COMPLETED")
    jobs.slurm._partitions["9"] = "gpu"
    await jobs.launch(*names("a", 3))
    await jobs.until(lambda: all(job.record.end for job in jobs.table.jobs.values()))
    for token in names("a", 3):
        error = jobs.table.jobs[token].record.end.error
        assert error.code == "SlurmRefused"
        assert all(word in error.message for word in (limit, "--account", "--qos", "--partition=main"))


@pytest.mark.parametrize(
    ("limit", "others"),
    [("AssocMaxSubmitJobLimit", "PENDING"), ("AssocGrpSubmitJobsLimit", ""), ("MaxSubmitJobsPerAccount", "")],
)
async def test_a_limit_that_other_jobs_may_have_filled_is_waited_for(jobs, limit, others):
    jobs.slurm.room["main"], jobs.slurm.limit = 0, limit
    if others:
        jobs.slurm.rows["9"] = Row(id="9", name="by hand", index=0, state=others)
        jobs.slurm._partitions["9"] = "main"
    await jobs.launch("a")
    await jobs.until(lambda: jobs.slurm.count("sbatch") > 3)
    jobs.slurm.room["main"] = 2
    assert await jobs.has(1) == ["a"]


async def test_a_limit_whose_last_job_has_just_ended_fails_nothing(jobs):
    jobs.slurm.room["main"], submit = 0, jobs.slurm.submit

    async def frees_the_place(options, script):
        try:
            return await submit(options, script)
        finally:
            jobs.slurm.room["main"] = 1

    jobs.slurm.submit = frees_the_place
    await jobs.launch("a")
    assert await jobs.has(1) == ["a"]


async def test_a_refusal_that_names_no_limit_delays_only_jobs_of_its_kind(jobs):
    submit = jobs.slurm.submit

    async def picky(options, script):
        if "--cpus-per-task=64" in options:
            raise AgainstPolicy("Job violates accounting/QOS policy")
        return await submit(options, script)

    jobs.slurm.submit = picky
    await jobs.launch("huge", cpus=64, queue="urgent")
    await jobs.launch("small", cpus=1)
    assert await jobs.has(1) == ["small"]


async def test_arrays_form_under_a_submit_limit(jobs):
    jobs.slurm.room["main"] = 64
    await jobs.launch(*names("a", 200))
    await jobs.has(64)
    jobs.slurm.room["main"] = 128
    assert await jobs.has(128) == names("a", 128)
    assert len({row.name for row in jobs.slurm.rows.values()}) < 32


async def test_urgent_jobs_pass_those_that_an_outage_has_delayed(jobs):
    await restart(jobs, max_jobs=3)
    await jobs.launch("first")
    await jobs.has(1)
    jobs.slurm.down = "connection refused"
    await jobs.until(lambda: jobs.table.outage)
    await jobs.launch(*names("a", 3))
    await jobs.launch(*names("urgent", 2), queue="urgent", run="other")
    assert "Slurm does not answer: connection refused" in await jobs.reason("a0")
    jobs.slurm.down = ""
    assert await jobs.has(3) == ["first", *names("urgent", 2)]


async def test_an_urgent_job_takes_the_last_place_from_one_that_is_not_submitted_yet(jobs):
    await restart(jobs, max_jobs=1)
    await jobs.launch("plain")
    await jobs.launch("urgent", queue="urgent/key")
    assert await jobs.has(1) == ["urgent"]


async def test_a_waiting_parent_does_not_count_toward_the_cap_on_jobs(jobs):
    await restart(jobs, max_jobs=1)
    await jobs.launch("parent", "child", "other")
    await jobs.has(1)
    await jobs.run("parent")
    assert "slurm_max_jobs" in await jobs.reason("child")
    child = jobs.specs["child"].action
    jobs.node.waits.begin(child, jobs.specs["parent"].action)
    assert await jobs.has(2) == ["parent", "child"]
    jobs.node.waits.end(child)
    await jobs.end("child")
    assert await jobs.has(1) == ["parent"]


async def test_a_job_that_is_aborted_while_sbatch_runs_is_cancelled(jobs):
    submit = jobs.slurm.submit

    async def slow(options, script):
        await jobs.machine.forget("a0")
        return await submit(options, script)

    jobs.slurm.submit = slow
    await jobs.launch("a0", "a1")
    assert await jobs.has(1) == ["a1"]
    await jobs.until(lambda: len(jobs.slurm.rows) == 1)


async def test_a_key_has_the_options_of_its_queue(jobs):
    await jobs.launch("a", queue="gpu/ada")
    assert "--partition=gpu" in jobs.specs["a"].job.options


# -- pauses ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("pause", "held"), [("server", 5), ("gpu", 3), ("run:r", 2)])
async def test_a_pause_holds_the_pending_jobs_that_it_covers_with_one_command(jobs, pause, held):
    await jobs.launch("running", "a0", "a1")
    await jobs.launch(*names("g", 3), queue="gpu/ada", run="other")
    await jobs.has(6)
    await jobs.run("running")
    jobs.pause(pause)
    await jobs.until(lambda: jobs.slurm.reasons()[HELD] == held)
    await jobs.has(6)
    assert " is held. paused: " in await jobs.reason("a0" if held == 2 else "g0")
    jobs.pause()
    await jobs.until(lambda: jobs.slurm.reasons()["Resources"] == 5)
    await jobs.polls()
    assert (jobs.slurm.count("hold"), jobs.slurm.count("release"), jobs.slurm.count("scancel")) == (1, 1, 0)


async def test_the_holds_of_users_and_administrators_stay(jobs):
    await jobs.launch("by-user", "by-admin", "taken-over", "ours")
    await jobs.has(4)
    jobs.slurm.set(jobs.id("by-user"), reason=HELD)
    jobs.slurm.set(jobs.id("by-admin"), reason="JobHeldAdmin")
    jobs.pause("server")
    await jobs.until(lambda: jobs.slurm.reasons()[HELD] == 3)
    jobs.slurm.set(jobs.id("taken-over"), reason="JobHeldAdmin")
    jobs.pause()
    await jobs.until(lambda: jobs.slurm.count("release"))
    await jobs.polls()
    assert [call for call in jobs.slurm.calls if call[0] == "release"] == [("release", jobs.id("ours"))]


async def test_a_new_server_releases_a_hold_only_once_the_engine_has_launched_the_job_again(jobs):
    await jobs.launch("resumed", "paused")
    await jobs.has(2)
    jobs.pause("server")
    await jobs.until(lambda: jobs.slurm.reasons()[HELD] == 2)
    await restart(jobs)
    await jobs.polls()
    assert jobs.slurm.reasons() == {HELD: 2}
    await relaunch(jobs, "resumed")
    await jobs.until(lambda: jobs.slurm.rows[jobs.id("resumed")].reason != HELD)
    assert await jobs.has(2) == ["resumed", "paused"] and jobs.slurm.reasons()[HELD] == jobs.slurm.count("sbatch") == 1


async def test_a_new_server_holds_the_jobs_of_a_paused_queue(jobs):
    await jobs.launch("g", queue="gpu")
    await jobs.launch("c")
    await jobs.has(2)
    await restart(jobs)
    jobs.pause("gpu")
    await jobs.until(lambda: jobs.slurm.reasons()[HELD])
    assert jobs.slurm.rows[jobs.id("c")].reason == "Resources"


async def test_a_hold_or_release_that_fails_is_repeated_and_is_no_outage(jobs):
    await jobs.launch("a")
    await jobs.has(1)
    for pauses, verb, reason in ((["server"], "hold", HELD), ([], "release", "Resources")):
        jobs.slurm.scontrol_error = "Socket timed out"
        jobs.pause(*pauses)
        await jobs.until(lambda verb=verb: jobs.slurm.count(verb) > 1)
        assert not jobs.table.outage
        jobs.slurm.scontrol_error = ""
        await jobs.until(lambda reason=reason: jobs.slurm.reasons()[reason])


async def test_a_job_that_starts_despite_a_pause_runs(jobs):
    await jobs.launch("a")
    await jobs.has(1)
    jobs.pause("server")
    await jobs.until(lambda: jobs.slurm.reasons()[HELD])
    await jobs.run("a")
    await jobs.polls()
    assert (await jobs.machine.observe("a")).state is ProcessState.RUNNING and not jobs.slurm.count("scancel")


async def test_a_job_that_is_submitted_as_a_pause_begins_is_held(jobs):
    submit = jobs.slurm.submit

    async def overtaken(options, script):
        jobs.pause("server")
        return await submit(options, script)

    jobs.slurm.submit = overtaken
    await jobs.launch("a")
    await jobs.until(lambda: jobs.slurm.reasons() == {HELD: 1})


@pytest.mark.parametrize("limit", ["site", "slurm_max_jobs", "quota"])
async def test_held_jobs_give_their_room_to_other_runs(jobs, limit):
    await restart(jobs, max_jobs=2 if limit == "slurm_max_jobs" else 9, quotas=QUOTA if limit == "quota" else {})
    jobs.slurm.room["main"] = 2 if limit == "site" else 9
    await jobs.launch("a0", "a1", cpus=2)
    await jobs.has(2)
    jobs.pause("run:r")
    await jobs.until(lambda: jobs.slurm.reasons()[HELD] == 2)
    await jobs.launch("b", run="other", cpus=2)
    await jobs.until(lambda: jobs.submitted() == ["b"])
    await jobs.end("b")
    jobs.pause()
    assert await jobs.has(2) == ["a0", "a1"] and jobs.slurm.reasons() == {"Resources": 2}


@pytest.mark.parametrize(
    ("limit", "pause", "by_user", "kept"),
    [(0, "run:r", False, True), (1, "run:r", False, False), (1, "run:r", True, True), (1, "cpu", False, True)],
)
async def test_a_paused_run_gives_up_a_pending_job_that_has_a_slot_of_its_queue(jobs, limit, pause, by_user, kept):
    jobs.slurm.room["main"] = 1
    await jobs.launch("pending", "queued")
    await jobs.has(1)
    if by_user:  # No poll sees this hold before the pause.
        jobs.slurm.set(jobs.id("pending"), reason=HELD)
    jobs.pause(pause)
    node = Budget(Capacity(queues={"cpu": Queue(limit)}))
    node.follow(jobs.node)
    inner = mock.Mock(handle=mock.AsyncMock(return_value=Transition(phase=PluginPhase.WAITING_FOR_RESOURCES)))

    async def reconcile():
        for token in ("queued", "pending"):
            context = mock.Mock(template=TaskTemplate(), state={"token": token}, paused="paused", queue="cpu/ada")
            await OnSlurm(inner, jobs.machine, node).handle(context)

    await reconcile()
    await jobs.polls()
    # A submission may still be on its way.
    await jobs.until(lambda: "queued" not in jobs.table.jobs or jobs.machine.budget.is_queued("queued"))
    await reconcile()
    assert await jobs.machine.tokens() == ["pending"] * kept
    await jobs.until(lambda: jobs.slurm.reasons() == ({HELD: 1} if kept else {}))


def test_the_elements_of_an_array_are_held_with_one_request():
    assert job_list(["7_10", "8", "7_2", "9_0"]) == ["7_[2,10]", "8", "9_[0]"]


# -- quotas ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("demand", [{"cpus": 3}, {"memory": 5 * GIB}, {"gpus": 1}], ids=["cpus", "memory", "gpus"])
async def test_a_quota_counts_jobs_also_after_a_restart(jobs, demand):
    await restart(jobs, quotas=QUOTA)
    await jobs.launch("a0", **demand)
    await jobs.has(1)
    await restart(jobs, quotas=QUOTA)
    await jobs.launch("a1", **demand)
    await jobs.launch("b0", "b1", project="free", **demand)
    assert await jobs.has(3) == ["a0", "b0", "b1"]
    assert (await jobs.reason("a1")).startswith("waiting for its project's quota: ")
    await relaunch(jobs, "a0")
    await jobs.end("a0")
    assert await jobs.has(3) == ["b0", "b1", "a1"]


async def test_a_job_that_exceeds_its_quota_is_refused(jobs):
    await restart(jobs, quotas=QUOTA)
    with pytest.raises(LaunchError, match="2 GPUs, but the quota of project 'p' is 1"):
        await jobs.launch("a", gpus=2)
    assert await jobs.machine.tokens() == []


async def test_a_child_exceeds_a_quota_that_its_waiting_parent_fills(jobs):
    await restart(jobs, quotas=QUOTA)
    everything = {"cpus": 4, "memory": 8 * GIB, "gpus": 1}
    await jobs.launch("parent", **everything)
    await jobs.has(1)
    await jobs.run("parent")
    await jobs.launch("child0", "child1", depth=1, **everything)
    for child in ("child0", "child1"):
        jobs.node.waits.begin(jobs.specs[child].action, jobs.specs["parent"].action)
    assert await jobs.has(2) == ["parent", "child0"]


@pytest.mark.parametrize("counted", [False, True])
async def test_quotas_can_cover_only_the_servers_node(jobs, counted):
    await restart(jobs, quotas=QUOTA, count_quotas=counted)
    await jobs.launch("a0", "a1", cpus=4)
    await jobs.has(1 if counted else 2)


@pytest.mark.parametrize(
    ("options", "cpus", "gib", "gpus"),
    [
        ("", 2, 1, 0),
        ("--nodes=1 --ntasks=1 --cpus-per-task=3 --mem=2048M --gres=gpu:2", 3, 2, 2),
        ("--nodes=2 --ntasks=2 --cpus-per-task=3 --mem=2G --gres=tmp:5,gpu:a100:2", 6, 4, 4),
        ("--nodes=2-4 --ntasks-per-node=4 --mem-per-cpu=1024 --gpus-per-task=1", 8, 8, 8),
        ("--gpus=a100:2 --cpus-per-gpu=4 --mem-per-gpu=3g", 8, 6, 2),
        ("--gres=gpu --mem=0", 2, 1, 1),
        ("--gres=gpu:1g.5gb:3 --nodes=many --mem=lots", 2, 1, 3),
    ],
)
def test_a_quota_counts_what_the_options_ask_for_or_else_what_the_task_does(options, cpus, gib, gpus):
    job = BatchJob(name="task", options=tuple(options.split()))
    spec = LaunchSpec(
        token="t", action=None, attempt=1, interpreter="", argv=(), env={}, log_path="", threads=2, memory=GIB, job=job
    )
    assert requested(spec) == Amount(cpus=cpus, memory=gib * GIB, gpus=gpus)
