"""The launch state machine as tables: a launch and an event in, changed fields and instructions out."""

import pytest
from msgspec.structs import replace

from wingbeat.machine.launch.facts import Claim, Exit, Kill
from wingbeat.machine.launch.lifecycle import (
    CANCELLED,
    Admitted,
    ClaimRead,
    CleanedUp,
    Deferred,
    Do,
    Evidence,
    KillTree,
    Launch,
    Log,
    Lost,
    On,
    RecordKill,
    Started,
    Terminate,
    recover,
    step,
)
from wingbeat.machine.protocol import LaunchSpec, ProcessState
from wingbeat.resources import ActionId
from wingbeat.scheduling.budget import OVER_BUDGET

_, WAITING, STARTING, RUNNING, EXITED, LOST = ProcessState
ACTION = ActionId("local", "p", "d", "r1", "a0")
SPEC = LaunchSpec(token="t", action=ACTION, attempt=1, interpreter="", argv=(), env={}, log_path="", memory_limit=1024)
WITH_GPU = replace(SPEC, env={"CUDA_VISIBLE_DEVICES": "1"})

PROCESS = {"pid": 7, "start": 70}
CHILD = Started(**PROCESS, at=1.0)
CLAIM, REVOKED = Claim(**PROCESS, at=1.0), Claim(pid=0, start=0, at=1.0)
EXIT = Exit(**PROCESS, code=0, started_at=0.5, ended_at=2.0, strays=False, free=1 << 30)
STRAYS, NO_ROOM = replace(EXIT, strays=True), replace(EXIT, free=4096)
ABORT = Terminate("abort", 5.0)

waiting = Launch(spec=SPEC, state=WAITING)
starting = Launch(spec=SPEC, state=STARTING)
running = Launch(spec=SPEC, state=RUNNING, started_at=1.0, **PROCESS)
ABORTED = {"killed": "abort", "terminating": True}
cancelled = replace(waiting, outcome=EXITED, reason=CANCELLED, **ABORTED)
exiting = replace(running, outcome=EXITED, exit=EXIT)
losing = replace(running, outcome=LOST, reason="why")

RUNS = {"state": RUNNING, "started_at": 1.0, **PROCESS}
CLEAN_UP = [Do.CHECK_DISK, Do.CLEAN_UP]
KILL_AND_CLEAN_UP = [Do.CHECK_DISK, KillTree(), Do.CLEAN_UP]
GIVE_UP = [Do.CHECK_DISK, Do.REVOKE_CLAIM, KillTree(), Do.CLEAN_UP]
VANISHED = "it disappeared, and its exit status is unknown"

