"""Projects, and the domains that each of them has."""

from __future__ import annotations

import json
import re
from collections.abc import Awaitable, Callable
from typing import Any

from flyteidl2.common.identifier_pb2 import ProjectIdentifier
from flyteidl2.common.list_pb2 import Sort
from flyteidl2.project.project_service_connect import ProjectService
from flyteidl2.project.project_service_pb2 import (
    CreateProjectResponse,
    Domain,
    GetProjectResponse,
    ListProjectsResponse,
    Project,
    ProjectState,
    UpdateProjectResponse,
)

from wingbeat.auth import Role, caller
from wingbeat.control.rpc.clock import now_micros
from wingbeat.control.rpc.errors import Exists, InvalidRequest, Missing, NotNow
from wingbeat.control.rpc.lengths import check_lengths
from wingbeat.control.rpc.listing import restrict
from wingbeat.control.settings import ControlSettings
from wingbeat.control.tenancy.stored_settings import Check
from wingbeat.database import Connection, Database
from wingbeat.database.paging import UNLIMITED, Page, SortKey
from wingbeat.resources import normalize_org
from wingbeat.sdk.text import advice

_ID = re.compile(r"[A-Za-z0-9][-_.A-Za-z0-9]{0,62}")
_FILTER = re.compile(r"\s*(\w+)\(\s*(\w+)\s*,\s*(.*?)\s*\)\s*")
_FIELDS = {
    "identifier": "id",
    "id": "id",
    "name": "name",
    "description": "description",
    "state": "state",
    "labels": "labels",
    "created_at": "created_at",
    "updated_at": "updated_at",
}
_NOT_TEXT = {"state": int, "labels": bytes, "created_at": int, "updated_at": int}
_COLUMNS = "org, id, name, description, labels, state"
_ARCHIVED = (ProjectState.PROJECT_STATE_ARCHIVED, ProjectState.PROJECT_STATE_SYSTEM_ARCHIVED)

ArchiveHook = Callable[[Connection, str, str, str], Callable[[], Awaitable[object]]]
"""Gets the organization, project and caller, in the transaction that archives it. Its result runs after the commit."""


class Projects:
    """The table, for every service that must know whether a project exists."""

    def __init__(self, db: Database, settings: ControlSettings) -> None:
        self._db = db
        self._domains = dict(settings.domains)
        self._settings = settings
        self.setting_checks: list[Check] = []
        """Other services add checks here, which run when stored settings change."""
        self.archive_hooks: list[ArchiveHook] = []

    async def ensure_default(self) -> None:
        """Make the default project, so that a first run needs no set-up."""
        project = Project(id=self._settings.default_project, name=self._settings.default_project)
        await self._db.write(lambda c: _insert(c, normalize_org(self._settings.org), project))

    async def check(self, org: str, project: str, domain: str) -> None:
        """Raises Missing for a project or domain that does not exist, NotNow for an archived project."""
        check_lengths(ProjectIdentifier(organization=org, name=project, domain=domain))
        rows = await self._db.read(
            lambda c: c.query("SELECT state FROM projects WHERE org = ? AND id = ?", (org, project))
        )
        if not rows:
            known = await self._db.read(
                lambda c: c.query("SELECT id FROM projects WHERE org = ? ORDER BY id LIMIT 10", (org,))
            )
            known = [row for row in known if caller().may(Role.VIEWER, row[0])]
            there = f"available: {', '.join(r[0] for r in known)}" if known else f"organization {org} has none"
            raise Missing(f"project {project!r} not found ({there}); {advice.CREATE_PROJECT(project=project)}")
        if domain not in self._domains:
            raise Missing(
                f"domain {domain!r} not found in project {project!r} (available: {', '.join(self._domains)}); choose "
                "one with --domain"
            )
        _refuse_archived(project, rows[0][0])

    def message(self, row: tuple[Any, ...]) -> Any:
        org, id, name, description, labels, state = row
        project = Project(id=id, name=name, description=description, state=state, org=org)
        project.domains.extend(Domain(id=d, name=n) for d, n in self._domains.items())
        project.labels.values.update(json.loads(bytes(labels)))
        return project


def check_not_archived(c: Connection, org: str, project: str) -> None:
    """Raises NotNow. For a write that must not overtake the archiving of its project."""
    for (state,) in c.query("SELECT state FROM projects WHERE org = ? AND id = ?", (org, project)):
        _refuse_archived(project, state)


def _refuse_archived(project: str, state: int) -> None:
    if state in _ARCHIVED:
        raise NotNow(f"project {project!r} is archived; {advice.UNARCHIVE_PROJECT(project=project)}")


def _insert(c: Connection, org: str, project: Any) -> bool:
    at = now_micros()
    labels = json.dumps(dict(project.labels.values)).encode()
    values = (org, project.id, project.name or project.id, project.description, labels, project.state, at, at)
    return bool(
        c.execute(
            "INSERT INTO projects (org, id, name, description, labels, state, created_at, updated_at) "
            "VALUES (?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO NOTHING",
            values,
        )
    )


