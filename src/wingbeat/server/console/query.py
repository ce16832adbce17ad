"""The parameters of a request."""

from __future__ import annotations

from typing import Annotated

import msgspec

from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.resources import DEFAULT_ORG, ROOT_ACTION, ActionId, RunId

Position = Annotated[int, msgspec.Meta(ge=0, le=2**53)]


class Query(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    project: str = ""
    domain: str = ""
    run: str = ""
    action: str = ROOT_ACTION
    attempt: Annotated[int, msgspec.Meta(ge=1, le=10**6)] = 1
    name: str = ""
    uri: str = ""
    search: str = ""
    phase: str = ""
    task: str = ""
    version: str = ""
    trigger: str = ""
    hours: Annotated[int, msgspec.Meta(ge=0, le=10**6)] = 0
    cursor: str = ""
    before: Position | None = None
    start: Position | None = None
    limit: Annotated[int, msgspec.Meta(ge=1, le=5000)] = 50

    @property
    def scope(self) -> tuple[str, str, str]:
        return DEFAULT_ORG, self.project, self.domain

    @property
    def action_id(self) -> ActionId:
        if not self.run:
            raise InvalidRequest("the parameter run is required")
        return RunId(*self.scope, self.run).action(self.action)
