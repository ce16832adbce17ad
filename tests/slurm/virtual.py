"""An event loop with a virtual clock, on which groups of tasks can be killed like a process."""

import asyncio
import contextvars
from types import SimpleNamespace

EPOCH = 1_800_000_000.0
_PROCESS = contextvars.ContextVar("process", default=None)


class Process:
    """The tasks that it spawns, and all that those create."""

    def __init__(self):
        self.alive, self.tasks = True, {}

    def spawn(self, work):
        context = contextvars.copy_context()
        context.run(_PROCESS.set, self)
        return context.run(asyncio.create_task, work)

    def kill(self):
        self.alive = False
        for task in list(self.tasks):
            task.cancel()


def stop_if_killed():
    """Unlike a killed process, a cancelled task still runs its `finally` blocks. They must have no effect."""
    if (process := _PROCESS.get()) and not process.alive:
        raise asyncio.CancelledError


class Loop(asyncio.BaseEventLoop):
    """Time jumps to the next timer. A call in a thread takes `latency()` before it has its effect, and again after."""

    def __init__(self, latency):
        super().__init__()
        self._now, self._latency, self.errors = 0.0, latency, []
        self._clock_resolution = 1e-6
        self._selector = SimpleNamespace(select=self._advance)
        self.clock = SimpleNamespace(monotonic=self.time, time=lambda: EPOCH + self._now)
        self.set_task_factory(self._new_task)
        self.set_exception_handler(lambda _, context: self.errors.append(context.get("exception") or context))

    def time(self):
        return self._now

    def _advance(self, seconds):
        assert seconds is not None, "every task waits for another"
        self._now += seconds

    def _process_events(self, events):
        pass

    def _write_to_self(self):
        pass

    def _new_task(self, loop, work, **options):
        task = asyncio.Task(work, loop=loop, **options)
        if process := _PROCESS.get():
            process.tasks[task] = None
            task.add_done_callback(process.tasks.pop)
        task.add_done_callback(self._check)
        return task

    def _check(self, task):
        if not task.cancelled() and task.exception():
            self.errors.append(task.exception())

    async def run_in_executor(self, executor, function, *arguments):
        await asyncio.sleep(self._latency())
        stop_if_killed()
        result = function(*arguments)
        await asyncio.sleep(self._latency())
        return result
