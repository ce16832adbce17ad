"""The rules of replicas, without any."""

from __future__ import annotations

import pytest

from wingbeat.apps.backend import Scale
from wingbeat.apps.local.backoff import CrashLoopBackoff
from wingbeat.apps.local.endings import Ending
from wingbeat.apps.local.plan import Member, Plan, View, plan

BROAD = Scale(minimum=0, maximum=10)


def members(*given: tuple[str, int, bool]) -> tuple[Member, ...]:
    return tuple(
        Member(name=name, revision=revision, ready=ready, born=float(age))
        for age, (name, revision, ready) in enumerate(given)
    )


@pytest.mark.parametrize(
    ("view", "decided"),
    [
        pytest.param(View(wanted=1), Plan(start=(1,)), id="the first revision starts one replica"),
        pytest.param(
            View(wanted=1, members=members(("a", 1, True))),
            Plan(serving=1, count=1),
            id="it serves when that is ready",
        ),
        pytest.param(
            View(wanted=1, serving=1, count=3, wanted_scale=BROAD, members=members(("a", 1, True))),
            Plan(serving=1, count=3, start=(1, 1)),
            id="load starts more",
        ),
        pytest.param(
            View(
                wanted=1,
                serving=1,
                count=1,
                wanted_scale=BROAD,
                members=members(("a", 1, False), ("b", 1, True), ("c", 1, True)),
            ),
            Plan(serving=1, count=1, leave=("c", "a")),
            id="the oldest that is ready stays",
        ),
        pytest.param(
            View(wanted=1, serving=1, members=members(("a", 1, True))),
            Plan(serving=1, leave=("a",)),
            id="no load takes all away",
        ),
        pytest.param(
            View(wanted=1, serving=1, wanted_scale=Scale(minimum=2, maximum=4)),
            Plan(serving=1, count=2, start=(1, 1)),
            id="the minimum holds without load",
        ),
        pytest.param(
            View(wanted=2, serving=1, count=2, wanted_scale=BROAD, members=members(("a", 1, True), ("b", 1, True))),
            Plan(serving=1, count=2, start=(2, 2)),
            id="a new revision starts as many as serve, beside them",
        ),
        pytest.param(
            View(
                wanted=2,
                serving=1,
                count=2,
                wanted_scale=BROAD,
                members=members(("a", 1, True), ("b", 1, True), ("c", 2, True), ("d", 2, False)),
            ),
            Plan(serving=1, count=2),
            id="it takes over only when all are ready",
        ),
        pytest.param(
            View(wanted=2, serving=1, count=1, members=members(("a", 1, True), ("c", 2, True))),
            Plan(serving=2, count=1, leave=("a",)),
            id="the old one goes when it has taken over",
        ),
        pytest.param(
            View(wanted=2, serving=1, count=1, members=members(("a", 1, True)), held_back=frozenset([2])),
            Plan(serving=1, count=1),
            id="the old one stays when the new one has failed",
        ),
        pytest.param(
            View(wanted=2, serving=1, count=1, held_back=frozenset([2])),
            Plan(serving=1, count=1, start=(1,)),
            id="the old one is still replaced when it dies",
        ),
        pytest.param(
            View(wanted=3, serving=1, count=1, members=members(("a", 1, True), ("b", 2, False))),
            Plan(serving=1, count=1, start=(3,), leave=("b",)),
            id="a revision that was overtaken goes",
        ),
        pytest.param(
            View(serving=1, count=1, members=members(("a", 1, True))),
            Plan(leave=("a",)),
            id="a stopped app has none",
        ),
        pytest.param(
            View(wanted=2, serving=1, count=1, alone=True, members=members(("a", 1, True))),
            Plan(serving=1, count=1, start=(2,), leave=("a",)),
            id="where only one can live, the new one comes in the place of the old",
        ),
        pytest.param(
            View(wanted=2, serving=2, count=4, wanted_scale=BROAD, others=((1, 75),), members=members(("a", 1, True))),
            Plan(serving=2, count=4, start=(1, 1, 2)),
            id="revisions that share the requests have replicas by their parts",
        ),
        pytest.param(
            View(wanted=2, serving=2, count=0, others=((1, 10),), members=members(("a", 1, True), ("b", 2, True))),
            Plan(serving=2, leave=("a", "b")),
            id="they sleep together",
        ),
        pytest.param(
            View(wanted=3, serving=2, count=1, others=((1, 100),), members=members(("a", 1, True), ("b", 2, True))),
            Plan(serving=2, count=1, start=(3,)),
            id="a new revision is proved although no requests go to it",
        ),
        pytest.param(
            View(wanted=1, serving=1, count=5, alone=True, wanted_scale=BROAD),
            Plan(serving=1, count=1, start=(1,)),
            id="where only one can live, load starts no second",
        ),
    ],
)
def test_plan(view: View, decided: Plan) -> None:
    assert plan(view) == decided


def test_failures_in_a_row_are_tried_again_ever_later() -> None:
    troubles = CrashLoopBackoff()
    crashed = Ending(reason="Crashed", message="it crashed")
    pauses = []
    for _ in range(9):
        troubles.note(1, crashed, 100.0, steady=False, proven=True)
        pauses.append(troubles.next_try(100.0))
    assert pauses == [None, 1, 2, 4, 8, 16, 32, 60, 60]
    troubles.note(1, crashed, 100.0, steady=True, proven=True)
    assert troubles.held_back(100.0) == frozenset()


def test_a_revision_that_never_worked_is_given_up_until_somebody_asks_for_it() -> None:
    troubles = CrashLoopBackoff()
    for _ in range(3):
        troubles.note(1, Ending(reason="Crashed", message="it crashed"), 100.0, steady=False, proven=False)
    trouble = troubles.of(1)
    assert trouble is not None
    assert (trouble.reason, trouble.message) == ("CrashLoop", "3 times in a row it crashed")
    assert troubles.held_back(1000.0) == frozenset([1])
    assert troubles.resting(101.0) and not troubles.resting(103.0)
    troubles.hope()
    assert troubles.held_back(1000.0) == frozenset()


@pytest.mark.parametrize(
    ("count", "successors", "start", "leave"),
    [
        (2, (), (1, 1), ()),
        (2, (False, False), (), ()),
        (2, (True, False), (), ("unreachable",)),
        (2, (True, True), (), ("old", "unreachable")),
        (0, (), (), ("old", "unreachable")),
    ],
)
def test_expiring_replicas_leave_one_by_one_as_their_successors_become_ready(count, successors, start, leave):
    expiring = [
        Member(name=name, revision=1, ready=name == "old", born=0.0, expiring=True) for name in ("unreachable", "old")
    ]
    new = members(*((f"new{number}", 1, ready) for number, ready in enumerate(successors)))
    view = View(wanted=1, serving=1, count=count, wanted_scale=BROAD, members=(*expiring, *new))
    assert plan(view) == Plan(serving=1, count=count, start=start, leave=leave)
