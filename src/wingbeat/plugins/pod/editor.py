"""The pod of a debug session, whose editor the app gateway serves."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from wingbeat.execution import TaskExecutionContext
from wingbeat.execution.debugging import EDITOR_READY, EDITOR_VARIABLE, debug_variable, editor_password
from wingbeat.plugins.pod.patched import run_patched
from wingbeat.plugins.pod.pods import Pod
from wingbeat.plugins.pod.settings import Json
from wingbeat.plugins.protocol import PermanentPluginError, Transition
from wingbeat.resources import PluginPhase, Reason
from wingbeat.resources.event_data import Editor
from wingbeat.sdk.runtime import editor

PORT = 6060
ANNOTATION = "wingbeat.dev/editor"
"""The name of the container that has the editor."""


def protect_editor(pod: Json, context: TaskExecutionContext, key: Callable[[], bytes] | None) -> None:
    """With a key, the editor has a password that the gateway supplies. Without one, it listens on loopback only, for
    `kubectl port-forward`. Raises PermanentPluginError."""
    for container in _debugged(pod["spec"], context):
        if not run_patched(container, "a0", editor):
            if any("a0" in word.split() for part in ("command", "args") for word in container.get(part) or []):
                raise _unprotected("a task whose pod template puts a command in front of a0")
        elif key is None:
            container["env"] += [
                {"name": editor.ADDRESS_VARIABLE, "value": f"127.0.0.1:{PORT}"},
                {"name": editor.PASSWORD_VARIABLE, "value": ""},
            ]
            container.pop("readinessProbe", None)
        else:
            container["env"] += [
                {"name": editor.ADDRESS_VARIABLE, "value": f"0.0.0.0:{PORT}"},
                {"name": editor.PASSWORD_VARIABLE, "value": editor_password(key(), context.id.run_id)},
            ]
            container["readinessProbe"] = {"httpGet": {"path": "/healthz", "port": PORT}, "periodSeconds": 2}
            pod["metadata"]["annotations"][ANNOTATION] = container["name"]


def refuse_editor(spec: Json, context: TaskExecutionContext) -> None:
    """For the pods of a job, whose operator writes their command. Raises PermanentPluginError."""
    if _debugged(spec, context):
        raise _unprotected(f"a task of type {context.template.type!r}")


def _debugged(spec: Json, context: TaskExecutionContext) -> list[Json]:
    """The containers in which the SDK would start an editor."""
    return [
        each
        for each in spec["containers"]
        if context.id.action == "a0"
        and debug_variable({entry["name"]: entry.get("value", "") for entry in each["env"]}, [EDITOR_VARIABLE])
    ]


def _unprotected(what: str) -> PermanentPluginError:
    return PermanentPluginError(
        "DebugUnsupported",
        f"the editor of {what} would offer a shell to every pod of the cluster. Start a plain task with --debug, or "
        "debug in your own terminal with --tracked",
    )


def announce_editor(transition: Transition, context: TaskExecutionContext, pod: Pod) -> Transition:
    """Add the event that gives the run its link, once per pod."""
    name, state = pod.metadata.annotations.get(ANNOTATION), transition.state or context.state or {}
    ready = pod.status.pod_ip and any(each.name == name and each.ready for each in pod.status.container_statuses)
    if not ready or transition.phase is not PluginPhase.RUNNING or state.get("editor") == pod.metadata.uid:
        return transition
    event = Reason(EDITOR_READY, context.now, data=Editor(f"{pod.status.pod_ip}:{PORT}"))
    state = {**state, "editor": pod.metadata.uid}
    return msgspec.structs.replace(transition, reasons=(*transition.reasons, event), state=state)
