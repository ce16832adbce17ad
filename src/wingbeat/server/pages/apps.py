"""The pages of apps: what is served in a project, and one app with its address, its state and what it prints."""

from __future__ import annotations

import datetime as dt
import textwrap
from typing import Protocol

from wingbeat.apps import AppId, ReplicaLogLine
from wingbeat.apps.overview import AppView
from wingbeat.apps.records import RevisionRecord
from wingbeat.control.rpc.errors import Missing
from wingbeat.server.pages import words
from wingbeat.server.pages.logs import clean
from wingbeat.server.pages.markup import Child, Html, join, outside_link, tag
from wingbeat.server.pages.panel import fact_list
from wingbeat.server.pages.responses import Problem
from wingbeat.server.pages.site import Site, document, project_path, runs_path

POLL_SECONDS = 3
SHOWN_LINES = 200
SHOWN_REVISIONS = 10

_BADGES = {
    "waiting": ("waiting", "◌"),
    "starting": ("starting", "◔"),
    "waking": ("starting", "◔"),
    "running": ("succeeded", "●"),
    "idle": ("succeeded", "○"),
    "failed": ("failed", "✗"),
    "stopped": ("aborted", "■"),
}
"""By state: the class that colours it, and its sign."""


class Apps(Protocol):
    """What the pages ask of app serving."""

    async def overview(self) -> list[AppView]: ...

    async def view(self, app: AppId) -> AppView: ...

    async def tail(self, app: AppId, count: int) -> list[ReplicaLogLine]: ...

    async def revisions(self, app: AppId) -> list[RevisionRecord]: ...


def app_path(app: AppId) -> str:
    return project_path(app.domain, app.project, "apps", app.name)


def badge(state: str) -> Html:
    name, sign = _BADGES[state]
    return tag("span", tag("span", sign, class_="sign", aria_hidden="true"), " ", state, class_=f"phase {name}")


async def app_links(apps: Apps) -> Html:
    """All apps in a line; empty when there are none."""
    return join(
        [
            tag(
                "span",
                badge(app.state),
                " ",
                tag("a", tag("bdi", app.app.name), href=app_path(app.app)),
                class_="label",
            ),
            " ",
        ]
        for app in await apps.overview()
    )


async def apps_page(site: Site, apps: Apps, domain: str, project: str) -> Html:
    found = [app for app in await apps.overview() if (app.app.project, app.app.domain) == (project, domain)]
    now = site.now()
    rows = [
        tag(
            "li",
            tag(
                "div",
                badge(app.state),
                tag(
                    "span",
                    tag("a", tag("bdi", app.app.name), href=app_path(app.app)),
                    " ",
                    outside_link(app.browser_url),
                    class_="name",
                ),
                words.moment(app.since, now),
                class_="row",
            ),
            class_="action",
        )
        for app in found
    ]
    none = tag(
        "p", f"No apps in project {project}, domain {domain} yet. Serve one: ", tag("code", "flyte serve FILE.py ENV")
    )
    return document(
        site,
        f"Apps of {project}",
        [(f"{project} / {domain}", runs_path(domain, project)), ("apps", project_path(domain, project, "apps"))],
        tag("h1", "Apps"),
        tag("ul", rows, class_="tree runs") if rows else none,
        poll=POLL_SECONDS,
    )


async def app_page(site: Site, apps: Apps, app: AppId) -> Html:
    try:
        view = await apps.view(app)
        lines, revisions = await apps.tail(app, SHOWN_LINES), await apps.revisions(app)
    except Missing:
        raise Problem(
            404, f"App {app.name} not found", f"Project {app.project}, domain {app.domain} has no app of this name."
        ) from None
    now = site.now()
    return document(
        site,
        f"{_BADGES[view.state][1]} {app.name}",
        [
            (f"{app.project} / {app.domain}", runs_path(app.domain, app.project)),
            ("apps", project_path(app.domain, app.project, "apps")),
            (app.name, app_path(app)),
        ],
        tag("h1", badge(view.state), " ", tag("bdi", app.name)),
        _message(view),
        fact_list(_facts(view, now)),
        tag("h2", "Revisions"),
        tag("ul", [_revision(revision, view, now) for revision in revisions[:SHOWN_REVISIONS]]),
        tag("h2", "Recent logs"),
        tag("pre", _log(lines), class_="log") if lines else tag("p", "Nothing yet.", class_="gap"),
        poll=POLL_SECONDS,
    )


def _message(view: AppView) -> Html | None:
    """In a line; below it, as they were, lines of the log that belong to it."""
    text, _, lines = view.message.partition("\n")
    if not text:
        return None
    said = [tag("p", text), tag("pre", textwrap.dedent(lines)) if lines else None]
    return tag("div", said, class_="failure" if view.state == "failed" else None)


def _facts(view: AppView, now: dt.datetime) -> list[tuple[str, Child]]:
    guard = "API key required" if view.asks_for_key else ""
    if view.wants_auth and not view.asks_for_key:
        guard = "anyone who can reach its address: this server does not enforce requires_auth"
    return [
        ("Address", outside_link(view.browser_url)),
        ("API address", tag("code", view.url) if view.url != view.browser_url else None),
        ("Internal address", tag("code", view.internal_url)),
        ("Access", guard or "anyone who can reach it"),
        ("Revision", f"{view.revision}" + (f", serving {view.serving}" if 0 < view.serving < view.revision else "")),
        ("Replicas", str(view.replicas)),
        ("Requests", f"{view.requests:,}"),
        ("Last wake", words.moment(view.last_wake, now, whole=True)),
        ("Deployed by", view.created_by),
        ("Logs", tag("code", f"wingbeat apps logs {view.app.for_wingbeat} --follow")),
    ]


def _revision(revision: RevisionRecord, view: AppView, now: dt.datetime) -> Html:
    serves = tag("strong", " (serving)") if revision.number == view.serving else None
    return tag("li", f"{revision.number}: {revision.reason}, ", words.moment(revision.created_at, now), serves)


def _log(lines: list[ReplicaLogLine]) -> Html:
    """Each line below the name of its replica, where there are several."""
    several = len({line.replica for line in lines}) > 1
    shown, last = [], ""
    for line in lines:
        if several and line.replica != last:
            last = line.replica
            shown.append(tag("span", f"{last}:\n", class_="line system"))
        at = line.at.astimezone(dt.UTC).isoformat(timespec="milliseconds")
        shown.append(tag("span", clean(line.text), "\n", class_="line system" if line.system else "line", title=at))
    return join(*shown)
