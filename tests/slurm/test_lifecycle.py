"""The life of one job, with a stand-in for Slurm: broken nodes, the jobs of earlier releases, and their logs."""

import asyncio
import json
import os
import time
from unittest import mock

import msgspec
import pytest

from wingbeat.machine import ProcessState
from wingbeat.machine.protocol import BatchJob
from wingbeat.slurm import broken_nodes, listener
from wingbeat.slurm.broken_nodes import FIRST_SECONDS, MOST_NODES, BrokenNodes
from wingbeat.slurm.commands import Row
from wingbeat.slurm.errors import Refused
from wingbeat.slurm.files import JobFiles
from wingbeat.slurm.node import link
from wingbeat.slurm.node.protocol import Hello, Server

from .stand_in import BackEnd, hurry

KIND = BatchJob(name="task", options=("--partition=main",))


@pytest.fixture
async def jobs(tmp_path, monkeypatch):
    hurry(monkeypatch)
    back_end = BackEnd(tmp_path)
    yield await back_end.start()
    await back_end.machine.stop()


async def submitted(jobs, token):
    """Returns the nodes that its job excludes."""
    await jobs.launch(token)
    await jobs.until(lambda: token in jobs.submitted())
    return jobs.slurm.options[jobs.id(token)].get("exclude")


async def break_node(jobs, node):
    await submitted(jobs, node)
    jobs.slurm.set(jobs.id(node), state="FAILED", nodes=node)
    await jobs.until(jobs.table.jobs[node].ended.is_set)
    return (await jobs.machine.observe(node)).detail


# -- broken nodes ----------------------------------------------------------------------------------------------------


async def test_a_node_on_which_a_job_failed_to_start_is_named_and_avoided(jobs):
    assert "on node1 ended as FAILED before it started the task" in await break_node(jobs, "node1")
    await break_node(jobs, "node2")
    assert await submitted(jobs, "a") == "node1,node2"


async def test_a_pending_job_says_which_nodes_it_avoids(jobs):
    await break_node(jobs, "node1")
    await submitted(jobs, "a")
    assert "It avoids node1" in (await jobs.machine.observe("a")).reason


async def test_a_task_that_fails_does_not_count_against_its_node(jobs):
    await submitted(jobs, "a")
    await jobs.run("a")
    jobs.slurm.set(jobs.id("a"), state="FAILED", nodes="node")
    await jobs.until(jobs.table.jobs["a"].ended.is_set)
    assert await submitted(jobs, "b") is None


async def test_a_job_that_slurm_refuses_with_exclusions_goes_without(jobs):
    await break_node(jobs, "node1")
    submit = jobs.slurm.submit

    async def picky(options, script):
        if "--exclude=node1" in options:
            raise Refused("Requested node configuration is not available")
        return await submit(options, script)

    jobs.slurm.submit = picky
    assert await submitted(jobs, "a") is None


async def test_a_job_that_cannot_start_with_exclusions_is_submitted_again_without(jobs):
    await break_node(jobs, "node1")
    assert await submitted(jobs, "a") == "node1"
    jobs.slurm.set(first := jobs.id("a"), reason="BadConstraints")
    await jobs.until(lambda: first not in jobs.slurm.rows and "a" in jobs.submitted())
    assert "exclude" not in jobs.slurm.options[jobs.id("a")]


async def test_a_pending_job_loses_its_expired_exclusions_and_keeps_its_place(jobs):
    await break_node(jobs, "node1")
    await submitted(jobs, "a")
    await jobs.polls()
    assert jobs.slurm.options[first := jobs.id("a")]["exclude"] == "node1"
    jobs.amend("a", avoids_until=time.time())
    await jobs.polls(4)
    assert (jobs.id("a"), jobs.slurm.options[first]["exclude"], jobs.slurm.count("exclude")) == (first, "", 1)


def test_an_exclusion_expires_and_is_longer_the_next_time():
    nodes = BrokenNodes()
    assert [nodes.add("n1", "", now) for now in (0, 1)] == [FIRST_SECONDS, 0]
    assert nodes.avoided_by(KIND, FIRST_SECONDS) == (KIND, 0)
    assert nodes.add("n1", "", FIRST_SECONDS) == 4 * FIRST_SECONDS
    assert nodes.add("n1", "", 2 * broken_nodes.LONGEST_SECONDS) == FIRST_SECONDS


def test_exclusions_join_the_users_own_and_concern_only_jobs_with_the_same_set_up():
    nodes = BrokenNodes()
    for name, setup in (("n1", ""), ("n2", "module load typo"), ("n3", None)):
        nodes.add(name, setup, 0)
    for own, expected in (("--exclude=a[1-2]", "--exclude=a[1-2],n1,n3"), ("--exclude=/file", "--exclude=/file")):
        assert nodes.avoided_by(BatchJob(name="task", options=(own,)), 1)[0].options == (expected,)


def test_only_the_latest_nodes_are_excluded():
    nodes = BrokenNodes()
    for number in range(1000):
        nodes.add(f"n{number}", "", 0)
    excluded = nodes.avoided_by(KIND, 1)[0].options[-1]
    assert excluded.count(",") + 1 == MOST_NODES and "n999" in excluded


