"""The pages of artifacts: the names in a project, and the versions of one."""

from __future__ import annotations

import datetime as dt
from typing import Any, Protocol

from flyteidl2.artifact.artifact_pb2 import ArtifactName
from flyteidl2.artifact.artifact_service_pb2 import GetArtifactRequest, ListArtifactNamesRequest, ListArtifactsRequest
from flyteidl2.common.identifier_pb2 import ProjectIdentifier
from flyteidl2.common.list_pb2 import Filter, ListRequest

from wingbeat.control.artifacts import specs
from wingbeat.control.rpc import wire
from wingbeat.control.rpc.errors import InvalidRequest, Missing
from wingbeat.control.rpc.listing import MAX_LIMIT
from wingbeat.server.pages import literals, words
from wingbeat.server.pages.markup import Child, Html, query, tag
from wingbeat.server.pages.panel import fact_list
from wingbeat.server.pages.responses import Problem, Request
from wingbeat.server.pages.run import POLL_SECONDS, pager
from wingbeat.server.pages.site import Site, action_path, document, project_path, runs_path

PAGE_VERSIONS = 50
_TYPES = {"html": "text/html; charset=utf-8", "png": "image/png", "jpg": "image/jpeg", "jpeg": "image/jpeg"}
"""By the format of a card."""


class Artifacts(Protocol):
    """What the pages ask of the service of artifacts."""

    async def get_artifact(self, request: Any, ctx: Any) -> Any: ...

    async def list_artifacts(self, request: Any, ctx: Any) -> Any: ...

    async def list_artifact_names(self, request: Any, ctx: Any) -> Any: ...


async def names_page(site: Site, domain: str, project: str) -> Html:
    asked = ListArtifactNamesRequest(request=ListRequest(limit=MAX_LIMIT), project_id=_place(site, domain, project))
    found = await site.artifacts.list_artifact_names(asked, None)
    now = site.now()
    rows = [_name_row(group, domain, project, now) for group in found.groups]
    none = tag(
        "p",
        f"No artifacts in project {project}, domain {domain} yet. Publish one: ",
        tag("code", "flyte create artifact NAME --from-file FILE"),
        class_="gap",
    )
    return document(
        site,
        f"Artifacts of {project}",
        _crumbs(domain, project),
        tag("h1", "Artifacts"),
        tag("ul", rows, class_="tree runs") if rows else none,
        tag("p", "To find more: ", tag("code", "flyte get artifact --search WORD")) if found.token else None,
        poll=POLL_SECONDS,
    )


async def versions_page(site: Site, request: Request, domain: str, project: str, name: str) -> Html:
    """Raises Problem."""
    place, start = _place(site, domain, project), request.number("from", 0)
    this = ListRequest(filters=[Filter(function=Filter.EQUAL, field="name", values=[name])])
    of_name = await site.artifacts.list_artifact_names(ListArtifactNamesRequest(request=this, project_id=place), None)
    if not of_name.groups:
        raise Problem(
            404, f"Artifact {name} not found", f"Project {project}, domain {domain} has no artifact of this name."
        )
    asked = ListArtifactsRequest(
        request=ListRequest(limit=PAGE_VERSIONS, token=str(start)), project_id=place, name=name
    )
    (group,) = of_name.groups
    found = (await site.artifacts.list_artifacts(asked, None)).artifacts
    here, now = project_path(domain, project, "artifacts", name), site.now()
    facts: list[tuple[str, Child]] = [
        ("Project", f"{project} / {domain}"),
        ("Partition keys", specs.describe_schema(group.partition_schema)),
        ("Command", tag("code", f"flyte get artifact {name}")),
    ]
    return document(
        site,
        f"Artifact {name}",
        [*_crumbs(domain, project), (name, here)],
        tag("h1", "Artifact ", tag("bdi", name)),
        fact_list(facts),
        tag("h2", "Versions"),
        tag("ul", [_version_row(artifact, now) for artifact in found], class_="tree runs"),
        pager(here, start, len(found), group.versions, PAGE_VERSIONS),
        poll=POLL_SECONDS,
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


def _place(site: Site, domain: str, project: str) -> Any:
    return ProjectIdentifier(organization=site.org, name=project, domain=domain)


def _crumbs(domain: str, project: str) -> list[tuple[str, str]]:
    return [
        (f"{project} / {domain}", runs_path(domain, project)),
        ("artifacts", project_path(domain, project, "artifacts")),
    ]


def _name_row(group: Any, domain: str, project: str, now: dt.datetime) -> Html:
    name = group.latest.artifact_id.name.name
    link = tag("a", tag("bdi", name), href=project_path(domain, project, "artifacts", name))
    return _row(group.latest, now, link, " ", tag("span", words.plural(group.versions, "version"), class_="note"))


def _version_row(artifact: Any, now: dt.datetime) -> Html:
    spec = artifact.spec
    source: Child = spec.source.external_ref and tag("bdi", spec.source.external_ref)
    if spec.source.HasField("task_action"):
        action = wire.action_id(spec.source.task_action.action)
        source = tag("a", tag("bdi", f"{action.run}/{action.action}"), href=action_path(action))
    name, version = artifact.artifact_id.name, artifact.artifact_id.version
    card = project_path(name.domain, name.project, "artifacts", name.name, "card") + query(version=version)
    odd = artifact.partition_schema_mismatch.message
    return _row(
        artifact,
        now,
        tag("bdi", version),
        tag("span", tag("bdi", specs.describe_partition(spec)), class_="task"),
        tag("span", "from ", source, class_="note") if source else None,
        [" ", tag("a", "card", href=card, target="_blank", rel="noopener noreferrer")] if spec.info.card.uri else None,
        more=[
            tag("p", tag("code", literals.describe("", spec.value).text), class_="more"),
            tag("p", odd, class_="why") if odd else None,
        ],
    )


def _row(artifact: Any, now: dt.datetime, *name: Child, more: Child = None) -> Html:
    info = artifact.spec.info
    row = tag(
        "div",
        tag("span", info.user_metadata.get(specs.KIND) or info.card.type or "generic", class_="note"),
        tag("span", name, class_="name"),
        words.moment(wire.from_timestamp(artifact.created_at), now),
        tag("p", info.description, class_="more") if info.description else None,
        more,
        class_="row",
    )
    return tag("li", row, class_="action")
