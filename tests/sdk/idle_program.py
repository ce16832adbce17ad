"""Prints what `own_work` finds while the main thread's loop waits in each way. It needs only the standard library."""

import asyncio
import concurrent.futures
import json
import os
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


WAITS = {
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
    threading.Thread(target=inspect, args=(name, asyncio.get_running_loop())).start()
    await WAITS.get(name, recorded)()


asyncio.run(main(sys.argv[2]))