# fmt: off
TRANSITIONS = {
    "admission writes the request, with the assigned GPUs": (
        waiting, Admitted(WITH_GPU, True),
        {"state": STARTING, "spec": WITH_GPU, "over_budget": True}, [Do.WRITE_REQUEST]),
    "a cancelled launch is not admitted": (cancelled, Admitted(SPEC), {}, []),
    "a launch is admitted once": (running, Admitted(SPEC), {}, []),
    "a full disk requeues it": (
        starting, Deferred("full"), {"state": WAITING, "note": "it cannot be started now: full"}, [Do.REQUEUE]),
    "a lost launch is not requeued": (replace(starting, outcome=LOST), Deferred("full"), {}, []),
    "the fork follows the request": (starting, On.REQUEST_WRITTEN, {}, [Do.FORK]),
    "a killed launch is not forked": (
        replace(starting, **ABORTED), On.REQUEST_WRITTEN, {}, [Do.REVOKE_CLAIM, Do.READ_CLAIM]),
    "a fork runs": (starting, CHILD, RUNS, []),
    "notes are logged once it runs": (
        replace(starting, note="capped", over_budget=True), replace(CHILD, note="preloaded"),
        RUNS, [Log("capped"), Log("preloaded"), Log(OVER_BUDGET)]),
    "notes are logged if the exit overtook the fork's response": (
        replace(starting, note="capped", outcome=EXITED), CHILD, RUNS, [Log("capped")]),
    "a late fork does not revive a lost launch": (replace(starting, outcome=LOST), CHILD, {}, []),
    "a refusal is explained by the claim": (running, On.REFUSED, {}, [Do.READ_CLAIM]),
    "a child that was killed before its claim leaves none to take": (
        replace(running, **ABORTED), On.REFUSED, {}, [Do.REVOKE_CLAIM, Do.READ_CLAIM]),
    "no claim means that the setup failed": (
        running, ClaimRead(None), {"outcome": LOST, "reason": "its setup failed; check its log"}, GIVE_UP),
    "a revoked claim means cancelled": (
        starting, ClaimRead(REVOKED), {"outcome": EXITED, "reason": CANCELLED}, KILL_AND_CLEAN_UP),
    "the claim of an earlier child names the tree to kill": (
        starting, ClaimRead(CLAIM),
        {"outcome": LOST, "reason": "it was started earlier, and its exit status is unknown", **PROCESS}, GIVE_UP),
    "a clean exit skips the process scan": (running, EXIT, {"outcome": EXITED, "exit": EXIT}, CLEAN_UP),
    "an exit may precede the fork's response": (starting, EXIT, {"outcome": EXITED, "exit": EXIT, **PROCESS}, CLEAN_UP),
    "strays are killed": (running, STRAYS, {"outcome": EXITED, "exit": STRAYS}, KILL_AND_CLEAN_UP),
    "a terminated tree is always scanned": (
        replace(running, **ABORTED), EXIT, {"outcome": EXITED, "exit": EXIT}, KILL_AND_CLEAN_UP),
    "the disk was full at the exit": (
        running, NO_ROOM, {"outcome": EXITED, "exit": NO_ROOM, "disk_full": True}, CLEAN_UP),
    "the disk is full at the cleanup": (losing, On.DISK_FULL, {"disk_full": True}, []),
    "a queued launch is cancelled without a signal": (
        waiting, ABORT, {"outcome": EXITED, "reason": CANCELLED, **ABORTED},
        [RecordKill("abort", 5.0), Do.REVOKE_CLAIM, Do.RELEASE]),
    "a queued launch is cancelled once": (cancelled, ABORT, {}, []),
    "a starting launch loses its claim before the kill": (
        starting, ABORT, ABORTED,
        [RecordKill("abort", 5.0), Log("terminating: abort"), Do.REVOKE_CLAIM, Do.AWAIT_FORK, KillTree(5.0),
         Do.AWAIT_EXIT]),
    "a kill is recorded before the first signal": (
        running, ABORT, ABORTED, [RecordKill("abort", 5.0), Log("terminating: abort"), KillTree(5.0), Do.AWAIT_EXIT]),
    "a second kill keeps the first reason, and has its own grace period": (
        replace(running, **ABORTED), Terminate("shutdown", 1.0),
        {}, [Log("terminating: shutdown"), KillTree(1.0), Do.AWAIT_EXIT]),
    "a launch over its memory limit gets no grace period": (
        running, On.OUT_OF_MEMORY, {"terminating": True, "out_of_memory": True},
        [RecordKill("out of memory", out_of_memory=True), Log("killed: out of memory (limit 1 KiB)"), KillTree(),
         Do.AWAIT_EXIT]),
    "a host that kills one of its processes ends a launch, and is named": (
        running, On.HOST_OUT_OF_MEMORY, {"terminating": True, "out_of_memory": True, "host_ran_out": True},
        [RecordKill("host out of memory", out_of_memory=True), Log("killed: this machine ran out of memory"),
         KillTree(), Do.AWAIT_EXIT]),
    "the watchdog leaves a terminating launch alone": (replace(running, **ABORTED), On.OUT_OF_MEMORY, {}, []),
    "a lost launch loses its claim and its processes": (
        running, Lost("why"), {"outcome": LOST, "reason": "why"}, GIVE_UP),
    "the outcome is decided once": (exiting, Lost("why"), {}, []),
    "an exit during the cleanup starts no second one": (losing, EXIT, {"exit": EXIT}, []),
    "the reason is logged before the release": (losing, CleanedUp(), {}, [Log("why"), Do.RELEASE]),
    "an exit status on disk overrides lost": (
        losing, CleanedUp(EXIT), {"outcome": EXITED, "reason": "", "exit": EXIT, "started_at": 0.5}, [Do.RELEASE]),
    "the kernel's OOM kill is reported": (
        exiting, CleanedUp(out_of_memory=True), {"out_of_memory": True, "started_at": 0.5}, [Do.RELEASE]),
    "the release makes it exited": (exiting, On.RELEASED, {"state": EXITED}, []),
    "the release makes it lost": (losing, On.RELEASED, {"state": LOST}, []),
}

