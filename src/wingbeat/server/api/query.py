"""The request types of /wingbeat/v1. Their fields come from the path and the query string."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.resources import DEFAULT_ORG, ROOT_ACTION, ActionId, RunId

Position = Annotated[int, msgspec.Meta(ge=0, le=2**53)]
Limit = Annotated[int, msgspec.Meta(ge=1, le=5000)]


class NoQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    pass


class ProjectQuery(NoQuery, frozen=True):
    project: str = ""
    domain: str = ""

    @property
    def scope(self) -> tuple[str, str, str]:
        return DEFAULT_ORG, self.project, self.domain


class ListQuery(ProjectQuery, frozen=True):
    limit: Limit = 50


class JobsQuery(ListQuery, frozen=True):
    """`action` is `RUN/ACTION`."""

    action: str = ""
    app: str = ""


class RunsQuery(ListQuery, frozen=True):
    """`search` is part of a run, task or user name or of a run's error or note, or a label as `key=value`.

    `token` is that of the previous page. Without one, `start` skips so many runs. `details` adds the fields that
    take longer to find."""

    search: str = ""
    phase: str = ""
    task: str = ""
    version: str = ""
    trigger: str = ""
    hours: Annotated[int, msgspec.Meta(ge=0, le=10**6)] = 0
    start: Position | None = None
    token: str = ""
    hide_builds: bool = False
    hide_scheduled: bool = False
    details: bool = False


class ActionQuery(ProjectQuery, frozen=True, kw_only=True):
    run: str
    action: str = ROOT_ACTION

    @property
    def action_id(self) -> ActionId:
        if not self.run:
            raise InvalidRequest("the parameter run is required")
        return RunId(*self.scope, self.run).action(self.action)


class TimelineQuery(ActionQuery, frozen=True):
    cursor: str = ""
    limit: Limit = 50


class ProgressQuery(TimelineQuery, frozen=True):
    """The response comes after `wait` seconds, or as soon as the run has ended."""

    wait: Annotated[float, msgspec.Meta(ge=0, le=10)] = 0


class OutputQuery(ActionQuery, frozen=True):
    """`logs` has up to 200 of `ACTION:ATTEMPT:POSITION`, separated by commas."""

    logs: str = ""


class InputsQuery(ActionQuery, frozen=True):
    """`actions` has up to 100 names, separated by commas."""

    actions: str = ""


class InputSearchQuery(ActionQuery, frozen=True):
    """`search` is part of a value, or one or more `name=value` that must all match."""

    search: Annotated[str, msgspec.Meta(max_length=500)] = ""


class CompareQuery(ActionQuery, frozen=True, kw_only=True):
    """`action` of `run` is compared with `base_action` of the run `base`."""

    base: str
    base_action: str = ROOT_ACTION


class CodeQuery(ActionQuery, frozen=True):
    """Without `file`, it is the one that failed, else one that changed, else the task's own.

    Changes are relative to `base_action` of the run `base`, or without that to the run that this one recovers.
    The failed line is that of `attempt`, or without that the action's."""

    file: str = ""
    attempt: Annotated[int, msgspec.Meta(ge=0, le=10**6)] = 0
    base: str = ""
    base_action: str = ROOT_ACTION


class ResultsQuery(ListQuery, frozen=True, kw_only=True):
    """`sort`, `x` and `y` name columns, and `where` has conditions such as `lr<0.01 model=cnn`. By default the order is
    ascending, or without `sort` the newest first. With `x` and `y`, the rows have only those two columns."""

    task: Annotated[str, msgspec.Meta(min_length=1)]
    sort: str = ""
    order: Literal["", "asc", "desc"] = ""
    where: Annotated[str, msgspec.Meta(max_length=2000)] = ""
    token: str = ""
    x: str = ""
    y: str = ""


class OverviewQuery(ProjectQuery, frozen=True):
    """With `unrecovered`, the groups of failures leave out runs that someone has recovered or rerun.

    `token` is that of the previous page of groups or, with the key of a `group`, of its runs."""

    hours: Annotated[int, msgspec.Meta(ge=1, le=720)] = 24
    unrecovered: bool = False
    group: str = ""
    token: str = ""


class AttemptQuery(ActionQuery, frozen=True):
    attempt: Annotated[int, msgspec.Meta(ge=1, le=10**6)] = 1


class LogQuery(ActionQuery, frozen=True):
    """The last lines, those `before` a position, or those from `start`."""

    attempt: Annotated[int, msgspec.Meta(ge=1, le=10**6)] = 1
    search: str = ""
    start: Position | None = None
    before: Position | None = None
    limit: Limit = 50


class FileQuery(ListQuery, frozen=True):
    """`start` skips so many files of a folder. `format` is that of the value, for files without an extension."""

    uri: str = ""
    start: Position = 0
    format: str = ""


class TriggersQuery(ProjectQuery, frozen=True):
    task: str = ""


class TicksQuery(ListQuery, frozen=True, kw_only=True):
    """`trigger` is TRIGGER or TASK/TRIGGER."""

    trigger: Annotated[str, msgspec.Meta(pattern=r"^[^\x00]+$")]


class ScheduleQuery(ProjectQuery, frozen=True, kw_only=True):
    """The page that ends with the time or date `until`, or starts with `since`. Without either, the newest."""

    trigger: Annotated[str, msgspec.Meta(pattern=r"^[^\x00]+$")]
    since: str = ""
    until: str = ""


class AppQuery(ListQuery, frozen=True):
    """Of a long line of the log, the response has the part in which `search` occurs."""

    name: str = ""
    search: str = ""
