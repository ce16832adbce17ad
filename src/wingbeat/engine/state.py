"""Engine state that the custom resource has no field for: one versioned JSON object inside `status.stateJson`.

Flyte keeps `{phase, actionId, timestamp}` there for people to look at and never reads it back, so the same object can
carry ours under the key `wingbeat`; an executor of Flyte's that takes over simply drops it.
"""

from __future__ import annotations

import datetime as dt
from functools import lru_cache
from typing import Any

import msgspec

from wingbeat.plugins.protocol import Waits
from wingbeat.resources import ActionId, ActionPhase, TaskAction

VERSION = 1
NO_SLOT = -1
_WAITS_FOR_SLOT, _HAS_SLOT = "waits_for_turn", "has_turn"
"""Keys of the states that earlier releases stored in place of a plugin's, before its first call."""


class EndedAttempt(msgspec.Struct, frozen=True, omit_defaults=True):
    """An attempt that is over, and may still hold something."""

    attempt: int
    generation: int = 0
    plugin: dict[str, Any] = {}


class Replay(msgspec.Struct, frozen=True, omit_defaults=True):
    """The last suspension of an attempt, to compare the next one with."""

    calls: int = 0
    digest: int = 0
    """Of its `Waits`."""
    idle: int = 0
    """Relaunches in a row after which the task made no new call."""
    saw_failure: bool = False
    """One of these followed the failure of an awaited action."""


class EngineState(msgspec.Struct, omit_defaults=True):
    """All times are UTC. Everything here survives a restart of the engine."""

    v: int = VERSION
    generation: int = 0
    """Counts launches of the action, over attempts and system failures; 0 is the first."""
    not_before: dt.datetime | None = None
    """Nothing is launched before this moment (back-off)."""
    queued_at: dt.datetime | None = None
    """When the current attempt began to wait."""
    started_at: dt.datetime | None = None
    """When the current attempt's process first ran."""
    first_queued_at: dt.datetime | None = None
    total_system_failures: int = 0
    cache_checked: bool = False
    """The catalog was asked for the current attempt; it is never asked after a launch."""
    plugin: dict[str, Any] | None = None
    """What the plugin returned last in this attempt."""
    ended: EndedAttempt | None = None
    """The launch that ended last, until what it held has been freed: also after a crash between its end and that."""
    event_version: int = 0
    """Numbers events of the current attempt, so that no two share a key."""
    phase: ActionPhase = ActionPhase.UNSPECIFIED
    """The action phase that was last told to the records."""
    reason: str = ""
    logs_available: bool = False
    clock: str = ""
    """Which clock wrote the times above, and how far it had jumped by then (see `clock.py`)."""
    clock_jumped: float = 0.0
    announced: bool = False
    """The webhook of a condition has been told, or was given up."""
    webhook_tries: int = 0
    checkpoint: int | None = None
    """The attempt whose checkpoint this launch resumes from; 0 if there is none, None if it was not looked up."""
    memory_raises: int = 0
    """How often the task's memory was raised after `OOMKilled`."""
    suspended: Waits | None = None
    """While it is set, the attempt runs without a launch."""
    replay: Replay | None = None
    """Set from the first suspension of an attempt to its end."""
    suspensions: int = 0
    """Over all attempts."""
    slot: int | None = None
    """The generation that was last given a concurrency slot, or `NO_SLOT` while the action waits for one. Without it,
    a plugin's state implies a slot."""
    paused_at: dt.datetime | None = None
    """When a pause stopped the clock of the queue timeout. The end of the pause moves `queued_at`."""
    timed_out: bool = False
    """Stored before a timeout aborts the launch, so that its end is not taken for the task's own after a crash."""


class _Envelope(msgspec.Struct, rename="camel", omit_defaults=True):
    phase: str = ""
    action_id: str = ""
    timestamp: Any = ""
    """The time of the write."""
    wingbeat: EngineState | None = None


class _Written(msgspec.Struct):
    timestamp: dt.datetime


_decoder = msgspec.json.Decoder(_Envelope)
_times = msgspec.json.Decoder(_Written)
_encoder = msgspec.json.Encoder()


@lru_cache(maxsize=1024)
def _read(text: str) -> EngineState | None:
    try:
        state = _decoder.decode(text).wingbeat
    except msgspec.MsgspecError:
        return None
    if state is not None and state.slot is None and state.plugin and is_placeholder(state.plugin):
        state.slot, state.plugin = state.generation if _HAS_SLOT in state.plugin else NO_SLOT, None
    return state


def is_placeholder(plugin_state: dict[str, Any]) -> bool:
    return _WAITS_FOR_SLOT in plugin_state or _HAS_SLOT in plugin_state


def read_state(action: TaskAction) -> EngineState:
    """The engine state of an action. Where there is none (it is new, or a foreign executor's) each attempt so far was
    one launch. Shared: copy it before changing it."""
    text = action.status.state_json
    return (text and _read(text)) or EngineState(generation=action.attempt - 1)


def written_at(action: TaskAction) -> dt.datetime | None:
    """When the state of an action was last written; None where it never was."""
    try:
        return _times.decode(action.status.state_json).timestamp
    except msgspec.MsgspecError:
        return None


def write_state(id: ActionId, plugin_phase: str, state: EngineState, now: dt.datetime) -> str:
    """The text for `status.stateJson`."""
    envelope = _Envelope(
        phase=plugin_phase,
        action_id=f"{id.run}/{id.action}",
        timestamp=now,
        wingbeat=state,
    )
    return _encoder.encode(envelope).decode()
