"""Takes concurrency slots away from tasks whose wait could last for ever, and returns them before the wait ends.

A waiting task keeps its slots while something that it waits for is running. If all of it needs something else first,
such as a signal, the end of a pause or another task's slot, keeping them could be a deadlock. Giving them up is always
safe: the end of what the task waits for is not reported until it has them again. Running work may also depend on a
queued action in a way that no TaskAction shows, such as by polling for a file, so no task keeps them without an end.
"""

from __future__ import annotations

import asyncio
import enum
from collections.abc import Callable

from wingbeat.resources import ActionId, PluginPhase, TaskAction
from wingbeat.scheduling.limits import SlotLimit
from wingbeat.scheduling.slots import ConcurrencySlots

CHECK_AFTER = 0.1
"""Seconds from a change to the next check. Each action that the last check examined adds `_PER_ACTION`."""
_PER_ACTION = 0.0005
PATIENCE = 30.0
"""Seconds for which a task keeps its slots while what it waits for is only about to start."""
LONGEST_WAIT = 300.0
"""Seconds, summed over all its waits, for which a task keeps slots that others are queued for."""
GAVE_UP = (
    "gave up its concurrency slot to queued work during a wait; it gets the slot back before its next result, and "
    "anything that it does until then is not limited"
)


class Outlook(enum.IntEnum):
    STALLED = 0
    PENDING = 1
    """It waits for resources, a rate or a backoff."""
    RUNNING = 2
    """It runs, or waits for a slot that a running task will free."""
    BLOCKED = 3
    """It needs a slot of waiting tasks that are not its ancestors. What runs beside it may never end without it."""


