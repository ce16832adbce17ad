"""A file in which the tasks of a run note what really happened, and gates that decide when they end.

`at` is always `FOLDER/LABEL`: the run's folder, and the name of one call of the program.
"""

import asyncio
import json
import os
import time
from pathlib import Path
from typing import NamedTuple

import flyte

POLL_SECONDS = 0.05


class Entry(NamedTuple):
    event: str
    label: str
    detail: object


def note(at, event, detail=""):
    at = Path(at)
    with open(at.with_name("ledger"), "a") as file:
        file.write(json.dumps([event, at.name, detail]) + "\n")


def read(folder):
    return [Entry(*json.loads(line)) for line in Path(folder, "ledger").read_text().split("\n")[:-1]]


def launched(at):
    note(at, "launch", {"pid": os.getpid(), "action": flyte.ctx().action.name})


def _waits(at, after):
    """Yields until the parent has seen the call `after`, and then while the test holds this call."""
    at = Path(at)
    while after and not any(entry[:2] == ("saw", after) for entry in read(at.parent)):
        yield
    hold = at.with_name(f"{at.name}.hold")
    if hold.exists():
        note(at, "held")
    while hold.exists():
        yield


async def work(at, after=""):
    """The body of a child or trace: one execution."""
    note(at, "start", flyte.ctx().action.name)
    for _ in _waits(at, after):
        await asyncio.sleep(POLL_SECONDS)


def work_sync(at, after=""):
    note(at, "start", flyte.ctx().action.name)
    for _ in _waits(at, after):
        time.sleep(POLL_SECONDS)


def _fails(at):
    return flyte.ctx().attempt_number == 0 and Path(f"{at}.hold").exists()


async def may_fail(at):
    """Fails the first attempt, if the test has held this label, once it is released."""
    if _fails(at):
        for _ in _waits(at, ""):
            await asyncio.sleep(POLL_SECONDS)
        raise ConnectionError("on purpose")


def may_fail_sync(at):
    if _fails(at):
        for _ in _waits(at, ""):
            time.sleep(POLL_SECONDS)
        raise ConnectionError("on purpose")


async def ask(at, prompt):
    condition = await flyte.new_condition.aio(Path(at).name, prompt=prompt, data_type=str)
    note(at, "asking", prompt)
    answer = await condition.wait.aio()
    note(at, "answered", [prompt, answer])
    return answer


def ask_sync(at, prompt):
    condition = flyte.new_condition(Path(at).name, prompt=prompt, data_type=str)
    note(at, "asking", prompt)
    answer = condition.wait()
    note(at, "answered", [prompt, answer])
    return answer