class ProjectApi(ProjectService):  # type: ignore[misc]
    def __init__(self, db: Database, projects: Projects) -> None:
        self._db = db
        self._projects = projects

    async def create_project(self, request: Any, ctx: Any) -> Any:
        project = request.project
        check_lengths(request)
        if not _ID.fullmatch(project.id):
            raise InvalidRequest(
                f"the project id {project.id[:100]!r} is not valid: use letters, digits, '-', '_' and '.', at most 63 "
                "characters"
            )
        if not await self._db.write(lambda c: _insert(c, normalize_org(project.org), project)):
            raise Exists(f"project {project.id!r} already exists; {advice.INSPECT_PROJECT(project=project.id)}")
        return CreateProjectResponse()

    async def update_project(self, request: Any, ctx: Any) -> Any:
        """All of it is replaced: what the request leaves out is empty then, and the state active."""
        project = request.project
        if not project.id:
            raise InvalidRequest("the project has no id")
        check_lengths(request)
        values = (
            project.name,
            project.description,
            json.dumps(dict(project.labels.values)).encode(),
            project.state,
            now_micros(),
            normalize_org(project.org),
            project.id,
        )
        hooks = self._projects.archive_hooks if project.state in _ARCHIVED else []
        user = caller().name

        def job(c: Connection) -> list[Callable[[], Awaitable[object]]]:
            if not c.execute(
                "UPDATE projects SET name = ?, description = ?, labels = ?, state = ?, updated_at = ? "
                "WHERE org = ? AND id = ?",
                values,
            ):
                raise Missing(f"project {project.id!r} not found; {advice.LIST_PROJECTS()}")
            return [hook(c, normalize_org(project.org), project.id, user) for hook in hooks]

        for committed in await self._db.write(job):
            await committed()
        return UpdateProjectResponse()

    async def get_project(self, request: Any, ctx: Any) -> Any:
        if not request.id:
            raise InvalidRequest("the request must specify a project id")
        rows = await self._db.read(
            lambda c: c.query(
                f"SELECT {_COLUMNS} FROM projects WHERE org = ? AND id = ?", (normalize_org(request.org), request.id)
            )
        )
        if not rows:
            raise Missing(f"project {request.id!r} not found; {advice.LIST_PROJECTS()}")
        return GetProjectResponse(project=self._projects.message(rows[0]))

    async def list_projects(self, request: Any, ctx: Any) -> Any:
        """Archived ones are hidden unless a filter speaks of the state."""
        parts, params = ["org = ?"], [normalize_org(request.org)]
        restrict(parts, params, "id")
        speaks_of_state = False
        for text in filter(None, request.filters.split("+")):
            field, part, values = _parse_filter(text)
            speaks_of_state |= field == "state"
            parts.append(part)
            params.extend(values)
        if not speaks_of_state:
            parts.append("state NOT IN (1, 3)")
        keys = [SortKey("id")]
        if request.HasField("sort_by") and request.sort_by.key:
            if request.sort_by.key not in _FIELDS:
                raise InvalidRequest(f"projects cannot be sorted by {request.sort_by.key!r}")
            column = _FIELDS[request.sort_by.key]
            keys.insert(0, SortKey(column, _NOT_TEXT.get(column, str), request.sort_by.direction == Sort.DESCENDING))
        page = Page(keys, request.limit or UNLIMITED, request.token)
        rows, token = await self._db.read(lambda c: page.read(c, _COLUMNS, "projects", " AND ".join(parts), params))
        response = ListProjectsResponse()
        response.projects.projects.extend(self._projects.message(row) for row in rows)
        response.projects.token = token
        return response


def _parse_filter(text: str) -> tuple[str, str, list[Any]]:
    """`fn(field, value)`, as Flyte's clients write filters of projects."""
    match = _FILTER.fullmatch(text)
    if match is None or match[2] not in _FIELDS:
        raise InvalidRequest(f"invalid filter {text[:100]!r}; use a form such as eq(state, 0)")
    name, field, value = match.groups()
    values: list[Any] = value.split(";") if name == "value_in" else [value]
    if field == "state":
        if not all(v.isdigit() for v in values):
            raise InvalidRequest(f"the state in {text[:100]!r} must be a number")
        values = [int(v) for v in values]
    column = _FIELDS[field]
    if name == "eq":
        return field, f"{column} = ?", values
    if name == "ne":
        return field, f"{column} <> ?", values
    if name == "contains":
        return field, f"instr({column}, ?) > 0", values
    if name == "value_in":
        return field, f"{column} IN ({', '.join('?' * len(values))})", values
    raise InvalidRequest(f"unknown filter function {name!r}; available: eq, ne, contains and value_in")
