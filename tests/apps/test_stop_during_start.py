"""A server that stops right after starting must not leave the app proxy behind."""

import asyncio
from unittest.mock import AsyncMock, MagicMock

from wingbeat.apps.reconciler import AppReconciler


async def test_a_back_end_that_is_still_starting_is_closed():
    entered, proceed = asyncio.Event(), asyncio.Event()

    async def start():
        entered.set()
        await proceed.wait()

    backend = MagicMock(start=start, close=AsyncMock())
    keeper = AppReconciler(None, backend, None, None, None)
    starting = asyncio.create_task(keeper.ready())
    await entered.wait()
    asyncio.get_running_loop().call_later(0.01, proceed.set)
    await keeper.close(keep=False)
    await starting
    backend.close.assert_awaited_once_with(keep=False)
