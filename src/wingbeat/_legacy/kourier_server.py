"""The released server for Kourier's cluster-wide check, which the app gateway replaced."""

from __future__ import annotations

from functools import partial

from wingbeat._legacy.kourier_authorizer import Authorizer
from wingbeat.apps.backend import Revision
from wingbeat.apps.knative.ext_authz import Authorization
from wingbeat.apps.knative.objects import KOURIER
from wingbeat.apps.local.dataplane import Ingress
from wingbeat.apps.service import AppServing
from wingbeat.database import Database
from wingbeat.server.access.service import Access
from wingbeat.server.config.settings import Settings
from wingbeat.server.web.application import Application
from wingbeat.server.web.gate import Gate
from wingbeat.server.web.http import HttpServer


def authorization_server(settings: Settings, database: Database, apps: AppServing, access: Access | None) -> HttpServer:
    """What Kourier calls, not started. It trusts the caller's account of a request, so it has a port of its own."""
    addresses = apps.settings.addresses
    ingress = Ingress(port=addresses.port, internal_port=0, base_domain=addresses.base_domain)
    authorizer = Authorizer(database, apps.keys, apps.settings, partial(access.apps.check, ingress) if access else None)
    gate = Gate(allow_remote=True, extra_hosts=["extAuthz"])  # Envoy sends the name of Kourier's cluster as the host.
    application = Application([Authorization(authorizer.check)])
    return HttpServer(application, host=settings.host, port=settings.apps_auth_port, gate=gate)


def ingress_class(revision: Revision) -> dict[str, str]:
    """Annotations that keep a protected app on Kourier. Another default ingress would not check its requests."""
    return dict(KOURIER) if revision.requires_auth and revision.public else {}
