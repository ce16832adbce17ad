"""The relay between a stopped task and a terminal."""

import asyncio
import json
from types import SimpleNamespace

from wingbeat.control.workflow.prompts import Prompts, TerminalRequest
from wingbeat.resources import DEFAULT_ORG, ActionPhase, RunId
from wingbeat.sdk.replay.contract import PROMPT_KEY


class RunningRecords:
    async def get(self, action):
        return SimpleNamespace(created_by="", phase=ActionPhase.RUNNING)


async def test_a_command_that_reaches_a_restarted_server_before_its_prompt_is_delivered():
    prompts = Prompts(RunningRecords())
    terminal = asyncio.create_task(prompts.exchange(TerminalRequest("p", "d", "r", prompt="one", line="continue\n")))
    await asyncio.sleep(0)
    state = json.dumps({PROMPT_KEY: {"id": "one", "previous": "", "text": "(Pdb) "}})
    reply = await prompts.take_state(RunId(DEFAULT_ORG, "p", "d", "r").action("a0"), state)
    assert json.loads(reply)["line"] == "continue\n"
    assert await terminal is None
