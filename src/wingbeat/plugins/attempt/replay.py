"""The part of the attempt contract for replay: which launches get the hooks of `sdk/replay`, and with what options."""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache

import msgspec
from flyteidl2.core.tasks_pb2 import TaskTemplate

from wingbeat.execution import Contract, TaskExecutionContext
from wingbeat.execution.debugging import debug_variable
from wingbeat.plugins.attempt.pods import pod_of
from wingbeat.plugins.attempt.suspension import OPT_IN, may_suspend, suspend_after
from wingbeat.resources.taskaction import ANNOTATION_LIMITED_QUEUES, ANNOTATION_POST_MORTEM, ANNOTATION_RECOVER_FROM
from wingbeat.sdk.replay.contract import LAUNCH_VARIABLE, MODE_VARIABLE

MODE = MODE_VARIABLE
WARN, STRICT, OFF = MODES = "warn", "strict", "off"


def replay_mode(template: bytes, run_variables: Mapping[str, str]) -> str:
    """What the task or its run asks for; empty for nothing. Raises ValueError, also for an invalid suspension."""
    name, own, *_ = _task(template) if MODE in run_variables or MODE.encode() in template else ("", "")
    mode = run_variables.get(MODE, own).strip().lower()
    if mode and mode not in MODES:
        raise ValueError(
            f"task {name} needs one of {', '.join(MODES)} in {MODE}, not {mode[:50]!r}. "
            f'For example: env_vars={{"{MODE}": "{WARN}"}}'
        )
    if suspend_after(template, run_variables) is None:
        return mode
    if mode == OFF:
        raise ValueError(f"task {name} cannot be suspended with {MODE}={OFF}; remove that or {OPT_IN}")
    return mode or STRICT


@lru_cache(maxsize=512)
def _task(data: bytes) -> tuple[str, str, bool]:
    """Its name, its own mode, and whether it runs the SDK's command outside a debug session."""
    template = TaskTemplate.FromString(data)
    container = pod_of(template).container
    variables = {pair.key: pair.value for pair in container.env}
    plain = [*container.command, *container.args][:1] == ["a0"] and not debug_variable(variables)
    return template.id.name, variables.get(MODE, ""), plain


def runs_sdk_command(context: TaskExecutionContext) -> bool:
    """Whether the launch runs `a0`, outside a debug session."""
    is_debugged = context.id.action == "a0" and debug_variable(context.environment)
    return _task(context.action.spec.task_template)[2] and not is_debugged


def replay_variables(context: TaskExecutionContext, contract: Contract) -> dict[str, str]:
    """Those that turn on the hooks; empty for a launch that does not get them."""
    template, action = context.action.spec.task_template, context.action
    mode = replay_mode(template, context.environment) or (STRICT if contract.replay else OFF)
    if mode == OFF or not runs_sdk_command(context):
        return {}
    options = {
        "uid": action.metadata.uid.replace("-", "")[:12],
        "attempt": context.attempt,
        "generation": context.generation,
        "strict": mode == STRICT,
        "events": contract.replay_events,
        "suspend_after": suspend_after(template, context.environment) if may_suspend(context) else None,
        "resumed": context.replay,
    }
    if contract.replay_events and ANNOTATION_RECOVER_FROM in action.metadata.annotations:
        options["recovering"] = True
    if context.id.action == "a0" and action.metadata.annotations.get(ANNOTATION_POST_MORTEM) == context.id.run:
        options["post_mortem"] = True
    if limited := action.metadata.annotations.get(ANNOTATION_LIMITED_QUEUES):
        options |= {"limited_queues": limited, "queue": context.queue}
    return {LAUNCH_VARIABLE: msgspec.json.encode(options).decode()}
