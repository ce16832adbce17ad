"""The argument `set_waiting` of `ControlPlane`, and the watches of children that it is told of."""

from __future__ import annotations

import functools
import inspect
from collections.abc import AsyncGenerator
from contextlib import aclosing, closing
from typing import Any

from wingbeat._legacy.members import member_of
from wingbeat.control.services import ControlPlane
from wingbeat.control.workflow.watches import Watches
from wingbeat.pacing import paced
from wingbeat.resources import ActionId

_init, _children = ControlPlane.__init__, Watches.children


@member_of(ControlPlane)
@functools.wraps(_init)
def __init__(self: ControlPlane, *args: Any, set_waiting: Any = None, **options: Any) -> None:
    if set_waiting is not None:
        from wingbeat._legacy.waiting import Waiting

        given, options["run_waits"] = options.get("run_waits"), Waiting(set_waiting)
        vars(options["run_waits"]).update(vars(given) if given else {})
    _init(self, *args, **options)


_signature = inspect.signature(_init)
_released = inspect.Parameter("set_waiting", inspect.Parameter.KEYWORD_ONLY, default=None)
vars(__init__)["__signature__"] = _signature.replace(parameters=[*_signature.parameters.values(), _released])


@member_of(Watches)
@functools.wraps(_children)
def children(self: Watches, parent: ActionId) -> AsyncGenerator[Any, None]:
    is_reported = getattr(self._waiting, "set_waiting", None) is not None
    return _reported_children(self, parent) if is_reported else _children(self, parent)


async def _reported_children(watches: Any, parent: ActionId) -> AsyncGenerator[Any, None]:
    with closing(watches._waiting.open(parent)) as watch, watches._feed.children(parent) as changes:
        changes.on_record = watch.saw
        async for record in paced(await watches._records.children(parent)):
            changes.offer(record)
        async with aclosing(_children(watches, parent)) as updates:
            async for update in updates:
                yield update
