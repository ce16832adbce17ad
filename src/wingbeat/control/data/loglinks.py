"""Links beside an attempt: those of its task (the SDK's `links=`) and those that the operator has for all tasks.

They are made when somebody asks: what they are made of is in the task's template and in the record of the attempt.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote, urlsplit

from flyteidl2.core.execution_pb2 import TaskLog

from wingbeat.execution.debugging import editor_address
from wingbeat.execution.templates import render
from wingbeat.resources import ActionId, ActionPhase, AttemptRecord, PodRecord

_BEGUN = frozenset({ActionPhase.RUNNING, ActionPhase.PAUSED})


class LogLinks:
    def __init__(self, own: Mapping[str, str] | None = None, url: str = "") -> None:
        """`own` are the operator's: names, and URLs with variables. `url` is the server's, for clients."""
        self._port = f":{port}" if (port := urlsplit(url).port) else ""
        self._own = [TaskLog(name=name, uri=url) for name, url in (own or {}).items()]

    def debugger(self, id: ActionId, attempt: AttemptRecord) -> list[Any]:
        """The SDK appends the link to the server's host name, so it begins with the port."""
        if attempt.phase is not ActionPhase.RUNNING or not editor_address(attempt.reasons):
            return []
        path = quote(f"/v2/domain/{id.domain}/project/{id.project}/runs/{id.run}/debugger")
        return [TaskLog(name="Debugger", uri=self._port + path, link_type=TaskLog.IDE, ready=True)]

    def any_for(self, template: Any) -> bool:
        return bool(self._own or template.metadata.log_links)

    def of(self, template: Any, id: ActionId, attempt: AttemptRecord) -> list[Any]:
        """TaskLogs to show now. A variable without a value stays in a task's link as it is; one of the operator's is
        left out then, since not every task has a pod, say."""
        asked = [link for link in template.metadata.log_links if _shown(link, attempt.phase)]
        own = [link for link in self._own if _shown(link, attempt.phase)]
        if not asked and not own:
            return []
        values = _values(template, id, attempt)
        own = [link for link in (_filled(link, values) for link in own) if "{{" not in link.uri]
        return [*(_filled(link, values) for link in asked), *own]


def _shown(link: Any, phase: ActionPhase) -> bool:
    if phase.terminal:
        return not link.HideOnceFinished
    return phase in _BEGUN or link.ShowWhilePending


def _filled(link: Any, values: Mapping[str, str]) -> Any:
    result = TaskLog()
    result.CopyFrom(link)
    (result.uri,) = render([link.uri], {"logname": link.name, **values})
    return result


def _values(template: Any, id: ActionId, attempt: AttemptRecord) -> dict[str, str]:
    """By lower-case name, for `render`; only those that there are."""
    task, pod = template.id, attempt.pod or PodRecord()
    retry = str(attempt.attempt - 1)
    generated = f"{id.object_name}-{retry}"
    values = {
        "runname": id.run,
        "actionname": id.action,
        "executionname": id.run,
        "executionproject": id.project,
        "executiondomain": id.domain,
        "executionorg": id.org,
        "nodeid": generated,
        "generatedname": generated,
        "taskretryattempt": retry,
        "taskid": task.name,
        "taskversion": task.version,
        "taskproject": task.project,
        "taskdomain": task.domain,
        "taskorg": task.org,
        "podname": pod.name,
        "poduid": pod.uid,
        "namespace": pod.namespace,
        "containername": pod.container,
        "containerid": pod.container_id,
        **{f"taskconfig.{name.lower()}": value for name, value in template.config.items()},
    }
    # Of an attempt that goes on, logs are looked for until now.
    for which, at in (
        ("start", pod.created_at or attempt.started_at),
        ("finish", attempt.ended_at or dt.datetime.now(dt.UTC)),
    ):
        if at is not None:
            values[f"podrfc3339{which}time"] = at.strftime("%Y-%m-%dT%H:%M:%SZ")
            values[f"podunix{which}time"] = str(int(at.timestamp()))
    return {name: value for name, value in values.items() if value}
