"""The released entry points and helpers of the pages, on top of the route table."""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, Protocol

from flyteidl2.artifact.artifact_pb2 import ArtifactName
from flyteidl2.artifact.artifact_service_pb2 import GetArtifactRequest, ListArtifactNamesRequest
from flyteidl2.common.identifier_pb2 import ProjectIdentifier
from flyteidl2.common.list_pb2 import Filter, ListRequest

from wingbeat._legacy.pages import app_path as app_path
from wingbeat.apps import AppId, ReplicaLogLine
from wingbeat.apps.overview import AppView
from wingbeat.apps.records import RevisionRecord
from wingbeat.auth import caller
from wingbeat.control import LogLinks, LogSource
from wingbeat.control.rpc.errors import InvalidRequest, Missing
from wingbeat.control.workflow.callbacks import Callbacks
from wingbeat.control.workflow.feed import Feed
from wingbeat.database import RecordNotFound, RecordQuery, Records
from wingbeat.resources import ROOT_ACTION, ActionId, ActionRecord, RunId
from wingbeat.server.console import files, logs, routes
from wingbeat.server.console import site as live
from wingbeat.server.console.site import Problem, page_head, project_path
from wingbeat.server.web import routing
from wingbeat.server.web.asgi import Receive, Scope, Send
from wingbeat.server.web.markup import Child, Html, join, query, tag, visible
from wingbeat.server.web.responses import PAGE_POLICY, Request, Response, html_response, text_response
from wingbeat.server.web.routing import Mounts, Router
from wingbeat.storage import Storage

FIRST_COMMAND = "flyte --endpoint {endpoint} --insecure run hello.py main"
FORM_POLICY = PAGE_POLICY
MAX_ANSWER_BYTES, MAX_NAME, MAX_REPORT = routing.MAX_BODY, routing.MAX_NAME, files.MAX_REPORT
Stream = Callable[[Receive, Send], Awaitable[None]]
Answer, page_answer, text_answer = Response, html_response, text_response
_TYPES = {"html": "text/html; charset=utf-8", "png": "image/png", "jpg": "image/jpeg", "jpeg": "image/jpeg"}


class Mounted:
    """Bound routes as one ASGI application."""

    def __init__(self, mounts: Mounts) -> None:
        self._router = Router(mounts)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await (self._router.find(scope) or text_response("path not found\n", 404))(scope, receive, send)


class Site(live.Pages):
    def __init__(
        self,
        records: Records,
        storage: Storage,
        logs: LogSource,
        feed: Feed,
        artifacts: Any,
        *,
        org: str,
        endpoint: str,
        clock: Callable[[], dt.datetime],
        heartbeat_seconds: float,
        apps: Any = None,
        log_links: LogLinks,
        answer_path: Callable[[ActionId], str] | None = None,
    ) -> None:
        super().__init__(records, storage, logs, artifacts, apps, "", "", org, heartbeat_seconds)
        self.feed, self.endpoint, self.now = feed, endpoint, clock
        self.log_links, self.answer_path, self.assets = log_links, answer_path, live._assets()


class Pages(Mounted):
    def __init__(self, site: Site, data_folder: str, first_command: str) -> None:
        site.data_folder, site.first_command = data_folder, first_command
        super().__init__(routes.PAGES.bind(site))


def utc_now() -> dt.datetime:
    return dt.datetime.now(dt.UTC)


def run_pages(
    records: Records,
    storage: Storage,
    log_source: LogSource,
    feed: Feed,
    artifacts: Any,
    *,
    org: str,
    endpoint: str,
    data_folder: str = "",
    first_command: str = "",
    apps: Any = None,
    log_links: LogLinks | None = None,
    answer_path: Callable[[ActionId], str] | None = None,
    clock: Callable[[], dt.datetime] = utc_now,
    heartbeat_seconds: float = 10.0,
) -> Mounts:
    command = first_command or FIRST_COMMAND.format(endpoint=endpoint.partition("://")[2] or endpoint)
    facts = data_folder or storage.base_uri, command
    return routes.PAGES.bind(live.Pages(records, storage, log_source, artifacts, apps, *facts, org, heartbeat_seconds))


def answering_pages(callbacks: Callbacks) -> Mounts:
    return routes.SIGNALS.bind(callbacks)


def read_request(scope: Scope) -> Request:
    """Raises Problem for an invalid name."""
    request = Request.of(scope)
    if any(map(routing._invalid_name, request.segments)):
        raise Problem(404, "Page not found", "The URL contains an invalid name.")
    return request


class Busy(Exception):
    """Too many streams are open."""


@contextlib.contextmanager
def counted(site: Site) -> Iterator[None]:
    """Raises Busy."""
    if site.streams >= logs.MAX_STREAMS:
        raise Busy
    site.streams += 1
    try:
        yield
    finally:
        site.streams -= 1


