"""What a kind of jobs is to the plugin: where its objects are, how one is made, what its status means."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

import msgspec
from google.protobuf.json_format import ParseDict, ParseError
from google.protobuf.message import Message

from wingbeat.kubernetes import Resource
from wingbeat.plugins.common.defaults import NO_DEFAULTS, TaskDefaults
from wingbeat.plugins.pod import Role, Verdict, plain
from wingbeat.plugins.protocol import PermanentPluginError
from wingbeat.resources import ErrorInfo, ErrorKind, PluginPhase

Json = dict[str, Any]
M = TypeVar("M", bound=Message)
BAD_SPECIFICATION = "BadTaskSpecification"
LABEL_SHARED = "wingbeat.dev/shared"
ANNOTATION_IDLE = "wingbeat.dev/idle-seconds"
"""How long a shared object stays that nobody uses."""
FAILED = "DownstreamSystemError"
"""Flyte's code for a job that its operator says has failed."""


class Job(msgspec.Struct, frozen=True, kw_only=True):
    """What the object of one launch is made of."""

    name: str
    run: str
    template: Any
    """The `core.TaskTemplate`."""
    max_attempts: int
    pod: Callable[[Role], Json]
    """A pod of this job (`metadata` with labels and annotations, `spec`), made as those of ordinary tasks are."""
    shared_pod: Callable[[Role], Json]
    """The same for what outlives the job: it has nothing of the action."""
    needs: list[Json] = []
    """Objects that have to be there before this one; `build` adds them."""
    defaults: TaskDefaults = NO_DEFAULTS


class Kind(msgspec.Struct, frozen=True, kw_only=True):
    task_type: str
    kind: str
    """As in `kind: RayJob`."""
    resource: Resource
    operator: str
    """Who has to be there for such jobs, in words."""
    guide: str
    """The URL that says how to install it."""
    longest_name: int
    """In characters: what the operator derives from it has to stay legal."""
    build: Callable[[Job], Json]
    """The object's `spec`. Pure. Raises PermanentPluginError for a task that cannot run so."""
    judge: Callable[[Json], Verdict]
    """What the object's `status` says. Pure."""
    page: Callable[[Json], str] = lambda status: ""
    """Where the job's own page is, in words with a URL; empty while its `status` does not say."""
    shared: Resource | None = None
    """What its jobs may need and share."""
    restarts_pods: bool = False
    """The operator replaces all pods within one attempt, and its status then looks like that of a first start."""
    runner: Callable[[Json], str] = lambda status: ""
    """The name of the task's pod once it exists, if the operator neither replaces it nor notices its deletion."""
    vital: str = ""
    """The main container of a pod whose loss ends the job, although the operator replaces it or blames another pod."""
    optional_field: str = ""
    """The dotted path of a field that the task did not ask for. It is left out if the operator is too old for it."""
    suspend_field: str = ""
    """The dotted path, within `spec`, by which Kueue starts the job. Empty if Kueue cannot manage this kind."""
    check_confined: Callable[[Json], None] = lambda spec: None
    """Raises PermanentPluginError for a `spec` with which the operator would act outside the job's namespace."""


def custom(template: Any, message: M) -> M:
    """What the SDK's plugin sends along with a task, read into `message`. Raises PermanentPluginError."""
    try:
        ParseDict(plain(template.custom), message, ignore_unknown_fields=True)
        return message
    except ParseError as error:
        raise bad(f"the settings of the {template.type} task cannot be read: {error}") from error


def bad(message: str) -> PermanentPluginError:
    return PermanentPluginError(BAD_SPECIFICATION, message)


def main_container(pod: Json, name: str) -> Json:
    found: Json = next(each for each in pod["spec"]["containers"] if each["name"] == name)
    return found


def conditions(status: Json) -> dict[str, Json]:
    """Those that hold, by their type."""
    return {each["type"]: each for each in status.get("conditions") or [] if each.get("status") == "True"}


def failed_by(condition: Json, what: str) -> Verdict:
    """`what` has failed, for the reason that this condition has."""
    return failed(f"{what} has failed: {condition.get('reason', '')}: {condition.get('message', '')}".rstrip(": "))


def queued(reason: str) -> Verdict:
    return Verdict(phase=PluginPhase.QUEUED, reason=reason)


def starting(reason: str) -> Verdict:
    return Verdict(phase=PluginPhase.INITIALIZING, reason=reason)


def running(reason: str) -> Verdict:
    return Verdict(phase=PluginPhase.RUNNING, reason=reason, logs=True)


def succeeded() -> Verdict:
    return Verdict(phase=PluginPhase.SUCCESS, ended=True, logs=True)


def failed(message: str, *, code: str = FAILED, kind: ErrorKind = ErrorKind.USER) -> Verdict:
    error = ErrorInfo(message=message, code=code, kind=kind)
    return Verdict(phase=PluginPhase.RETRYABLE_FAILURE, error=error, ended=True, logs=True)
