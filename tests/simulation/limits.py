"""The limits and pauses of a seed, and the invariants of admission. Every third seed has none."""

from __future__ import annotations

import asyncio
import datetime as dt
import random
from collections.abc import Callable, Iterable

from tests.simulation.launches import Process

from wingbeat.resources import ActionEvent, ActionId, RunId
from wingbeat.resources.taskaction import ANNOTATION_QUEUE, ANNOTATION_RUN_LIMIT
from wingbeat.scheduling.budget import Queue
from wingbeat.scheduling.pauses import Pause

QUEUES = {"narrow": Queue(limit=1), "wide": Queue(limit=3, priority=1)}


class Limits:
    def __init__(self, seed: int, must: Callable[..., None], now: Callable[[], dt.datetime]) -> None:
        self.enabled = seed % 3 != 0
        self.pauses: list[Pause] = []
        """As stored: they outlive a server."""
        self._random, self._must, self._now = random.Random(f"limits {seed}"), must, now
        self._queues: dict[ActionId, str] = {}
        self._run_limits: dict[RunId, int] = {}
        self._leaves: set[ActionId] = set()
        self._created: dict[ActionId, dt.datetime] = {}

    def annotations(self, id: ActionId, *, leaf: bool) -> dict[str, str]:
        """For an action that is about to be created."""
        if not self.enabled:
            return {}
        self._created.setdefault(id, self._now())
        if leaf:
            self._leaves.add(id)
        queue = self._queues.setdefault(id, self._random.choice(("", *QUEUES)))
        limit = self._run_limits.setdefault(id.run_id, self._random.choice((0, 1, 2)))
        return {ANNOTATION_QUEUE: queue, ANNOTATION_RUN_LIMIT: str(limit)}

    async def operate(self, rough: Callable[[], bool], changed: Callable[[], None]) -> None:
        """An operator pauses and resumes runs, queues and the server, whether the server is up or not."""
        while self.enabled and rough():
            await asyncio.sleep(self._random.choice((0.005, 1.0, 15.0, 90.0)))
            if self.pauses and self._random.random() < 0.6:
                self.pauses.pop(self._random.randrange(len(self.pauses)))
            else:
                run, queue = self._random.choice([(None, ""), (None, "narrow"), *((x, "") for x in self._run_limits)])
                if all((each.run, each.queue) != (run, queue) for each in self.pauses):
                    self.pauses.append(Pause(run=run, queue=queue, since=self._now()))
            changed()
        self.pauses.clear()
        changed()

    def covering(self, id: ActionId) -> list[Pause]:
        return [x for x in self.pauses if (x.run == id.run_id if x.run else x.queue in ("", self._queues.get(id)))]

    def check_launch(self, id: ActionId, processes: Iterable[Process]) -> None:
        """Only leaves are counted: a parent whose children have ended goes on above the limit."""
        if id not in self._leaves:
            return
        others = [each.action for each in processes if each.live and each.action in self._leaves]
        queue, limit = self._queues[id], self._run_limits[id.run_id]
        in_queue = [each for each in others if self._queues[each] == queue]
        in_run = [each for each in others if each.run_id == id.run_id]
        self._must(not queue or len(in_queue) < QUEUES[queue].limit, "{} joins {} in the queue {}", id, in_queue, queue)
        self._must(not limit or len(in_run) < limit, "{} joins {} in a run with the limit {}", id, in_run, limit)

    def check_event(self, event: ActionEvent, queued_timeout: float) -> None:
        if event.error is not None and event.error.code == "QUEUED_TIMEOUT_EXCEEDED":
            for pause in self.covering(event.id):
                waited = (pause.since - self._created[event.id]).total_seconds()
                self._must(waited >= queued_timeout, "{} timed out in a pause that began after {} s", event.id, waited)
