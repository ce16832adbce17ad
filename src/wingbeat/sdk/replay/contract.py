"""What the server and a task's replay hooks share: variables, a file, messages, and what makes a question."""

import re
from importlib import import_module
from typing import Any

MODE_VARIABLE = "WINGBEAT_REPLAY"
LAUNCH_VARIABLE = "_WINGBEAT_LAUNCH"
"""Turns the hooks on. A JSON object with the fields of `Options` in past.py."""
STATUS_FILE = "suspension.json"
"""Beside the attempt's outputs: what a suspended task waits for. The server removes it before each launch."""
MAX_WAITS = 5000
"""A task that waits for more actions is not suspended, because their names are stored in its TaskAction."""
DIFFERENCE_KEY = "wingbeat.dev/replay-difference"
"""In the JSON state of `StateService.Put`: an object with the `attempt` and the `message` for an event."""
REUSE_KEY = "wingbeat.dev/reuse"
"""In the same state: a `ReuseRequest` of control/recovery/trace_reuse.py. The reply is JSON in the status message."""
PROMPT_KEY, DEBUGGED_KEY = "wingbeat.dev/prompt", "wingbeat.dev/debugged"
"""In the same state: a `Prompt` of control/workflow/prompts.py, and true if the action's result must not be reused."""
PROMPT_LENGTH = 50_000
POSITION_KEY = "wingbeat.dev/position"
"""In the `config` of a child's template, like NUMBER_KEY: a `Position` of control/recovery/order.py, as JSON."""
ALL_UP_TO = "<="
"""Before the name of an action: a call has waited for that one, and for all that had ended before it."""
ANY_FILE = "*"
"""In a position, for what a parent has written: it has run a program, whose writes nobody sees."""
NUMBER_KEY = "wingbeat.dev/call-number"
"""In the `config` of a child's template, from which the server removes it: which of the parent's calls of a task with
that short name it is, from 1. It is only shown to users."""
STEPS_PATH = "/wingbeat.StepService/Stream"
"""Of the step stream, whose messages server/web/steps.py describes."""
LENGTH_BYTES = 4
"""Of the big-endian length before each message that a task sends on that stream."""
_TEMPORARY_NAME = re.compile(r"^(/?)tmp[a-z0-9_]{8}(?!\w)")


def without_random_part(file_name: str) -> str:
    """What `tempfile` has drawn does not make an input differ, in a replay or in a recovery."""
    return _TEMPORARY_NAME.sub(r"\1tmp", file_name)


def question_of(condition: Any) -> dict[str, Any]:
    """The content of a `ConditionAction`. In a replay and in a recovery, an answer counts only for equal content.

    The timeout and the format of the prompt are no part of it."""
    fields = import_module("google.protobuf.json_format").MessageToDict(condition)
    return {name: fields.get(name, "") for name in ("prompt", "description", "type", "webhook")}
