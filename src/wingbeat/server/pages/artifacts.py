"""Artifact lookups, and their cards."""

from __future__ import annotations

from typing import Any, Protocol

from flyteidl2.artifact.artifact_pb2 import ArtifactName
from flyteidl2.artifact.artifact_service_pb2 import GetArtifactRequest, ListArtifactNamesRequest
from flyteidl2.common.identifier_pb2 import ProjectIdentifier
from flyteidl2.common.list_pb2 import Filter, ListRequest

from wingbeat.control.rpc.errors import InvalidRequest, Missing
from wingbeat.server.pages.responses import Problem
from wingbeat.server.pages.site import Site

_TYPES = {"html": "text/html; charset=utf-8", "png": "image/png", "jpg": "image/jpeg", "jpeg": "image/jpeg"}
"""By the format of a card."""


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
