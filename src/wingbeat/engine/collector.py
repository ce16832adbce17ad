"""Garbage collection: finished runs leave the engine after a while; their records stay.

A run is collected as a whole, and only when its root is finished: a parent that is retried replays its finished
children, so nothing is collected under a live parent. Deletion goes through the same finalizer as an abort; a
finished action emits nothing on its way out.
"""

from __future__ import annotations

import asyncio
import datetime as dt
from collections.abc import Callable, Iterable, Sequence

import structlog
from prometheus_client import Counter, Histogram

from wingbeat.resources import ActionId, RunId, TaskAction
from wingbeat.stores import Conflict, Informer, NotFound, Store, Unavailable
from wingbeat.stores.selection import finalized as is_labelled

log = structlog.get_logger("wingbeat.collector")

COLLECTED = Counter(
    "wingbeat_collected_total", "Finished actions processed by garbage collection, by outcome.", ["outcome"]
)

SWEEPS = Histogram(
    "wingbeat_collection_seconds",
    "Duration of a garbage-collection sweep.",
    buckets=(0.01, 0.1, 1, 10, 60, 300),
)

INTERVAL = 60.0
PAGE = 500
PACE = 11_500
"""Actions a second that a sweep lets go of. New work has the time in between."""
DELETIONS_AT_ONCE = 8
"""Of those that are asked for one by one. Each has the engine do something more, and new work goes on beside it."""


def finished_at(action: TaskAction) -> dt.datetime | None:
    """When a terminal action reached its end; None while it is live."""
    if not action.terminal:
        return None
    times = [c.last_transition_time for c in action.status.conditions if c.status == "True" and c.last_transition_time]
    return max(times, default=None)


def finalized(action: TaskAction) -> bool:
    """Whether the action is terminal, and labelled as finalized."""
    return is_labelled(action.metadata) and action.terminal


def completed_time(at: dt.datetime) -> str:
    """The text of the label `flyte.org/completed-time`."""
    # As `strftime("%Y-%m-%d.%H-%M")`, in a tenth of the time.
    return at.astimezone(dt.UTC).isoformat(timespec="minutes")[:16].replace("T", ".").replace(":", "-")


def expired(actions: Iterable[TaskAction], *, ttl: dt.timedelta, now: dt.datetime) -> list[ActionId]:
    """The actions to collect: all of a run, once every one of them has been finished for `ttl`. In the order of their
    last change: children before their parents."""
    latest = now - ttl
    ended: list[TaskAction] = []
    kept: set[RunId] = set()
    for action in actions:
        end = finished_at(action)
        if end is None or end > latest:
            kept.add(action.id.run_id)
        elif not action.deleting:
            ended.append(action)
    ended.sort(key=lambda action: int(action.metadata.resource_version))
    return [action.id for action in ended if action.id.run_id not in kept]


class Collector:
    """Sweeps a watch cache now and then."""

    def __init__(
        self,
        store: Store,
        informer: Informer,
        *,
        ttl: dt.timedelta,
        clock: Callable[[], dt.datetime],
        interval: float = INTERVAL,
        page: int = PAGE,
    ) -> None:
        """`interval`: seconds between two sweeps, 0 for none at all. `page`: actions that go in one write; up to ten
        times as many where writes take too long to keep pace."""
        self._store = store
        self._informer = informer
        self._ttl = ttl
        self._clock = clock
        self._interval = interval
        self._page = page

    async def run(self) -> None:
        """Sweep at once and then after each interval, until cancelled."""
        while self._interval > 0:
            try:
                with SWEEPS.time():
                    count = await self.sweep()
                if count:
                    log.info("garbage-collected finished actions", count=count)
            except Unavailable as error:
                log.warning("garbage collection skipped: the store is unavailable", error=str(error))
            await asyncio.sleep(self._interval)

    async def sweep(self) -> int:
        """Let go of what has expired; returns how many."""
        # The label has minutes only: what ended in this one stays, unless nothing is to stay.
        before = completed_time(self._clock() - self._ttl) if self._ttl > dt.timedelta(0) else "~"
        versions = await self._store.expired(before)
        if versions is None:
            return await self._ask_for_all()
        return await self._remove_all(versions)

    async def _remove_all(self, versions: Sequence[str]) -> int:
        """Finalized actions need no further reconciles."""
        loop = asyncio.get_running_loop()
        begin, gone, done = loop.time(), 0, 0
        while done < len(versions):
            late = int((loop.time() - begin) * PACE) - done
            page = versions[done : done + min(max(late, self._page), 10 * self._page)]
            done += len(page)
            removed = await self._store.remove(page)
            COLLECTED.labels("deleted").inc(removed)
            gone += removed
            await asyncio.sleep(begin + done / PACE - loop.time())
        return gone

    async def _ask_for_all(self) -> int:
        """Have each deleted as on an abort, where others look after it too."""
        # In a thread: going through a hundred thousand actions would hold up everybody else.
        chosen = await asyncio.to_thread(expired, self._informer.items(), ttl=self._ttl, now=self._clock())
        slots = asyncio.Semaphore(DELETIONS_AT_ONCE)

        async def delete(id: ActionId) -> None:
            try:
                async with slots:
                    # One that is live has come since, under the name of one that went.
                    if (known := self._informer.get(id)) is None or not known.terminal:
                        return
                    await self._store.delete(id)
            except (NotFound, Conflict) as error:
                COLLECTED.labels("gone" if isinstance(error, NotFound) else "changed").inc()
            except Unavailable as error:
                COLLECTED.labels("failed").inc()
                log.debug("garbage collection postponed", run=id.run, action=id.action, error=str(error))
            else:
                COLLECTED.labels("deleted").inc()

        for first in range(0, len(chosen), self._page):
            async with asyncio.TaskGroup() as group:
                for id in chosen[first : first + self._page]:
                    group.create_task(delete(id))
        return len(chosen)