class Stalls:
    """Level-based: `check_soon` may be called after any change. Nothing is stored; after a restart every running
    action counts, and the first check takes the slots of waiting ones until each limit holds."""

    def __init__(
        self,
        slots: ConcurrencySlots,
        find: Callable[[ActionId], TaskAction | None],
        is_inactive: Callable[[TaskAction], bool],
        requeue: Callable[[ActionId], None],
    ) -> None:
        """An action `is_inactive` if it does nothing until something else happens, as in a pause."""
        self._slots, self._find, self._is_inactive, self._requeue = slots, find, is_inactive, requeue
        self._holdings = slots.budget.holdings
        self._timer: asyncio.TimerHandle | None = None
        self._expiry: asyncio.TimerHandle | None = None
        self._examined, self._checked_at = 0, 0.0
        self._holders: dict[SlotLimit, Outlook] = {}
        """What `_of_holders` has found during this check."""
        self._pending_since: dict[ActionId, float] = {}
        self._delaying: set[ActionId] = set()
        """The waiting tasks that the last check left with a slot that others are queued for."""
        self._waited: dict[ActionId, float] = {}
        """For how long each task has been in `_delaying`."""
        self._warnings: dict[ActionId, str] = {}
        """For each task that has given up a slot; empty once the warning has been taken."""
        self._ending: dict[ActionId, list[ActionId]] = {}
        """Actions whose end is being written, each with its waiters, which keep their slots to work again."""
        self._withheld: dict[ActionId, ActionId] = {}
        """Actions that have ended, each with the task that must get its slots back first."""

    def withhold(self, id: ActionId) -> str:
        """Why the end of an action must not be reported yet; empty if it may. It is requeued when that changes."""
        waiters = [self._withheld[id]] if id in self._withheld else self._holdings.waits.waiters(id)
        # Only one waiter: two that share a limit of 1 could never have it at the same time.
        waiter = next(filter(self._needs_slots, waiters), None)
        if waiter is None or not self._holdings.reclaim(waiter, lambda: self._requeue(id)):
            self._ending[id] = waiters
            return ""
        self._ending.pop(id, None)
        self._withheld[id] = waiter
        self._slots.forget(id)
        self._slots.admit()
        self.check_soon()
        return self._holdings.reclaim_reason(waiter)

    def _needs_slots(self, waiter: ActionId) -> bool:
        """One that is being aborted will not work again."""
        return self._holdings.has_given_up(waiter) and not ((action := self._find(waiter)) and action.deleting)

    def is_withheld(self, id: ActionId) -> bool:
        return id in self._withheld

    def forget(self, id: ActionId) -> None:
        self._withheld.pop(id, None)
        self._ending.pop(id, None)

    def end(self, id: ActionId) -> None:
        """The action has ended or is gone."""
        self.forget(id)
        self._delaying.discard(id)
        self._waited.pop(id, None)
        self._warnings.pop(id, None)

    def take_warning(self, id: ActionId) -> str:
        """Each task gets one at most."""
        if warning := self._warnings.get(id, ""):
            self._warnings[id] = ""
        return warning

    def check_soon(self) -> None:
        if self._timer is None and self._holdings.has_limits():
            self._timer = asyncio.get_running_loop().call_later(CHECK_AFTER + self._examined * _PER_ACTION, self.check)

    def stop(self) -> None:
        for timer in filter(None, (self._timer, self._expiry)):
            timer.cancel()
        self._timer = self._expiry = None

    def _now(self) -> float:
        return asyncio.get_running_loop().time()

    def check(self) -> None:
        self.stop()
        now, known, since = self._now(), dict[ActionId, Outlook](), self._pending_since
        for holder in self._delaying:
            self._waited[holder] = self._waited.get(holder, 0.0) + now - self._checked_at
        self._checked_at, self._delaying, self._pending_since = now, set(), {}
        limits, freed, soonest = 0, False, LONGEST_WAIT
        resuming = {waiter for waiters in self._ending.values() for waiter in waiters}
        for limit, holders in self._holdings.full_limits():
            limits, waiting = limits + 1, [each for each in holders if each not in resuming]
            for holder in waiting:
                outlook, left = self._outlook(holder, known), LONGEST_WAIT - self._waited.get(holder, 0.0)
                if outlook is Outlook.PENDING:
                    self._pending_since[holder] = since.get(holder, now)
                    left = min(left, self._pending_since[holder] + PATIENCE - now)
                elif outlook is not Outlook.RUNNING:
                    left = 0.0
                if left <= 0:
                    freed |= self._give_up(holder, limit)
                elif not limit.has_lent(holder):
                    self._delaying.add(holder)
                soonest = min(soonest, left) if left > 0 else soonest
            # A lender frees nothing, but would otherwise work again above the limit when its borrower ends.
            for holder in sorted(waiting, key=limit.has_lent):
                if limit.is_exceeded():
                    freed |= self._give_up(holder, limit)
        self._examined, self._holders = limits + len(known), {}
        if freed:
            self._slots.admit()
            self.check_soon()
        if self._delaying or self._pending_since:
            self._expiry = asyncio.get_running_loop().call_later(soonest, self.check_soon)

    def _give_up(self, holder: ActionId, limit: SlotLimit) -> bool:
        frees_one = not limit.has_lent(holder)
        if (had_slots := self._holdings.give_up(holder)) and frees_one and holder not in self._warnings:
            self._warnings[holder] = GAVE_UP
            self._requeue(holder)
        return had_slots

    def _outlook(self, id: ActionId, known: dict[ActionId, Outlook]) -> Outlook:
        """The highest of the action and of all that it waits for, also indirectly. A cycle is stalled."""
        best, remaining, seen = Outlook.STALLED, [iter((id,))], set[ActionId]()
        while remaining and best is not Outlook.BLOCKED:
            if (each := next(remaining[-1], None)) is None:
                remaining.pop()
            elif each not in seen:
                seen.add(each)
                if each not in known:
                    known[each] = self._own_outlook(each)
                best = max(best, known[each])
                remaining.append(iter(self._holdings.waits.awaited(each)))
        return best

    def _of_holders(self, limit: SlotLimit) -> Outlook:
        """Of the holder that is most likely to free a slot by itself."""
        if limit not in self._holders:
            actions = (action for action, _ in limit.holders.values())
            working = (x and self._find(x) for x in actions if x is None or not self._holdings.waits.is_waiting(x))
            outlooks = (_by_phase(each) if each else Outlook.PENDING for each in working)
            self._holders[limit] = max(outlooks, default=Outlook.STALLED)
        return self._holders[limit]

    def _own_outlook(self, id: ActionId) -> Outlook:
        waits = self._holdings.waits
        if (waiter := self._withheld.get(id)) is not None:
            return Outlook.STALLED if self._holdings.has_given_up(waiter) else Outlook.RUNNING
        action = self._find(id)
        if action is None or action.is_condition or waits.is_waiting(id) or self._is_inactive(action):
            return Outlook.STALLED
        if closed := self._holdings.closed_limits(id):
            outlooks = [(self._of_holders(limit), may_borrow) for limit, may_borrow in closed]
            return Outlook.BLOCKED if (Outlook.STALLED, False) in outlooks else min(outlooks)[0]
        return _by_phase(action)


def _by_phase(action: TaskAction) -> Outlook:
    return Outlook.RUNNING if action.status.plugin_phase == PluginPhase.RUNNING.wire_name else Outlook.PENDING
