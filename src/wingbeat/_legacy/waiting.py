"""The released record of which tasks have an open watch on an unfinished action, for `set_waiting`."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Iterable
from contextlib import aclosing, closing

from wingbeat.control.workflow.feed import News
from wingbeat.control.workflow.waiting import RunWaits
from wingbeat.resources import ActionId, ActionRecord, ActionType

SetWaiting = Callable[[ActionId, bool], None]


class Waiting(RunWaits):
    """The open watches of tasks. `set_waiting` gets each change of "it has an open watch on an unfinished action",
    once."""

    def __init__(self, set_waiting: SetWaiting | None) -> None:
        super().__init__()
        self.set_waiting = set_waiting
        self._watches: dict[ActionId, set[Watch]] = {}
        self._waits: set[ActionId] = set()

    async def during(
        self, task: ActionId, awaited: ActionId, records: AsyncGenerator[ActionRecord, None]
    ) -> AsyncGenerator[ActionRecord, None]:
        with closing(self.open(task, awaited)) as watch:
            async with aclosing(RunWaits(record=self.record).during(task, awaited, records)) as recorded:
                async for record in recorded:
                    watch.saw(record)
                    yield record

    def open(self, parent: ActionId, awaited: ActionId | None = None) -> Watch:
        """`awaited` is the watched action, unless the watch is for the children of `parent`."""
        watch = Watch(self, parent)
        if self.declare and awaited:
            self.declare(parent, watch, [awaited])
        if self.set_waiting is not None:
            self._watches.setdefault(parent, set()).add(watch)
        return watch

    def waits(self, parent: ActionId) -> bool:
        return parent in self._waits

    def _close(self, watch: Watch) -> None:
        if self.declare:
            self.declare(watch.parent, watch, ())
        rest = self._watches.get(watch.parent, set())
        rest.discard(watch)
        if not rest:
            self._watches.pop(watch.parent, None)
        self.settle(watch.parent)

    def settle(self, parent: ActionId) -> None:
        waits = any(watch.live for watch in self._watches.get(parent, ()))
        if self.set_waiting is None or waits == (parent in self._waits):
            return
        (self._waits.add if waits else self._waits.discard)(parent)
        self.set_waiting(parent, waits)


class Watch:
    """One open watch of a parent, and the children that it knows to be alive."""

    def __init__(self, waiting: Waiting, parent: ActionId) -> None:
        self.parent = parent
        self.live: set[str] = set()
        self._waiting = waiting

    def saw(self, *children: News) -> None:
        self.saw_all(children)

    def saw_all(self, children: Iterable[News]) -> None:
        for child in children:
            if child.phase.terminal or child.action_type == ActionType.TRACE:
                self.live.discard(child.id.action)
            else:
                self.live.add(child.id.action)
        self._waiting.settle(self.parent)

    def close(self) -> None:
        self.live.clear()
        self._waiting._close(self)