# -- restarts and upgrades -------------------------------------------------------------------------------------------

STARTED = {"id": "7", "claim": "c", "host": "node", "started_at": 1.0}


@pytest.mark.parametrize("later", [{}, {"project": "p", "queue": "cpu", "cpus": 2.0}], ids=["0.3.0", "with quotas"])
@pytest.mark.parametrize(
    ("stored", "state"),
    [
        ({}, "PENDING"),
        (STARTED, "RUNNING"),
        (STARTED | {"end": {"ended_at": 2.0, "signal": 15, "terminated": True}}, "TIMEOUT"),
        (STARTED | {"end": {"ended_at": 2.0, "code": 0}}, "COMPLETED"),
    ],
)
async def test_the_job_of_an_earlier_release_is_adopted(jobs, stored, state, later):
    await jobs.launch("template")
    action, name = jobs.specs["template"].action, jobs.machine._files.new_name("task")
    await jobs.machine.forget("template")
    await jobs.machine.stop()
    record = {"token": "a", "action": action, "attempt": 1, "minutes": 10, "name": name} | stored | later
    (jobs.folder / "state/launches/a.json").write_bytes(msgspec.json.encode(record))
    jobs.slurm.rows["7"], calls = Row(id="7", name=name, index=0, state=state), len(jobs.slurm.calls)
    await jobs.start()
    await jobs.launch("a")
    if state == "PENDING":
        await jobs.until(jobs.submitted)
        await jobs.run("a")
    if state in ("PENDING", "RUNNING"):
        await jobs.polls()
        assert (await jobs.machine.observe("a")).state is ProcessState.RUNNING
        await jobs.report("a", code=0)
    await jobs.until(jobs.table.jobs["a"].ended.is_set)
    status = await jobs.machine.observe("a")
    assert "time limit" in status.detail if state == "TIMEOUT" else status.exit_code == 0
    assert {call[0] for call in jobs.slurm.calls[calls:]} <= {"squeue"}


async def test_a_claim_that_cannot_be_stored_is_named_and_costs_no_retry(jobs):
    await submitted(jobs, "a")
    job, writer = jobs.table.jobs["a"], mock.Mock()
    hello = Hello(name=job.record.name, index=0, claim="c", id=job.record.id, host="node", folder="")
    with mock.patch.object(jobs.machine._records, "save", side_effect=OSError(28, "No space left on device")):
        assert "No space left" in await jobs.machine._listener._greet(job, hello, writer)
        await jobs.until(lambda: "No space left" in jobs.machine.budget.reason("a"))
    await jobs.until(lambda: jobs.submitted() and hello.id not in jobs.slurm.rows)
    await jobs.run("a")
    assert not writer.write.called


# -- a supervisor's messages -----------------------------------------------------------------------------------------


async def test_a_log_is_opened_once_for_many_messages(jobs, monkeypatch):
    await submitted(jobs, "a")
    await jobs.run("a")
    monkeypatch.setattr(jobs.machine._listener, "_logs", (f"{jobs.folder}/",))
    monkeypatch.setattr(listener, "Log", opened := mock.Mock(wraps=listener.Log))
    path = jobs.folder / "a.log"
    lines = [{"event": "log", "number": n, "path": str(path), "limit": 10**6, "data": f"{n}\n"} for n in (1, 2, 2, 3)]
    await jobs.machine._listener.replay(jobs.table.jobs["a"], lines)
    assert path.read_text() == "1\n2\n3\n" and opened.call_count == 1


@pytest.fixture
def lone_link(tmp_path):
    (tmp_path / "server.json").write_text(json.dumps(Server("127.0.0.1", 1, "", "", 1.0)._asdict()))
    return link.Link(tmp_path, lambda: Hello(name="job", index=0, claim="", id="", host="", folder=""), print)


def test_a_full_backlog_drops_only_output_and_keeps_the_order(lone_link, monkeypatch):
    monkeypatch.setattr(link, "BACKLOG_BYTES", 10)
    lone_link.post(event="serving", host="node", port=1)
    for letter in "abc":
        lone_link.post(event="log", path="log", data=letter * 10)
    serving, gap, last = lone_link.undelivered()
    assert (serving["event"], last["data"]) == ("serving", "c" * 10) and "output was dropped" in gap["data"]


async def test_a_supervisor_without_a_connection_touches_its_output(lone_link, jobs, tmp_path, monkeypatch):
    monkeypatch.setattr(link, "HEARTBEAT_SECONDS", 0.05)
    monkeypatch.setattr(lone_link, "connect", mock.AsyncMock(side_effect=ConnectionRefusedError))
    (tmp_path / "job.0.out").touch()
    os.utime(tmp_path / "job.0.out", (1, 1))
    running = asyncio.create_task(lone_link.run())
    await jobs.until(lambda: JobFiles.output_time(mock.Mock(folder=tmp_path), "job", 0) > 1)
    running.cancel()
