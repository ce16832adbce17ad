"""Puts a task's queue into its template, where it survives a deployment.

The SDK sends a queue only beside a task that it has in source form. It drops that of a deployed task, and an
`override(queue=...)` of one. Clients get this patch from the plugin, and tasks with the replay hooks.
"""

from __future__ import annotations

import functools
from importlib import import_module
from typing import Any

from ..needs import replace

FEATURE = "queues of deployed tasks"
QUEUE_KEY = "wingbeat.dev/queue"
"""In `TaskTemplate.config`. It is empty for a task without a queue, and absent if the SDK was not patched."""
_SERIALIZE = "def flyte._internal.runtime.task_serde:get_proto_task(task)"
_OVERRIDE = "def flyte.remote._task:TaskDetails.override(queue)"
NEEDS = (
    _SERIALIZE,
    _OVERRIDE,
    "attribute flyte._task:TaskTemplate.queue",
    "attribute flyte.remote._task:TaskDetails.pb2",
)


def own_queue(template: Any) -> str:
    """Of a `TaskTemplate` message."""
    return str(template.config.get(QUEUE_KEY, ""))


def lost_limit(task: Any, options: dict[str, Any]) -> Exception | None:
    """The error for a task that is about to run outside its own queue. `options` are those of its launch."""
    own, limited = getattr(task, "queue", None), options.get("limited_queues", "").split(",")
    if not own or own == options.get("queue") or not any(name and f"{own}/".startswith(f"{name}/") for name in limited):
        return None
    error: Exception = import_module("flyte.errors").NonRecoverableError(
        f"task {task.name} was not started, because its queue {own!r} has a limit that would not apply: the SDK alone "
        "does not send the queue. Deploy it again with Wingbeat's client plugin, or name a queue for this run or call",
        code="QueueNotSent",
    )
    return error


def _with_own_queue(original: Any) -> Any:
    @functools.wraps(original)
    def get_proto_task(task: Any, *args: Any, **kwargs: Any) -> Any:
        template = original(task, *args, **kwargs)
        template.config[QUEUE_KEY] = task.queue or ""
        return template

    return get_proto_task


def _with_other_queue(original: Any) -> Any:
    @functools.wraps(original)
    def override(details: Any, /, **changes: Any) -> Any:
        copy = original(details, **changes)
        if queue := changes.get("queue"):
            copy.pb2.spec.task_template.config[QUEUE_KEY] = queue
        return copy

    return override


def install() -> None:
    replace(_SERIALIZE, _with_own_queue)
    replace(_OVERRIDE, _with_other_queue)
