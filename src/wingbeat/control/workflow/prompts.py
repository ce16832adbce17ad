"""Relays `pdb` between a stopped task (sdk/replay/debugger.py) and a terminal (cli/following/debugger.py)."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Annotated, Literal, TypedDict

import msgspec
from cachetools import TTLCache

from wingbeat.auth import Denied, Principal, Role, caller
from wingbeat.database import Records
from wingbeat.database.run_facts import Fact, add_fact
from wingbeat.resources import DEFAULT_ORG, ROOT_ACTION, ActionId, RunId
from wingbeat.sdk.replay.contract import DEBUGGED_KEY, PROMPT_KEY, PROMPT_LENGTH

TERMINAL_SECONDS = 15.0
"""A prompt is given up when no terminal has asked about its run for this long."""
TASK_WAIT, TERMINAL_WAIT = 2.0, 0.3
"""Seconds for which a request is held."""
MAX_PROMPTS = 2000
_Id = Annotated[str, msgspec.Meta(max_length=64)]


class Prompt(msgspec.Struct, frozen=True):
    """What a debugger has written since its `previous` prompt."""

    id: _Id
    previous: _Id
    text: Annotated[str, msgspec.Meta(max_length=PROMPT_LENGTH)]


class _State(msgspec.Struct, frozen=True, rename={"prompt": PROMPT_KEY, "debugged": DEBUGGED_KEY}):
    prompt: Prompt | None = None
    debugged: bool = False


class _Reply(msgspec.Struct, frozen=True):
    """For the task, which repeats its request while the state is `waiting` or `attached`."""

    state: Literal["waiting", "attached", "unattended", "left"]
    line: str | None = None


class TerminalRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`prompt` is the id of the last prompt that the terminal has shown, and `line` its answer once there is one.
    With `leave`, all tasks of the run that are stopped fail."""

    project: str
    domain: str
    run: str
    prompt: str = ""
    line: str | None = None
    leave: bool = False


class OpenPrompt(TypedDict):
    """`others` counts the run's further prompts."""

    id: str
    previous: str
    text: str
    action: str
    others: int


@dataclass
class _Entry:
    action: ActionId
    prompt: Prompt
    since: float = field(default_factory=time.monotonic)
    reply: _Reply | None = None


def authorize_debugging(principal: Principal, run: RunId, owner: str) -> None:
    """A debugger runs code with the task's secrets, in the name of the run's owner. Raises Denied."""
    role = Role.RUNNER if principal.name == owner else Role.ADMIN
    if principal.delegated or principal.workload or not principal.may(role, run.project):
        raise Denied(f"only {owner}, who started run {run.run}, and admins may open its debugger")


class Prompts:
    """The prompts that tasks are waiting at. Their text is never stored or logged, and only `exchange` returns it.

    Both sides repeat their requests, and what is not repeated expires. So a session survives a restart of the server,
    and a task or terminal that has died leaves nothing behind."""

    def __init__(self, records: Records) -> None:
        self._records = records
        self._entries: TTLCache[tuple[RunId, str], _Entry] = TTLCache(MAX_PROMPTS, 2.5 * TASK_WAIT)
        self._terminals: TTLCache[RunId, bool] = TTLCache(MAX_PROMPTS, TERMINAL_SECONDS)
        self._changed = asyncio.Condition()

    def is_stopped(self, run: RunId) -> bool:
        return bool(self._open(run))

    async def take_state(self, action: ActionId, state: str) -> str | None:
        """The reply to a task's `StateService.Put`; None if the state is not a debugger's. Raises RecordNotFound."""
        try:
            request = msgspec.json.decode(state, type=_State)
        except msgspec.MsgspecError:
            return None
        if request.debugged:
            await self._records.database.write(lambda c: add_fact(c, action.run_id, Fact.DEBUGGED, action.action, ""))
            return "{}"
        return msgspec.json.encode(await self._ask(action, request.prompt)).decode() if request.prompt else None

    async def _ask(self, action: ActionId, prompt: Prompt) -> _Reply:
        if (await self._records.get(action)).phase.terminal:
            return _Reply("left")
        key = action.run_id, prompt.id
        entry = self._entries[key] = self._entries.get(key) or _Entry(action, prompt)
        await self._notify_and_wait(lambda: entry.reply, TASK_WAIT)
        if entry.reply:
            return entry.reply
        if action.run_id in self._terminals:
            return _Reply("attached")
        if time.monotonic() - entry.since < TERMINAL_SECONDS:
            return _Reply("waiting")
        entry.reply = _Reply("unattended")
        return entry.reply

    async def exchange(self, request: TerminalRequest) -> OpenPrompt | None:
        """The next prompt of the same debugger, or else the oldest. Raises Denied and RecordNotFound."""
        run = RunId(DEFAULT_ORG, request.project, request.domain, request.run)
        authorize_debugging(caller(), run, (await self._records.get(run.action(ROOT_ACTION))).created_by)
        self._terminals[run] = True
        for entry in self._open(run):
            if entry.prompt.id == request.prompt and request.line is not None:
                entry.reply = _Reply("attached", request.line)
            elif request.leave:
                entry.reply = _Reply("left")

        def same_debugger() -> list[_Entry]:
            return [each for each in self._open(run) if request.prompt in (each.prompt.id, each.prompt.previous)]

        await self._notify_and_wait(lambda: request.leave or same_debugger(), TERMINAL_WAIT)
        if not (entries := self._open(run)):
            return None
        entry = (same_debugger() or entries)[0]
        if entry.prompt.id == request.prompt and request.line is not None:
            return await self.exchange(request)  # After a restart, the answer can arrive before its prompt.
        id, previous, text = msgspec.structs.astuple(entry.prompt)
        return {"id": id, "previous": previous, "text": text, "action": entry.action.action, "others": len(entries) - 1}

    def _open(self, run: RunId) -> list[_Entry]:
        entries = (self._entries.get(key) for key in list(self._entries) if key[0] == run)
        return sorted((each for each in entries if each and not each.reply), key=lambda each: each.since)

    async def _notify_and_wait(self, condition: Callable[[], object], seconds: float) -> None:
        async with self._changed:
            self._changed.notify_all()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    await self._changed.wait_for(condition)
