"""Answers a Kourier whose ConfigMap still names this server as its authorizer, as earlier releases set it up.

Without an answer, Kourier would refuse every request in the cluster. Nothing here admits anyone to a protected app.
"""

from __future__ import annotations

import time

import structlog

from wingbeat.apps import records, specs
from wingbeat.apps.addresses import find_owner
from wingbeat.apps.knative.ext_authz import Request
from wingbeat.apps.knative.objects import GROUP, MANAGED, OWNER
from wingbeat.apps.knative.refusals import patch_command
from wingbeat.apps.knative.routing import TARGET
from wingbeat.apps.local.forward_auth import AuthResponse
from wingbeat.apps.settings import AppSettings
from wingbeat.database import Connection, Database

log = structlog.get_logger("wingbeat.apps")

KEYS = ("host", "protocol", "failure-mode-allow", "max-request-body-bytes", "pack-as-bytes")
REMOVAL = patch_command("kourier", dict.fromkeys(f"extauthz-{key}" for key in KEYS))
WARN_SECONDS = 3600
_MOVING = "This app is moving behind Wingbeat's app gateway. See the upgrade steps in docs/operations/upgrade.md.\n"


class RetiredCheck:
    def __init__(self, db: Database, settings: AppSettings) -> None:
        self._db, self._settings = db, settings
        self._warn_at = 0.0

    async def check(self, request: Request) -> AuthResponse:
        if time.monotonic() >= self._warn_at:
            self._warn_at = time.monotonic() + WARN_SECONDS
            log.warning(
                "Kourier still asks this server about every request in the cluster, so all Knative services fail "
                "while it is down; see the upgrade steps in docs/operations/upgrade.md",
                last_step=REMOVAL,
            )
        route = request.route
        namespace = route.get(f"{GROUP}/routeNamespace") or route.get(f"{GROUP}/domainMappingNamespace")
        ours = MANAGED in route and namespace == self._settings.contract.apps_namespace
        public = route.get("visibility") != "ClusterLocal"
        if ours and public and not await self._is_anonymous(route.get(TARGET) or route.get(OWNER, "")):
            return AuthResponse(503, _MOVING, {"retry-after": "5"})
        return AuthResponse(200, headers={"x-flyte-user": ""} if ours and public else {})

    async def _is_anonymous(self, label: str) -> bool:
        def job(c: Connection) -> bool:
            record = records.find(c, app) if (app := find_owner(c, label, "")) else None
            return record is not None and bool(specs.parse(record.spec).security_context.allow_anonymous)

        return not self._settings.requires_auth or await self._db.read(job)
