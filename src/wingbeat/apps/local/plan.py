"""What to do next for one app: pure rules from what shall be and what is to replicas to start and to let go.

The revision that is wanted starts beside the one that serves. When as many of its replicas are ready as the app needs,
requests go to it, and only then are the old ones let go. If it does not get ready, it takes no traffic.
"""

from __future__ import annotations

import math

import msgspec

from wingbeat.apps.backend import Scale


class Member(msgspec.Struct, frozen=True, kw_only=True):
    """One living replica that has not been told to leave."""

    name: str
    revision: int
    ready: bool
    born: float
    """Seconds on any clock; only the order counts."""
    expiring: bool = False
    """It needs a successor, and stays until that is ready."""


class View(msgspec.Struct, frozen=True, kw_only=True):
    """One app as it is."""

    wanted: int = 0
    """The revision that shall serve; 0 when none shall: the app is stopped."""
    serving: int = 0
    """The one that requests go to."""
    wanted_scale: Scale = Scale()
    count: int = 0
    """How many replicas the load asks for."""
    members: tuple[Member, ...] = ()
    held_back: frozenset[int] = frozenset()
    """Revisions of which nothing is started now: they have failed, or wait until their next try."""
    others: tuple[tuple[int, int], ...] = ()
    """More revisions that requests go to, and the percentage of each; 0 for one that is reached by its tag alone."""
    alone: bool = False
    """Only one replica can live at a time: this computer cannot give each a port of its own."""


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    serving: int = 0
    """The revision that requests go to from now on."""
    count: int = 0
    """How many replicas it is to have; differs from the view's where its own bounds do."""
    start: tuple[int, ...] = ()
    """Revisions to start a replica of, each as often as it is named."""
    leave: tuple[str, ...] = ()
    """Replicas to let go."""


def plan(view: View) -> Plan:
    goals: dict[int, int] = {}
    serving, count = view.serving, view.count
    rest = 100 if view.alone else 100 - sum(percent for _, percent in view.others)
    if not view.wanted:
        serving, count = 0, 0
    elif view.serving == view.wanted:
        count = bounded(view.count, view)
        goals[view.wanted] = _part(count, rest)
    else:
        # At least one, even for an app at zero: only a replica that was ready proves the revision.
        needed = _part(max(1, bounded(view.count, view)), rest)
        ready = len([member for member in view.members if member.revision == view.wanted and member.ready])
        goals[view.wanted] = needed
        if ready >= needed:
            serving, count = view.wanted, max(1, bounded(view.count, view))
        elif view.serving and not view.alone:
            goals[view.serving] = view.count
    if serving and not view.alone:
        for revision, percent in view.others:
            goals.setdefault(revision, _part(count, percent))
    start: list[int] = []
    leave: list[str] = []
    for revision in sorted({*goals, *(member.revision for member in view.members)}):
        goal = goals.get(revision, 0)
        # Those that are ready stay, and of these the oldest: they are the warmest.
        there = sorted(
            (member for member in view.members if member.revision == revision),
            key=lambda member: (not member.ready, member.born),
        )
        expiring = [member for member in there if member.expiring]
        there = [member for member in there if not member.expiring]
        still_needed = 0 if view.alone else max(0, goal - sum(member.ready for member in there))
        leave += [member.name for member in (*there[goal:], *expiring[still_needed:])]
        if revision not in view.held_back:
            start += [revision] * (goal - len(there))
    return Plan(serving=serving, count=count, start=tuple(start), leave=tuple(leave))


def _part(count: int, percent: int) -> int:
    """Replicas of one revision among `count` of the app: all sleep together, and none is without one while others
    have some."""
    return max(1, math.ceil(count * percent / 100)) if count else 0


def bounded(count: int, view: View) -> int:
    """`count` within the bounds of the wanted revision."""
    highest = 1 if view.alone else max(1, view.wanted_scale.maximum)
    return min(max(count, view.wanted_scale.minimum), highest)
