"""The engine's admission and its budget, in this process: a server would need too long for 100,000 runs."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Sequence

from benchmarks.engine import Noop, action_of
from benchmarks.table import Row
from wingbeat.engine import read_state
from wingbeat.engine.admission import Admission, Backend
from wingbeat.plugins.state import Current
from wingbeat.resources import ActionId, RunId, TaskAction
from wingbeat.resources.taskaction import ANNOTATION_QUEUE
from wingbeat.scheduling.budget import Capacity, Queue

QUEUES = {"narrow": Queue(limit=8), "keyed": Queue(limit=8, key_limit=1)}
RUN_LIMITS = {"runs": 8, "runs/*": 1}


async def cost(count: int, queue_of: Callable[[int], str]) -> float:
    """Milliseconds of CPU to queue a run, with all others, and later to admit and release it."""
    actions: dict[ActionId, TaskAction] = {}
    for number in range(count):
        action, _ = action_of(RunId("local", "default", "development", f"r{number}"), "a0")
        action.metadata.annotations[ANNOTATION_QUEUE] = queue_of(number)
        actions[action.id] = action
    requeued: deque[ActionId] = deque()
    admission = Admission(Backend(capacity=Capacity(queues=QUEUES)), RUN_LIMITS, actions.get, requeued.append)
    admission.start()
    plugin = Current(Noop())  # as the registry gives it to the engine

    def admitted(action: TaskAction) -> bool:
        state = read_state(action)
        return not (admission.hold_reason(action, state) or admission.acquire(action, state, plugin))

    begin = time.thread_time()
    for action in actions.values():
        admission.on_watch_event(None, action)
        if admitted(action):
            requeued.append(action.id)
    while requeued:
        if (next_up := actions.get(requeued.popleft())) and admitted(next_up):
            admission.on_watch_event(actions.pop(next_up.id), None)
    seconds = time.thread_time() - begin
    admission.stop()
    if actions:
        raise RuntimeError(f"{len(actions)} of {count} runs were never admitted")
    return seconds / count * 1000


def rows(sizes: Sequence[int]) -> list[Row]:
    """Each size beside the one before it, up to ten times the largest. Ten runs share a key."""
    sizes, found = [*sizes, 10 * sizes[-1]], []
    cases: dict[str, Callable[[int], str]] = {
        "": lambda number: "narrow",
        " with {keys:,} keys": lambda number: f"keyed/{number // 10}",
        " with {keys:,} keys of a run limit": lambda number: f"runs/{number // 10}",
    }
    for text, queue_of in cases.items():
        costs = [asyncio.run(cost(size, queue_of)) for size in sizes]
        for index, size in enumerate(sizes[1:]):
            what = f"admit, without a server, {size:,} runs{text.format(keys=size // 10)}"
            found.append(
                Row(what, "ms of CPU/item", [costs[index + 1]], [costs[index]], f"{sizes[index]:,} runs", "<= 2")
            )
    return found
