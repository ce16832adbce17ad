"""Finds the work that a task's process has of its own. Whatever it does not recognize counts as work.

It reads other threads' state without locks, so a caller must see the same answer more than once.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import gc
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Container, Iterator
from importlib import import_module
from pathlib import Path
from types import FrameType
from typing import Any

BUSY = "it is running code of its own"
_SYNCHRONIZATION = ("asyncio.locks", "asyncio.queues", "asyncio.taskgroups")
_PR_SET_CHILD_SUBREAPER = 36


def adopt_orphans() -> None:
    """Make processes that detach themselves children of this one, so that they are seen."""
    if sys.platform == "linux":
        with contextlib.suppress(ImportError):
            import_module("ctypes").CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def own_work(exempt: Container[object]) -> str:
    """What would be lost if the process ended now; empty if nothing. `exempt` has the threads, asyncio tasks,
    timers and transports that the caller accounts for."""
    try:
        found = [*_subprocesses(), *_threads(exempt)]
    except RuntimeError:  # A collection changed while it was read.
        return BUSY
    except Exception as error:
        return f"its state cannot be inspected ({type(error).__name__}: {error})"
    if signal.getitimer(signal.ITIMER_REAL)[0]:
        found.append("it has set an alarm signal")
    return next((each for each in found if each != BUSY), BUSY if found else "")


def _subprocesses() -> Iterator[str]:
    if hasattr(os, "waitid"):  # macOS has it from Python 3.13.
        try:
            os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        except ChildProcessError:
            return
    # The helpers of multiprocessing outlive its pools. Only the fork server's children do work.
    server = getattr(getattr(sys.modules.get("multiprocessing.forkserver"), "_forkserver", None), "_forkserver_pid", 0)
    tracker = getattr(
        getattr(sys.modules.get("multiprocessing.resource_tracker"), "_resource_tracker", None), "_pid", 0
    )
    for pid, parent, state, name in _processes():
        if parent in (os.getpid(), server or -1) and pid not in (server, tracker) and not state.startswith("Z"):
            yield f"it has a subprocess ({name})"


def _processes() -> Iterator[tuple[int, int, str, str]]:
    """The ID, parent, state and name of each process."""
    if not Path("/proc/self/stat").exists():
        command = ("/bin/ps", "-A", "-o", "pid=", "-o", "ppid=", "-o", "stat=", "-o", "comm=")
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, errors="replace") as ps:
            lines = [line.split(None, 3) for line in ps.communicate()[0].splitlines()]
        if not lines:
            raise OSError("ps lists no processes")
        for pid, parent, state, *name in lines:
            if int(pid) != ps.pid:
                yield int(pid), int(parent), state, Path(*name).name
        return
    for path in Path("/proc").glob("[0-9]*/stat"):
        try:
            head, _, tail = path.read_text(errors="replace").rpartition(") ")
        except OSError:
            continue
        state, parent, *_ = tail.split()
        yield int(path.parent.name), int(parent), state, head.partition("(")[2]


def _threads(exempt: Container[object]) -> Iterator[str]:
    threads = {thread.ident: thread for thread in threading.enumerate()}
    for ident, frame in sys._current_frames().items():
        thread = threads.get(ident)
        if thread in exempt or _is(frame, "concurrent.futures.thread", "_worker"):
            continue
        if type(thread).__module__ == "tqdm._monitor":  # It only redraws bars, and outlives them.
            continue
        caller = frame.f_back
        if caller and _is(frame, "selectors", "select") and _is(caller, "asyncio.base_events", "_run_once"):
            yield from _loop(caller.f_locals["self"], exempt)
        elif caller and _is(frame, "threading", "wait") and _is(caller, "concurrent.futures._base", "result"):
            if caller.f_locals["timeout"] is not None:
                yield f"it has a timeout{_place(_stack(frame))}"
            elif not _is_in_progress(caller.f_locals["self"]):
                yield BUSY
        elif _is(frame, "asyncio.runners", "run") or frame.f_globals.get("__name__") == "uvloop":
            yield "it runs an event loop that cannot be inspected, such as uvloop"
        elif thread is threading.main_thread() or (thread and thread.name.startswith(("sync-executor", "asyncio_"))):
            yield BUSY
        else:
            yield f"it has a thread ({thread.name if thread else 'started by native code'})"


def _loop(loop: Any, exempt: Container[object]) -> Iterator[str]:
    if loop._ready:
        yield BUSY
    for task in asyncio.all_tasks(loop):
        waiter = task._fut_waiter  # type: ignore[attr-defined]
        if waiter is None or waiter.done():
            yield BUSY
        elif task not in exempt and not _is_internal(waiter):
            frames = _awaiting(task.get_coro())
            if frames and _is(frames[0], "asyncio.tasks", "sleep"):
                yield f"it has a timer (asyncio.sleep{_place(frames)})"
            elif frames and _is(frames[0], "asyncio.tasks", "wait_for"):
                continue  # Its timer is reported below.
            elif not (frames and _synchronizes(frames[0])):
                yield f"it awaits something other than a task, condition, run or durable sleep{_place(frames)}"
    if any(not timer.cancelled() and timer not in exempt for timer in list(loop._scheduled)):
        yield "it has a timer, such as the timeout of asyncio.wait_for"
    callbacks = (handle._callback for key in loop._selector.get_map().values() for handle in key.data if handle)
    # The loop and the SDK's HTTP client each have a socket through which other threads wake the loop.
    others = (each for each in callbacks if each != loop._read_from_self and type(each).__name__ != "LoopWaker")
    owners = (getattr(each, "__self__", None) for each in others)
    if any(not (isinstance(each, asyncio.Transport) and each in exempt) for each in owners):
        yield "it is listening on a socket or pipe"


def _is_internal(future: Any) -> bool:
    """Whether only a task or a thread completes it, which are inspected in turn."""
    if isinstance(future, asyncio.Task):
        return True
    if hasattr(future, "_children"):  # gather
        return all(child.done() or _is_internal(child) for child in future._children)
    for callback, _ in future._callbacks or ():
        if source := _captured(callback, "_call_check_cancel", "source"):  # wrap_future
            return _is_in_progress(source)
        if inner := _captured(callback, "_outer_done_callback", "inner"):  # shield
            return _is_internal(inner)
    return False


def _is_in_progress(future: Any) -> bool:
    """Whether a thread is running it, or it follows a task of an event loop. Not while it is queued in an executor."""
    if not isinstance(future, concurrent.futures.Future) or future.done():
        return False
    callbacks = future._done_callbacks  # type: ignore[attr-defined]
    return future.running() or any(_captured(each, "_call_check_cancel", "source") for each in callbacks)


def _synchronizes(frame: FrameType) -> bool:
    """Whether the coroutine waits for other tasks, through a lock, event, queue, task group or `asyncio.wait`."""
    if _is(frame, "asyncio.tasks", "_wait"):
        return all(each.done() or _is_internal(each) for each in frame.f_locals["fs"])
    return frame.f_globals.get("__name__") in _SYNCHRONIZATION


def _captured(function: Any, name: str, variable: str) -> Any:
    if getattr(function, "__name__", "") != name:
        return None
    return function.__closure__[function.__code__.co_freevars.index(variable)].cell_contents


def _awaiting(coroutine: Any) -> list[FrameType]:
    """Its frames, innermost first."""
    frames = []
    while coroutine is not None:
        if type(coroutine).__name__ == "async_generator_asend":
            coroutine = next((each for each in gc.get_referents(coroutine) if hasattr(each, "ag_frame")), None)
        if frame := getattr(coroutine, "cr_frame", None) or getattr(coroutine, "ag_frame", None):
            frames.append(frame)
        coroutine = getattr(coroutine, "cr_await", None) or getattr(coroutine, "ag_await", None)
    return frames[::-1]


def _stack(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        frame = frame.f_back


def _is(frame: FrameType, module: str, function: str) -> bool:
    return frame.f_code.co_name == function and frame.f_globals.get("__name__") == module


def _place(frames: Iterator[FrameType] | list[FrameType]) -> str:
    """The innermost line outside the standard library."""
    for frame in frames:
        if frame.f_globals.get("__name__", "").partition(".")[0] not in sys.stdlib_module_names:
            return f" at {Path(frame.f_code.co_filename).name}:{frame.f_lineno}"
    return ""
