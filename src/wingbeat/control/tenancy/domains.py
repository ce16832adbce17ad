"""DomainService. Domains are a server setting, so they can only be read."""

from __future__ import annotations

from typing import Any

from flyteidl2.org.domain_definition_pb2 import Domain
from flyteidl2.org.domain_service_connect import DomainService
from flyteidl2.org.domain_service_pb2 import GetDomainResponse, ListDomainsResponse

from wingbeat.control.rpc.errors import Missing, Unsupported
from wingbeat.control.settings import ControlSettings
from wingbeat.resources import normalize_org


class DomainApi(DomainService):  # type: ignore[misc]
    def __init__(self, settings: ControlSettings) -> None:
        org = normalize_org(settings.org)
        self._domains = {id: Domain(id=id, org=org, friendly_name=name) for id, name in settings.domains}

    async def list_domains(self, request: Any, ctx: Any) -> Any:
        return ListDomainsResponse(domains=self._domains.values())

    async def get_domain(self, request: Any, ctx: Any) -> Any:
        if request.id not in self._domains:
            raise Missing(f"domain {request.id[:100]!r} not found; available: {', '.join(self._domains)}")
        return GetDomainResponse(domain=self._domains[request.id])

    async def create_domain(self, request: Any, ctx: Any) -> Any:
        raise Unsupported("domains are a server setting; change them with --domains")

    update_domain = delete_domain = create_domain
