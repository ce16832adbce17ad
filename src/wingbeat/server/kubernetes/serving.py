"""`wingbeat serve` and `wingbeat controller`: the assembly with tasks as pods."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from functools import partial
from typing import Any

from wingbeat.apps.editors import editor_key
from wingbeat.apps.knative.copies import SECRET, SERVICE, IngressCopies
from wingbeat.apps.knative.editors import expose
from wingbeat.apps.knative.ingress import GATEWAY_SERVICE, Gateway
from wingbeat.apps.service import AppServing
from wingbeat.auth.workloads import IsRunning
from wingbeat.concurrency.supervisor import Supervisor
from wingbeat.control.masking.runs import SecretsUnavailable
from wingbeat.control.tenancy.cluster_secrets import ClusterKeeper
from wingbeat.control.upstream.remote_cache import RemoteCatalog
from wingbeat.control.upstream.reporting import EventsReceiver
from wingbeat.control.workflow.waiting import RunWaits
from wingbeat.database import Records
from wingbeat.engine import utc_now
from wingbeat.kubernetes import ApiError, Client, ClusterSecrets, Unreachable, load_credentials
from wingbeat.logs.archive import JobLogs
from wingbeat.plugins.pod import Cluster
from wingbeat.plugins.pod.masking import SecretMasks
from wingbeat.resources import ActionEvent, RunId
from wingbeat.server.assembly import Assembly
from wingbeat.server.assembly import log as log
from wingbeat.server.kubernetes.cluster import ClusterEngine, NotInstalled, bucket_of, unless_stopped
from wingbeat.server.kubernetes.cluster_actions import ClusterStore, DatabaseActions
from wingbeat.server.kubernetes.cluster_apps import app_listeners, cluster_apps, guard_image
from wingbeat.server.kubernetes.coexistence import controller_conflict, find_conflict, serve_conflict
from wingbeat.server.kubernetes.diagnosis import DOCTOR, Diagnosis
from wingbeat.server.kubernetes.home import namespace_home, wait_for_home
from wingbeat.server.kubernetes.image_builds import ImageBuilds
from wingbeat.server.kubernetes.log_archive import LogArchive
from wingbeat.server.kubernetes.pod_inputs import PodInputs
from wingbeat.server.kubernetes.pod_metrics import PodMetrics
from wingbeat.server.kubernetes.podlogs import PodLogs
from wingbeat.server.kubernetes.projects.bucket_access import PodAccess
from wingbeat.server.kubernetes.projects.namespaces import ProjectNamespaces, load_template
from wingbeat.server.kubernetes.run_waits import record_wait
from wingbeat.server.kubernetes.shared_keys import ensure_keys
from wingbeat.server.kubernetes.tls_secrets import read_certificate
from wingbeat.server.kubernetes.webhook import secrets_webhook
from wingbeat.server.kubernetes.workloads import workload_checks
from wingbeat.settings.model import Settings
from wingbeat.storage import Storage, open_storage
from wingbeat.stores.kubernetes import KubernetesStore, RecordReceiver

ONE_NAMESPACE = (
    "all projects share one namespace, in which a runner has every Secret and all data. Give the role in all projects, "
    "or give each project a namespace, with the chart's `projects.enabled: true` or with --projects"
)


class _OnKubernetes(Assembly):
    store: ClusterStore
    signing_key = b""
    projects: ProjectNamespaces | None = None

    def __init__(self, settings: Settings) -> None:
        super().__init__(settings, settings.endpoint)
        self.supervisor = Supervisor(leader=False)
        self.data_options = {"host": settings.host, "port": settings.data_port, "url": settings.data_url}

    async def run(self, stop: asyncio.Event) -> None:
        """The start may wait for the API server, so a signal ends it too."""
        if await unless_stopped(stop, self.start()):
            await self.serve(stop)

    async def _connect(self, **options: Any) -> None:
        credentials = load_credentials(self.settings.kubeconfig, self.settings.context)
        self.client = await self._stack.enter_async_context(Client(credentials, **options))
        await self._refuse_conflict(wait=False)
        if self.has_control_plane and self.settings.uses_postgresql:
            await ensure_keys(self.client, self.settings.namespace, self.settings.data_dir, auth=self.settings.auth)
            self.settings.check_auth_not_forgotten()
        await self.open_data()
        # The gateway may drain for minutes. Everything else that works in the background stops before it.
        self._app_listeners = await self._stack.enter_async_context(contextlib.AsyncExitStack())
        self.run_logs = self.job_logs = JobLogs(self.storage)

    async def _refuse_conflict(self, *, wait: bool) -> None:
        check = serve_conflict if self.has_control_plane else controller_conflict
        if conflict := await find_conflict(check, self.client, self.settings, wait=wait):
            raise NotInstalled(conflict)

    async def _build_engine(self, storage: Storage, **own: Any) -> None:
        settings = self.settings
        options = {**self.engine_options(), "job_logs": self.job_logs, "supervisor": self.supervisor, **own}
        options |= {"on_namespace": self._archive_logs, "before_start": self.load_pauses}
        self.engine = ClusterEngine(self.client, self.store, storage, settings, **options)
        await self.engine.check_installed()
        self.engine.on_build(self._wire_engine)
        for name, probe in self.engine.checks().items():
            self.watch_dependency(name, probe)
        hook = secrets_webhook(
            self.client,
            namespace=settings.namespace,
            host=settings.host,
            port=settings.webhook_port,
            projects=self.projects,
        )
        self.checks |= await self._stack.enter_async_context(hook)

    def _wire_engine(self) -> None:
        self.controller = self.engine.controller
        for plugin in filter(None, (self.engine.plugin, self.engine.builds)):
            self._archive_logs(plugin.cluster)

    def _archive_logs(self, cluster: Cluster) -> None:
        if self.settings.archive_logs:
            archive = LogArchive(cluster, self.job_logs, self.database if self.has_control_plane else None)
            archive.attach()
            self.supervisor.start("log archive", archive.run, leader_only=True)

    async def build_apps(self) -> AppServing:
        parts = self.settings, self.client, self.database, self.control
        apps = cluster_apps(
            *parts,
            self.storage.raw_data_prefix,
            url=self.settings.apps_url,
            signing_key=self.signing_key,
            projects=self.projects,
            guard_image=await guard_image(self.client, self.settings),
        )
        await self._app_listeners.enter_async_context(
            app_listeners(self.settings, self.database, apps, self.access, self.editors)
        )
        if self.settings.apps_gateway_port:
            gateway = Gateway(apps.settings.addresses.base_domain, self.settings.apps_tls_secret)
            self.expose_editor = partial(expose, self.client, self.settings.namespace, gateway)
            originals = {SERVICE: GATEWAY_SERVICE} | ({SECRET: gateway.tls_secret} if gateway.tls_secret else {})
            copies = IngressCopies(self.client, self.settings.namespace, originals, lambda: self.supervisor.leading)
            self.background("Knative watch", copies.ingresses.run)
            self.background("ingress copies", copies.run)
        return apps

    async def wait(self, stop: asyncio.Event) -> None:
        # The check at start-up passes if the API server is down. Leading needs a real answer.
        if await unless_stopped(stop, self._refuse_conflict(wait=True)):
            await self.engine.run(stop, replaces_flyte=not self.has_control_plane)
            await self.engine.release_pods()


class ClusterServer(_OnKubernetes):
    """The whole back end. Every replica serves requests, and the leader runs the engine."""

    command = "serve"
    logs: PodLogs
    _builds: ImageBuilds | None = None

    async def open_backend(self) -> None:
        template = load_template(self.settings)
        self.why_no_boundary = "" if template else ONE_NAMESPACE
        self.data_options["replicated"] = True
        await self._connect()
        namespace, projects = self.settings.namespace, None
        self.usage_probe = PodMetrics(self.client, self.database)
        if secret := self.settings.apps_tls_secret:
            self.certificates["Apps"] = partial(read_certificate, self.client, namespace, secret)
        if template is not None:
            self.projects = projects = ProjectNamespaces(
                self.client, self.database, template, self.settings.pod_settings, lambda: self.supervisor.leading
            )
        names = projects.name if projects else None
        self.logs = PodLogs(
            self.client,
            namespace,
            self.job_logs,
            Records(self.database),
            masks=SecretMasks(self.client, lambda run: self.control.masks.of(run)),
            shared_place=lambda id, attempt: self.engine.shared_place(id, attempt),
            project_namespace=names,
        )
        if self.access:
            self.signing_key = self.access.workloads.key
            self.access.workloads.checks = workload_checks(self.database, self.client, namespace, names)
        if projects and self.access and self.settings.storage_folder is None:
            self._serve_bucket(projects, self.access.workloads.checks)
        elif projects and not self.access:
            log.warning("without --auth, any task can act in every project through the API")
        self._secrets = ClusterSecrets(self.client, namespace)
        self.control_options = {"secrets": ClusterKeeper(self._secrets, projects.secret_changed if projects else None)}
        self.control_options["find_secret"] = self.secret_values
        self.control_options["read_from_cluster"] = PodInputs(self.client, self.database, self.settings, projects).read
        self.control_options["task_variables"] = self.settings.pod_settings.default_env_vars
        if self.settings.registry:
            self._builds = ImageBuilds(self.client, self.settings, projects)
            self.control_options |= {"images": self._builds, "builder": self._builds.builder}
        elif self.access:
            self.access.image_builder = "local"
        if self.settings.database_actions:
            self.store = in_database = DatabaseActions(self.database)
            self._stack.callback(in_database.close)
        else:
            self.store = in_cluster = KubernetesStore(self.client, RecordReceiver(self.database), namespace=namespace)
            self._stack.push_async_callback(in_cluster.close)

    def _serve_bucket(self, projects: ProjectNamespaces, checks: Mapping[str, IsRunning]) -> None:
        domains = self.settings.domains
        keys = projects.use_bucket_proxy(self.settings, self.signing_key, self.data_server.port)
        self.data_server.find_key = PodAccess(keys, self.database, checks, domains).find
        self.storage.isolated_domains = domains

    async def secret_values(self, run: RunId, group: str, key: str) -> list[bytes]:
        """A project's namespace may have a Secret of its own in place of the copy."""
        namespaces = [self.settings.namespace]
        if self.projects:
            namespaces.append(self.projects.name(run.project))
        try:
            return [value for each in namespaces for value in await self.logs.masks.values(each, run, group, key)]
        except (ApiError, Unreachable) as error:
            raise SecretsUnavailable(str(error)) from None

    async def open_ownership(self) -> None:
        await self.own()
        with contextlib.suppress(Unreachable):  # Then `wait` claims, before this replica can lead.
            await self.claim(await namespace_home(self.client, self.settings.namespace))

    async def _claim_after_outage(self) -> None:
        if self.ownership and not self.ownership.started:
            await self.claim(await wait_for_home(self.client, self.settings.namespace))

    async def start_engine(self) -> None:
        key = partial(editor_key, self.control.vault) if self.settings.apps_gateway_port else None
        await self._build_engine(
            self.storage,
            secrets=self._secrets,
            signing_key=self.signing_key,
            app_aliases=True,
            editor_key=key,
            builds=self._builds.plugin if self._builds else None,
            projects=self.projects,
            own_control_plane=True,
            masks=self.logs.masks,
        )

    def run_waits(self) -> RunWaits:
        return RunWaits(record=partial(record_wait, self.store, self.settings.queue_settings))

    async def wait(self, stop: asyncio.Event) -> None:
        """Services route to a pod for a moment after its deletion. A preStop hook would cover that too, but the pod
        would go on leading with its old settings after a rollout has finished."""
        if await unless_stopped(stop, self._claim_after_outage()):
            await super().wait(stop)
        await asyncio.sleep(self.settings.shutdown_delay)

    def backend_routes(self) -> list[Any]:
        return DOCTOR.bind(Diagnosis(self.client, self.storage, self.settings, self.projects))


