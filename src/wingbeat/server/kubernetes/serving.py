"""The whole back end on a Kubernetes cluster: the services that the `flyte` CLI and SDK talk to, and the engine.

Records are in a database (PostgreSQL, or SQLite for one replica with a disk), TaskActions in the cluster or there too,
data in a bucket. Every replica answers; the one that holds the lease runs the engine.
"""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path
from urllib.parse import urlsplit

import msgspec
import structlog
from prometheus_client import REGISTRY

from wingbeat.catalog import OutputCatalog
from wingbeat.control import ControlPlane, ControlSettings
from wingbeat.control.tenancy.cluster_secrets import ClusterKeeper
from wingbeat.database import Database, Records, open_database
from wingbeat.engine import utc_now
from wingbeat.kubernetes import Client, ClusterSecrets, load_credentials
from wingbeat.resources import DEFAULT_ORG
from wingbeat.server.kubernetes.cluster import ClusterEngine, ClusterSettings
from wingbeat.server.kubernetes.cluster_actions import ClusterStore, DatabaseActions
from wingbeat.server.kubernetes.cluster_apps import cluster_apps
from wingbeat.server.kubernetes.joblogs import JobLogs
from wingbeat.server.kubernetes.podlogs import PodLogs
from wingbeat.server.kubernetes.webhook import secrets_webhook
from wingbeat.server.pages.answering import answering_pages
from wingbeat.server.pages.application import run_pages
from wingbeat.server.web.app_verbs import app_verbs
from wingbeat.server.web.asgi import Application
from wingbeat.server.web.gate import Gate
from wingbeat.server.web.health import health_pages
from wingbeat.server.web.http import HttpServer
from wingbeat.server.web.metrics import publish
from wingbeat.storage import DataServer, open_storage
from wingbeat.stores.kubernetes import KubernetesStore, RecordReceiver

log = structlog.get_logger("wingbeat.serving")


class ServeSettings(ClusterSettings, frozen=True, kw_only=True):
    data_dir: Path
    """For the keys of secrets and signed URLs, and for a database that is a file."""
    database: str = ""
    """A PostgreSQL URL; empty: an SQLite file in the data folder."""
    allow_remote: bool = False
    """Accept clients (and pods) from other computers. Whoever reaches the server runs code on the cluster."""
    allow_host: tuple[str, ...] = ()
    """More names that clients call the server by; that of the endpoint is known."""
    project: str = "default"
    domains: tuple[str, ...] = ("development", "staging", "production")
    apps_url: str = ""
    """What the names of apps are below, as clients reach them; empty: as Knative itself says."""
    deliveries: dict[str, str] = msgspec.field(default_factory=dict)
    """Of notifications, by name; this and what follows as in `ControlSettings`."""
    mail_server: str = ""
    mail_from: str = ""
    data_port: int = 8091
    """Where uploads and downloads of clients are served, on the same host."""
    data_endpoint: str = ""
    """Their URL as clients see it; empty: the endpoint's host with `data_port`."""

    @property
    def data_url(self) -> str:
        if self.data_endpoint:
            return self.data_endpoint
        host = urlsplit(self.endpoint).hostname or ""
        return f"http://{f'[{host}]' if ':' in host else host}:{self.data_port}"


async def serve(settings: ServeSettings, *, stop: asyncio.Event) -> None:
    """Serve until `stop` is set."""
    async with contextlib.AsyncExitStack() as stack:
        own_name = urlsplit(settings.endpoint).netloc
        gate = Gate(allow_remote=settings.allow_remote, extra_hosts=(own_name, *settings.allow_host))
        gate.check_host(settings.host)
        client = Client(load_credentials(settings.kubeconfig, settings.context))
        await stack.enter_async_context(client)
        settings.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        database = await open_database(settings.database or str(settings.data_dir / "wingbeat.db"))
        stack.push_async_callback(database.close)
        storage = open_storage(settings.storage)
        await storage.check()
        data_server = DataServer(
            settings.data_dir / "transfer",
            settings.storage,
            host=settings.host,
            port=settings.data_port,
            url=settings.data_url,
            allow_hosts=settings.allow_host,
        )
        await data_server.start()
        stack.push_async_callback(data_server.stop)
        records = Records(database)
        job_logs = JobLogs(storage)
        logs = PodLogs(client, settings.namespace, job_logs)
        store: ClusterStore
        if settings.database_actions:
            store = in_database = DatabaseActions(database)
            stack.callback(in_database.close)
        else:
            store = in_cluster = KubernetesStore(client, RecordReceiver(database), namespace=settings.namespace)
            stack.push_async_callback(in_cluster.close)
        secrets = ClusterSecrets(client, settings.namespace)
        control = ControlPlane(
            store,
            database,
            storage,
            data_server.signer,
            ControlSettings(
                endpoint=settings.endpoint,
                run_base=storage.join("runs"),
                raw_data_prefix=storage.raw_data_prefix,
                org=DEFAULT_ORG,
                default_project=settings.project,
                domains=tuple((name, name.capitalize()) for name in settings.domains),
                queues=tuple(settings.queues),
                log_links=settings.log_links,
                deliveries=settings.deliveries,
                mail_server=settings.mail_server,
                mail_from=settings.mail_from,
                start_command="wingbeat serve",
            ),
            secret_key_file=settings.data_dir / "secrets.key",
            secrets=ClusterKeeper(secrets),
            logs=logs,
        )
        engine = ClusterEngine(
            client,
            store,
            storage,
            settings,
            root=storage.base_uri,
            raw_data_prefix=storage.raw_data_prefix,
            job_logs=job_logs,
            secrets=secrets,
            catalog=OutputCatalog(database, storage, utc_now),
            announce=control.webhooks.announce,
        )
        if engine.shared is not None:
            logs.shared_place = engine.shared.place
        await control.start()
        stack.push_async_callback(control.close)
        apps = cluster_apps(settings, client, database, control, storage.raw_data_prefix, url=settings.apps_url)
        await apps.start()
        stack.push_async_callback(apps.close, keep=True)
        webhook = await stack.enter_async_context(
            secrets_webhook(client, namespace=settings.namespace, host=settings.host, port=settings.webhook_port)
        )
        checks = {**engine.checks(), **webhook, "database": lambda: _answers(database), "storage": storage.check}
        pages = run_pages(
            records,
            storage,
            logs,
            control.feed,
            control.artifacts,
            org=DEFAULT_ORG,
            endpoint=settings.endpoint,
            apps=apps,
            log_links=control.log_links,
            answer_path=control.callbacks.path,
        )
        application = Application(
            [*control.apps, *apps.apps],
            [*health_pages(checks), *answering_pages(control.callbacks), *app_verbs(apps), *pages],
        )
        publish(engine.controller, application, REGISTRY)
        http = HttpServer(application, host=settings.host, port=settings.port, gate=gate)
        await http.start()
        stack.push_async_callback(http.stop)
        log.info("ready", endpoint=settings.endpoint, port=settings.port)
        await engine.run(stop)


async def _answers(database: Database) -> None:
    await database.read(lambda connection: connection.query("SELECT 1"))
