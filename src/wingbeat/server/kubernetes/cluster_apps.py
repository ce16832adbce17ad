"""App serving on a cluster, composed: Knative runs the apps and leads requests to them."""

from __future__ import annotations

from wingbeat.apps.knative.backend import KnativeBackend
from wingbeat.apps.knative.template import Templates, TemplateSettings
from wingbeat.apps.service import AppServing
from wingbeat.apps.settings import Addresses, AppSettings
from wingbeat.control import ControlPlane
from wingbeat.control.rpc.identity import process_user
from wingbeat.database import Database
from wingbeat.execution import Contract
from wingbeat.kubernetes import Client
from wingbeat.server.config.settings import Settings
from wingbeat.server.kubernetes.cluster import ClusterSettings


def cluster_apps(
    settings: Settings | ClusterSettings,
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
    pods = settings.pod_settings
    return AppServing(
        database,
        KnativeBackend(client, settings.namespace),
        control.projects,
        control.vault,
        AppSettings(
            contract=Contract(
                endpoint=settings.endpoint,
                apps_namespace=settings.namespace,
                extra=pods.default_env_vars,
                signing_key=signing_key,
            ),
            addresses=Addresses.below(url),
            raw_data_prefix=raw_data_prefix,
            user=process_user(),
            cluster=Templates(
                TemplateSettings(
                    default_service_account=pods.default_service_account,
                    gpu=pods.accelerator("NVIDIA_GPU").resource_name,
                    secrets_webhook=pods.secrets_webhook,
                )
            ),
        ),
    )