class ControllerServer(_OnKubernetes):
    """Only the engine, in place of Flyte's executor. It reports to Flyte's control plane."""

    command = "controller"
    has_control_plane = False

    async def open_backend(self) -> None:
        await self._connect(agent="wingbeat-controller")
        self._events = EventsReceiver(
            self.settings.events or self.endpoint,
            cluster=self.settings.cluster,
            log_context=lambda id, attempt: self.engine.log_context(id, attempt),
            log_info=lambda event: self.engine.log_info(event),
            delivered=self._trace_event,
        )
        self._stack.push_async_callback(self._events.close)
        self.store = store = KubernetesStore(self.client, self._events, namespace=self.settings.namespace)
        self._stack.push_async_callback(store.close)

    async def start_engine(self) -> None:
        # Flyte's paths are all over the bucket. They are kept, so that either executor may finish what the other began.
        bucket = open_storage(bucket_of(self.settings.storage))
        catalog = RemoteCatalog(self.settings.cache or self.endpoint, bucket, utc_now)
        self._stack.push_async_callback(catalog.close)
        await self._build_engine(bucket, root=bucket.base_uri, catalog=catalog, review_fields=True)

    def _trace_event(self, event: ActionEvent) -> None:
        if self.tracing:
            self.tracing.event(event, self.controller.informer.get(event.id))
