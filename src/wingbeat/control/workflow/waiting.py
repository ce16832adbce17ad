"""Reports to the engine that a task watches an action of another run. The engine's record is `scheduling/waits.py`."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Hashable, Iterable
from contextlib import aclosing
from dataclasses import dataclass

from wingbeat.resources import ActionId, ActionRecord, ActionType


@dataclass
class RunWaits:
    """Passes on the waits of `run.wait()`, which no TaskAction shows. It keeps no state. A server gives it one of its
    two fields; without either, no engine learns of those waits."""

    declare: Callable[[ActionId, Hashable, Iterable[ActionId]], None] | None = None
    """`Waits.declare` of an engine in this process."""
    record: Callable[[ActionId, ActionId], Awaitable[bool]] | None = None
    """Stores that a task waits for an action, for an engine in another process. False asks for another try."""

    async def during(
        self, task: ActionId, awaited: ActionId, records: AsyncGenerator[ActionRecord, None]
    ) -> AsyncGenerator[ActionRecord, None]:
        """Yield the `records` of `awaited`. `task` waits for that action until this generator is closed."""
        watch, store = object(), self.record
        if self.declare:
            self.declare(task, watch, [awaited])
        try:
            async with aclosing(records):
                async for record in records:
                    unfinished = not record.phase.terminal and record.action_type != ActionType.TRACE
                    if store and unfinished and await store(task, awaited):
                        store = None
                    yield record
        finally:
            if self.declare:
                self.declare(task, watch, ())