RECOVERIES = {
    "supervised: adopted": (Evidence(claim=CLAIM, child=CHILD, alive=True), RUNS, [Do.ADOPT]),
    "forked, before its claim: adopted": (Evidence(child=CHILD), RUNS, [Do.ADOPT]),
    "supervised, with a recorded kill: the kill is completed": (
        Evidence(claim=CLAIM, child=CHILD, kill=Kill(why="abort", grace=3.0, at=1.0)),
        RUNS | ABORTED, [Do.ADOPT, KillTree(3.0), Do.AWAIT_EXIT]),
    "an exit status: exited, even if it is still listed": (
        Evidence(claim=CLAIM, child=CHILD, exit=EXIT), {"outcome": EXITED, "exit": EXIT, **PROCESS}, CLEAN_UP),
    "an exit after an OOM kill: out of memory, not killed": (
        Evidence(claim=CLAIM, exit=STRAYS, kill=Kill(why="out of memory", out_of_memory=True, at=1.0), rebooted=True),
        {"outcome": EXITED, "exit": STRAYS, "out_of_memory": True, **PROCESS}, KILL_AND_CLEAN_UP),
    "an exit after the host ran out: still not its limit": (
        Evidence(claim=CLAIM, exit=STRAYS, kill=Kill(why="host out of memory", out_of_memory=True, at=1.0)),
        {"outcome": EXITED, "exit": STRAYS, "out_of_memory": True, "host_ran_out": True, **PROCESS}, KILL_AND_CLEAN_UP),
    "a revoked claim: cancelled": (
        Evidence(claim=REVOKED, rebooted=True), {"outcome": EXITED, "reason": CANCELLED}, [Do.RELEASE]),
    "an orphan: killed, then lost": (
        Evidence(claim=CLAIM, alive=True),
        {"outcome": LOST, "reason": "it was terminated because its supervisor is gone", **PROCESS}, GIVE_UP),
    "claimed and gone: lost": (Evidence(claim=CLAIM), {"outcome": LOST, "reason": VANISHED, **PROCESS}, GIVE_UP),
    "unclaimed after a reboot: lost": (Evidence(rebooted=True), {"outcome": LOST, "reason": VANISHED}, GIVE_UP),
}
# fmt: on


@pytest.mark.parametrize(("launch", "event", "changes", "instructions"), TRANSITIONS.values(), ids=TRANSITIONS)
def test_transition(launch, event, changes, instructions):
    assert step(launch, event) == (replace(launch, **changes), instructions)


@pytest.mark.parametrize(("evidence", "fields", "instructions"), RECOVERIES.values(), ids=RECOVERIES)
def test_recovery(evidence, fields, instructions):
    assert recover(SPEC, evidence) == (Launch(spec=SPEC, **fields), instructions)


def test_a_launch_that_never_started_is_not_recovered():
    assert recover(SPEC, Evidence()) is None


@pytest.mark.parametrize("outcome", [EXITED, LOST])
def test_no_event_changes_a_terminal_state_or_causes_work(outcome):
    launch = replace(running, state=outcome, outcome=outcome)
    for _, event, _, _ in TRANSITIONS.values():
        after, instructions = step(launch, event)
        assert (after.state, after.outcome, instructions) == (outcome, outcome, []), event
