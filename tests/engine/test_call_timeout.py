"""A call that takes too long ends alone; whoever waited for it goes on."""

import asyncio

import pytest

from wingbeat.engine.call_timeout import CallTimedOut, CallTimeout


async def hangs() -> None:
    await asyncio.Event().wait()


async def takes_no_notice() -> str:
    try:
        await hangs()
    except asyncio.CancelledError:
        return "done all the same"
    return ""


async def test_who_waited_for_a_call_that_took_no_notice_of_its_end_can_wait_for_the_next() -> None:
    patience = CallTimeout(0.01)
    task = asyncio.current_task()
    assert await patience.wait(takes_no_notice(), task) == "done all the same"
    with pytest.raises(CallTimedOut):
        await patience.wait(hangs(), task)
