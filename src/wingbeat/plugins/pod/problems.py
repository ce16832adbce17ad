"""Events about problems that do not fail an attempt. An outage has one when it begins, and one when it ends."""

from __future__ import annotations

from typing import Any

import msgspec

from wingbeat.execution import TaskExecutionContext
from wingbeat.plugins.pod.merge import unused_containers
from wingbeat.plugins.pod.roles import pod_specs
from wingbeat.plugins.pod.settings import Json
from wingbeat.plugins.protocol import Transition
from wingbeat.resources import PluginPhase, Reason
from wingbeat.storage import StorageUnavailable
from wingbeat.storage.protocol import with_answer

RETRY_SECONDS = 5.0
_REPORTED = "problem"
"""State key: the problem that was last reported."""


def state_after(context: TaskExecutionContext, transition: Transition) -> dict[str, Any] | None:
    """It is empty after a withdrawal."""
    return context.state if transition.state is None else transition.state


def with_problem(context: TaskExecutionContext, transition: Transition, problem: str, detail: str = "") -> Transition:
    """`problem` is empty if there is none. A change of `detail` alone is not reported."""
    state, before = state_after(context, transition), (context.state or {}).get(_REPORTED, "")
    if not state or problem == before or transition.error is not None or transition.phase is PluginPhase.SUCCESS:
        return transition
    message = problem + detail if problem else f"resolved: {before}"
    reasons = (*transition.reasons, Reason(message, context.now, warning=bool(problem)))
    return msgspec.structs.replace(transition, reasons=reasons, state={**state, _REPORTED: problem}, can_wait=False)


def template_warnings(context: TaskExecutionContext, pod_template: Json | None, body: Json) -> tuple[Reason, ...]:
    """`body` is the pod or job that was built on the cluster's PodTemplate."""
    if not pod_template or not (names := unused_containers(pod_template.get("spec") or {}, pod_specs(body))):
        return ()
    message = (
        f"pod template: not started: {', '.join(names)}. A cluster's PodTemplate only configures containers that the "
        "task has; add others with flyte.PodTemplate"
    )
    return (Reason(message, context.now, warning=True),)


def during_outage(context: TaskExecutionContext, error: Exception) -> Transition:
    """Keep the phase and try again. A relaunch would not help, and would discard the work of a finished pod."""
    if isinstance(error, StorageUnavailable):
        problem = "the storage is unavailable"
        reason = with_answer(problem, error.answer)
    else:
        problem, reason = "the API server is unavailable", str(error)
    if not context.state:
        return Transition(phase=PluginPhase.WAITING_FOR_RESOURCES, reason=reason, check_after=RETRY_SECONDS)
    wait = Transition(phase=PluginPhase.UNDEFINED, reason=problem, check_after=RETRY_SECONDS)
    return with_problem(context, wait, problem, f" ({error})")
