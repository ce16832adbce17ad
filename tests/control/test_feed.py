"""What changes reaches every watcher, whenever it comes."""

import asyncio
import datetime as dt
import time

from wingbeat.control.workflow.feed import Feed
from wingbeat.resources import ActionPhase, ActionRecord, RunId

RUN = RunId("local", "p", "d", "r1")


async def test_what_comes_in_the_moment_in_which_the_sign_of_life_is_due_is_told() -> None:
    done = ActionRecord(
        id=RUN.action("child"), parent="a0", phase=ActionPhase.SUCCEEDED, revision=7, created_at=dt.datetime.now(dt.UTC)
    )
    with Feed(None).children(RUN.action("a0")) as changes:  # type: ignore[arg-type]
        changes.can_wait = lambda child: not child.phase.terminal
        taking = asyncio.create_task(changes.take(0.01))
        await asyncio.sleep(0)
        asyncio.get_running_loop().call_later(0.01, changes.offer, done)
        time.sleep(0.02)
        assert await taking + await changes.take(0) == [done]