class Apps(Protocol):
    """What the pages ask of app serving."""

    async def overview(self) -> list[AppView]: ...

    async def view(self, app: AppId) -> AppView: ...

    async def tail(self, app: AppId, count: int) -> list[ReplicaLogLine]: ...

    async def revisions(self, app: AppId) -> list[RevisionRecord]: ...


async def root_record(site: Site, run: RunId) -> ActionRecord:
    """The first action of the run. Raises Problem where there is no such run."""
    query_ = RecordQuery(org=run.org, project=run.project, domain=run.domain, run=run.run, parent="", limit=1)
    found = await site.records.list(query_)
    if not found:
        raise Problem(
            404,
            f"Run {run.run} not found",
            join(
                f"Project {run.project}, domain {run.domain} has no run of this name; it may have been deleted. See ",
                tag("a", "the list of runs", href=runs_path(run.domain, run.project)),
                ", or ",
                tag("code", "flyte get run"),
                ".",
            ),
        )
    return found[0]


async def record_of(site: Site, id: ActionId) -> ActionRecord:
    """Raises Problem where there is no such action."""
    try:
        return await site.records.get(id)
    except RecordNotFound:
        raise Problem(404, f"Action {id.action} not found", f"Run {id.run} has no action of this name.") from None


def chosen_action(request: Request, run: RunId) -> ActionId:
    """The action that a part of the page is asked for."""
    return run.action(request.query.get("i") or ROOT_ACTION)


class Artifacts(Protocol):
    """What the pages ask of the service of artifacts."""

    async def get_artifact(self, request: Any, ctx: Any) -> Any: ...

    async def list_artifacts(self, request: Any, ctx: Any) -> Any: ...

    async def list_artifact_names(self, request: Any, ctx: Any) -> Any: ...


async def require(site: Site, domain: str, project: str, name: str) -> None:
    """Raises Problem unless the artifact exists."""
    this = ListRequest(filters=[Filter(function=Filter.EQUAL, field="name", values=[name])])
    place = ProjectIdentifier(organization=site.org, name=project, domain=domain)
    found = await site.artifacts.list_artifact_names(ListArtifactNamesRequest(request=this, project_id=place), None)
    if not found.groups:
        raise Problem(
            404, f"Artifact {name} not found", f"Project {project}, domain {domain} has no artifact of this name."
        )


async def card(site: Site, domain: str, project: str, name: str, version: str) -> Any:
    """The ArtifactCard of a version. Raises Problem."""
    wanted = ArtifactName(org=site.org, project=project, domain=domain, name=name)
    try:
        found = await site.artifacts.get_artifact(GetArtifactRequest(name=wanted, version=version), None)
    except (InvalidRequest, Missing) as error:
        raise Problem(404, "Artifact not found", str(error)) from None
    if not found.artifact.spec.info.card.uri:
        raise Problem(404, "Card not found", f"Version {version} of artifact {name} has no card.")
    return found.artifact.spec.info.card


def content_type(card: Any) -> str:
    """Text is shown as it is, but for HTML."""
    return _TYPES.get(card.format, "text/plain; charset=utf-8")


def runs_path(domain: str, project: str) -> str:
    return project_path(domain, project, "runs")


def run_path(run: RunId, *rest: str) -> str:
    return project_path(run.domain, run.project, "runs", run.run, *rest)


def action_path(id: ActionId, *rest: str, attempt: int | None = None) -> str:
    """The page of a run with one of its actions chosen; with `rest`, a part of it."""
    return run_path(id.run_id, *rest) + query(i=id.action, attempt=attempt)


def page_title(title: str) -> str:
    return visible(f"{title} · Wingbeat")


def _account() -> Html | None:
    name = caller().name
    return (
        tag("form", name, tag("button", "Log out"), method="post", action="/logout", class_="account") if name else None
    )


def document(site: Site, title: str, crumbs: list[tuple[str, str]], *main: Child, **data: str | int | None) -> Html:
    """A whole page. `crumbs` are (text, address) from the home page down; `data` are data attributes of the main
    part."""
    trail = tag(
        "nav",
        tag("ol", [tag("li", tag("a", text, href=address)) for text, address in [("Wingbeat", "/"), *crumbs]]),
        aria_label="Breadcrumb",
    )
    body = tag(
        "body",
        tag("a", "Skip to the content", href="#main", class_="skip"),
        tag("header", trail, _account(), class_="top"),
        tag("main", join(*main), id="main", **{f"data_{k}": v for k, v in data.items()}),
    )
    return join(Html("<!doctype html>\n"), tag("html", page_head(title), body, lang="en"))
