"""Prints what `own_work` finds while the main thread's loop waits in each way. It needs only the standard library."""

import asyncio
import concurrent.futures
import json
import multiprocessing
import os
import pathlib
import runpy
import sys
import threading
import time

idleness = runpy.run_path(sys.argv[1])
own_work, BUSY = idleness["own_work"], idleness["BUSY"]


async def recorded():
    """Stands for a call that the server could wait for."""
    await asyncio.Event().wait()


async def in_a_group():
    async with asyncio.TaskGroup() as group:
        group.create_task(recorded())


async def listening():
    await asyncio.start_server(lambda reader, writer: None, "127.0.0.1")
    await recorded()


def on_another_loop():
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return asyncio.run_coroutine_threadsafe(recorded(), loop)


async def after_a_pool(method):
    with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context(method)) as pool:
        pool.submit(int).result()
    await recorded()


def until_the_parent_ends():
    multiprocessing.parent_process().join()


async def beside_a_process(method):
    multiprocessing.get_context(method).Process(target=until_the_parent_ends).start()
    await recorded()


def as_on_macos():
    """Before Python 3.13."""
    del os.waitid
    exists = pathlib.Path.exists
    pathlib.Path.exists = lambda path: not str(path).startswith("/proc") and exists(path)


WAITS = {
    "closed pool": lambda: after_a_pool(None),
    "closed forkserver pool": lambda: after_a_pool("forkserver"),
    "closed spawn pool": lambda: after_a_pool("spawn"),
    "forkserver process": lambda: beside_a_process("forkserver"),
    "spawn process": lambda: beside_a_process("spawn"),
    "event": recorded,
    "gather": lambda: asyncio.gather(recorded(), recorded()),
    "wait": lambda: asyncio.wait([asyncio.ensure_future(recorded())]),
    "as_completed": lambda: next(iter(asyncio.as_completed([recorded()]))),
    "shield": lambda: asyncio.shield(recorded()),
    "group": in_a_group if sys.version_info >= (3, 11) else recorded,
    "another loop": lambda: asyncio.wrap_future(on_another_loop()),
    "blocking call": lambda: asyncio.to_thread(on_another_loop().result),
    "sleep": lambda: asyncio.sleep(600),
    "wait_for": lambda: asyncio.wait_for(recorded(), 600),
    "socket": listening,
    "future": asyncio.Future,
    "gathered future": lambda: asyncio.gather(asyncio.Future()),
    "thread's future": lambda: asyncio.wrap_future(concurrent.futures.Future()),
}


def inspect(name, loop):
    deadline = time.monotonic() + 20
    while (found := own_work({threading.current_thread()})) and time.monotonic() < deadline:
        # These count as work until their thread has picked up the call.
        if found != BUSY and name not in ("another loop", "blocking call"):
            break
        time.sleep(0.01)
    if name.startswith("_"):
        delattr(loop, name)
        found = own_work({threading.current_thread()})
    print(json.dumps(found), flush=True)
    os._exit(0)


async def main(name):
    loop = asyncio.get_running_loop()
    loop.call_soon(threading.Thread(target=inspect, args=(name, loop)).start)  # When the wait has been set up.
    await WAITS.get(name, recorded)()


if __name__ == "__main__":
    if sys.argv[3:] == ["macos"]:
        as_on_macos()
    asyncio.run(main(sys.argv[2]))
