"""App serving on a cluster, composed: Knative runs the apps and leads requests to them."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
from collections.abc import AsyncIterator
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from wingbeat.apps.editors import Editors
from wingbeat.apps.knative import gateway
from wingbeat.apps.knative.admission import Admission
from wingbeat.apps.knative.backend import KnativeBackend
from wingbeat.apps.knative.callers import Callers
from wingbeat.apps.knative.ext_authz import Authorization
from wingbeat.apps.knative.guard import Guard
from wingbeat.apps.knative.ingress import Gateway
from wingbeat.apps.knative.objects import PODS
from wingbeat.apps.knative.projects import ProjectApps
from wingbeat.apps.knative.template import Templates, TemplateSettings
from wingbeat.apps.local.dataplane import DataPlaneUnavailable, Ingress
from wingbeat.apps.recorder import Recorder
from wingbeat.apps.service import AppServing
from wingbeat.apps.settings import Addresses, AppSettings
from wingbeat.control import ControlPlane
from wingbeat.control.rpc.identity import process_user
from wingbeat.database import Database
from wingbeat.execution import Contract
from wingbeat.kubernetes import ApiError, Client, Unreachable
from wingbeat.server.kubernetes.cluster import NotInstalled
from wingbeat.server.kubernetes.projects.namespaces import ProjectNamespaces
from wingbeat.server.web.application import Application
from wingbeat.server.web.http import HttpServer
from wingbeat.settings.model import Settings

if TYPE_CHECKING:
    from wingbeat.server.access.service import Access

STATUS_SECONDS = 10.0
"""How long a start waits for the kubelet to report this pod's image."""
_NO_GATEWAY = (
    "enable the app gateway (the chart's appsUrl and appsGateway, or --apps-url and --apps-gateway-port), or to leave "
    "apps open with --apps-auth off"
)
_TLS_OPTIONS = "an https --apps-url and --apps-tls-secret (the chart's appsUrl and appsTlsSecret)"


@contextlib.asynccontextmanager
async def app_listeners(
    settings: Settings, database: Database, apps: AppServing, access: Access | None, editors: Editors | None = None
) -> AsyncIterator[None]:
    """Run the app gateway, if it has a port. Raises NotInstalled."""
    async with contextlib.AsyncExitStack() as stack:
        if settings.apps_gateway_port:
            addresses = apps.settings.addresses
            ingress = Ingress(port=addresses.port, internal_port=0, base_domain=addresses.base_domain)
            login = partial(access.apps.check, ingress, tls_options=_TLS_OPTIONS) if access else None
            admission = Admission(database, apps.keys, apps.settings, login, settings.apps_upstream, editors)
            check = HttpServer(Application([Authorization(admission.check)]))
            _, check_port = await check.start()
            stack.push_async_callback(check.stop)
            folder, drain = settings.data_dir / "apps" / "gateway", settings.apps_drain_timeout
            try:
                await stack.enter_async_context(
                    gateway.running(folder, settings.host, settings.apps_gateway_port, check_port, drain, apps.recorder)
                )
            except DataPlaneUnavailable as error:
                raise NotInstalled(f"the app gateway cannot serve port {settings.apps_gateway_port}: {error}") from None
        yield


async def guard_image(client: Client, settings: Settings) -> str:
    """By its digest, if this pod runs it. Knative then need not ask the registry, for which it may lack a login."""
    image, own = settings.apps_guard_image, os.environ.get("POD_NAME")
    if not (image and own) or "@" in image:
        return image
    repository = re.sub(":[^:/]*$", "", image)
    with contextlib.suppress(ApiError, Unreachable, TimeoutError):
        async with asyncio.timeout(STATUS_SECONDS):
            while True:
                pod = json.loads(await client.request("GET", PODS.path(settings.namespace, own)))
                names = {each["name"] for each in pod["spec"]["containers"] if each["image"] == image}
                ids = [
                    each.get("imageID") for each in pod["status"].get("containerStatuses", []) if each["name"] in names
                ]
                if any(ids) or not names:
                    # An image that was loaded onto the node has no digest in that repository.
                    pulled = (each for each in ids if f"/{repository}@" in f"/{each}")
                    return next((f"{repository}@{each.rpartition('@')[2]}" for each in pulled), image)
                await asyncio.sleep(0.5)
    return image


async def _no_gateway() -> str:
    return _NO_GATEWAY


def cluster_apps(
    settings: Settings,
    client: Client,
    database: Database,
    control: ControlPlane,
    raw_data_prefix: str,
    *,
    url: str,
    signing_key: bytes = b"",
    projects: ProjectNamespaces | None = None,
    guard_image: str = "",
) -> AppServing:
    """Everything that serves apps, not started. `url`: what their names are below, as clients reach them; empty: as
    Knative itself says."""
    pods = projects.pods if projects else settings.pod_settings
    addresses = Addresses.below(url)
    server, through_gateway = settings.namespace, bool(settings.apps_gateway_port)
    gateway_of = partial(Gateway, addresses.base_domain, settings.apps_tls_secret)
    enforced = settings.apps_auth == "on"
    guard = Guard(guard_image, control.vault.derive("app guards")) if enforced else None
    recorder = Recorder()
    recorder.coverage = "Requests are counted only with the app gateway."

    def backend_of(namespace: str) -> KnativeBackend:
        if not through_gateway:
            return KnativeBackend(client, namespace, _no_gateway, recorder=recorder)
        own = gateway_of("" if namespace == server else server, signing_key, guard)
        return KnativeBackend(client, namespace, gateway=own, recorder=recorder)

    home = backend_of(server)
    own_urls = settings.endpoint, settings.public_url, settings.data_endpoint
    return AppServing(
        database,
        ProjectApps(home, backend_of, projects) if projects else home,
        control.projects,
        control.vault,
        AppSettings(
            contract=Contract(
                endpoint=settings.endpoint,
                apps_namespace=settings.namespace,
                extra=pods.default_env_vars,
                signing_key=signing_key,
                app_aliases=True,
                public_url=settings.links_url,
                gateway_aliases=through_gateway and projects is not None,
            ),
            project_namespace=projects.name if projects else None,
            addresses=addresses,
            raw_data_prefix=raw_data_prefix,
            user=process_user(),
            requires_auth=enforced,
            proof=guard.proof if guard else None,
            is_pod_of=Callers(client).is_pod_of,
            forwarding_headers=settings.apps_forwarding_headers,
            own_names=tuple(filter(None, (urlsplit(each).hostname for each in own_urls))),
            custom_domains=settings.apps_own_domains,
            cluster=Templates(
                TemplateSettings(
                    default_service_account=pods.default_service_account,
                    gpu=pods.accelerator("NVIDIA_GPU").resource_name,
                    secrets_webhook=pods.secrets_webhook,
                    pods=pods,
                    memory_limits=settings.apps_memory_limits != "off",
                )
            ),
        ),
    )
