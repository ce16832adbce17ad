"""App serving on a cluster, composed: Knative runs the apps and leads requests to them."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from wingbeat._aliases import forward_attributes
from wingbeat.apps.knative.authorizer import Authorizer
from wingbeat.apps.knative.backend import KnativeBackend
from wingbeat.apps.knative.ext_authz import Authorization
from wingbeat.apps.knative.kourier import kourier_problem
from wingbeat.apps.knative.template import Templates, TemplateSettings
from wingbeat.apps.local.dataplane import Ingress
from wingbeat.apps.service import AppServing
from wingbeat.apps.settings import Addresses, AppSettings
from wingbeat.control import ControlPlane
from wingbeat.control.rpc.identity import process_user
from wingbeat.database import Database
from wingbeat.execution import Contract
from wingbeat.kubernetes import Client
from wingbeat.server.config.settings import Settings
from wingbeat.server.kubernetes.cluster import SettingsSource
from wingbeat.server.web.asgi import Application
from wingbeat.server.web.gate import Gate
from wingbeat.server.web.http import HttpServer

if TYPE_CHECKING:
    from wingbeat.server.access.service import Access


def authorization_server(settings: Settings, database: Database, apps: AppServing, access: Access | None) -> HttpServer:
    """What Kourier calls, not started. It trusts the caller's account of a request, so it has a port of its own."""
    addresses = apps.settings.addresses
    ingress = Ingress(port=addresses.port, internal_port=0, base_domain=addresses.base_domain)
    authorizer = Authorizer(database, apps.keys, apps.settings, partial(access.apps.check, ingress) if access else None)
    gate = Gate(allow_remote=True, extra_hosts=["extAuthz"])  # Envoy sends the name of Kourier's cluster as the host.
    application = Application([Authorization(authorizer.check)])
    return HttpServer(application, host=settings.host, port=settings.apps_auth_port, gate=gate)


def cluster_apps(
    settings: Settings | SettingsSource,
    client: Client,
    database: Database,
    control: ControlPlane,
    raw_data_prefix: str,
    *,
    url: str,
    signing_key: bytes = b"",
) -> AppServing:
    """Everything that serves apps, not started. `url`: what their names are below, as clients reach them; empty: as
    Knative itself says."""
    settings = settings if isinstance(settings, Settings) else settings.model()
    pods = settings.pod_settings
    problem = partial(kourier_problem, client, settings.namespace, settings.endpoint, settings.apps_auth_port)
    own_urls = settings.endpoint, settings.public_url, settings.data_endpoint
    return AppServing(
        database,
        KnativeBackend(client, settings.namespace, problem),
        control.projects,
        control.vault,
        AppSettings(
            contract=Contract(
                endpoint=settings.endpoint,
                apps_namespace=settings.namespace,
                extra=pods.default_env_vars,
                signing_key=signing_key,
                app_aliases=True,
            ),
            addresses=Addresses.below(url),
            raw_data_prefix=raw_data_prefix,
            user=process_user(),
            requires_auth=settings.apps_auth == "on" or (settings.apps_auth == "auto" and settings.auth),
            own_names=tuple(filter(None, (urlsplit(each).hostname for each in own_urls))),
            custom_domains=settings.apps_own_domains,
            cluster=Templates(
                TemplateSettings(
                    default_service_account=pods.default_service_account,
                    gpu=pods.accelerator("NVIDIA_GPU").resource_name,
                    secrets_webhook=pods.secrets_webhook,
                    pods=pods,
                )
            ),
        ),
    )


forward_attributes(__name__)
