"""The server behind `up`, `serve` and `controller`. Parts start in dependency order and stop in reverse."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar, Required, TypedDict

import structlog
from prometheus_client import REGISTRY

from wingbeat.apps.editors import Editors
from wingbeat.apps.service import AppServing
from wingbeat.catalog import OutputCatalog
from wingbeat.concurrency.supervisor import Loop, Supervisor, cancel
from wingbeat.control import Builder, ControlPlane, ControlSettings, LogSource, Retention, RetentionPolicy
from wingbeat.control.data.images import Images
from wingbeat.control.masking.runs import FindSecret
from wingbeat.control.notifications.outgoing import Refusal
from wingbeat.control.pruning.neighbours import Tenure
from wingbeat.control.pruning.retention import RunLogs
from wingbeat.control.recovery.secret_versions import ReadSecret
from wingbeat.control.rpc.codec import intercept
from wingbeat.control.rpc.errors import NotNow
from wingbeat.control.tenancy.organizations import accept_any_organization
from wingbeat.control.tenancy.secrets import SecretKeeper
from wingbeat.control.workflow.pause_feed import PauseFeed
from wingbeat.control.workflow.pauses import PauseService
from wingbeat.control.workflow.waiting import RunWaits
from wingbeat.database import Database, open_database
from wingbeat.engine import Catalog, Controller, utc_now
from wingbeat.engine.conditions import Announce
from wingbeat.engine.controller import OnSuccess, Trace
from wingbeat.engine.masking import RunSecrets
from wingbeat.engine.publishing import Publish
from wingbeat.scheduling.budget import Budget
from wingbeat.server.access.offboarding import offboard
from wingbeat.server.access.remote_clients import with_remote_data
from wingbeat.server.api.assembly import PageOptions as PageOptions
from wingbeat.server.api.assembly import start_console
from wingbeat.server.api.debugger import Expose
from wingbeat.server.api.jobs import Job
from wingbeat.server.api.samples import UsageProbe
from wingbeat.server.api.server_status import ReadCertificate, ServerMonitor, certificate_files
from wingbeat.server.ownership.claims import Home, Ownership
from wingbeat.server.ownership.places import Place, storage_place
from wingbeat.server.ownership.record import NotOwner
from wingbeat.server.runtime import spare_cycle_collector
from wingbeat.server.web.application import Application
from wingbeat.server.web.bucket import INTERVAL, BucketHealth
from wingbeat.server.web.dependencies import Dependencies
from wingbeat.server.web.gate import Gate
from wingbeat.server.web.health import Check, health_pages
from wingbeat.server.web.http import HttpServer
from wingbeat.server.web.idempotency import Idempotency
from wingbeat.server.web.metrics import DISK_FREE, publish
from wingbeat.server.web.routing import with_filter
from wingbeat.server.web.steps import with_step_stream
from wingbeat.settings.model import Settings
from wingbeat.settings.quantities import parse_deliveries
from wingbeat.settings.reserve import Reserve
from wingbeat.storage import DataServer, FolderStorage, Storage, open_storage
from wingbeat.storage.leftovers import ObserveLaunches, keep_sweeping
from wingbeat.stores import Store

if TYPE_CHECKING:
    from wingbeat.server.access.service import Access
    from wingbeat.server.tracing import Tracing

log = structlog.get_logger("wingbeat.server")


class DataOptions(TypedDict, total=False):
    host: str
    port: int
    url: str
    replicated: bool


class ControlOptions(TypedDict, total=False):
    secrets: SecretKeeper
    images: Images
    builder: Builder
    task_variables: Mapping[str, str]
    webhook_refusal: Refusal | None
    find_secret: FindSecret
    read_from_cluster: ReadSecret


class EngineOptions(TypedDict, total=False):
    root: Required[str]
    raw_data_prefix: Required[str]
    trace: Trace
    catalog: Catalog
    on_success: OnSuccess
    publish: Publish
    announce: Announce
    run_secrets: RunSecrets


class Assembly(ABC):
    """Builds, starts and stops the parts of a server. Each command is a subclass that chooses the store, the compute
    back end and whether the control plane runs.

    The order is `open_backend`, the control plane, `start_engine`, `build_apps`, the console, and last the listener. A
    part gets its collaborators as arguments. Where two need each other, the first gets a method of the assembly, which
    looks the second up when it is called. Whatever has started is on one exit stack, so a failed start undoes itself.
    """

    command: ClassVar[str]
    has_control_plane: ClassVar[bool] = True
    database: Database
    storage: Storage
    store: Store
    control: ControlPlane
    editors: Editors
    apps: AppServing
    controller: Controller
    logs: LogSource
    run_logs: RunLogs
    budget: Budget | None = None
    slurm_jobs: Callable[[], list[Job]] = list
    usage_probe: UsageProbe | None = None
    """Measures running attempts for the console. `open_backend` or `start_engine` sets it."""
    observe_launches: ObserveLaunches | None = None
    """For the sweep of staged uploads. `open_backend` sets it."""
    expose_editor: Expose | None = None
    """Routes the ingress to a debug session. `build_apps` sets it."""
    why_no_boundary = ""
    """Why no runner can be limited to some projects, and what to do. `open_backend` sets it."""
    ownership: Ownership | None = None
    """None for a server without a control plane, and for a subclass that does not call `open_ownership`."""

    def __init__(self, settings: Settings, endpoint: str, listener: socket.socket | None = None) -> None:
        self.settings, self.endpoint, self.listener = settings, endpoint, listener
        self.supervisor = Supervisor()
        self.checks: dict[str, Check] = {}
        """Readiness. What all replicas share goes to `watch_dependency` instead."""
        self.certificates: dict[str, ReadCertificate] = {}
        """Those that are not files, by their name in the console's overview."""
        self._dependencies = Dependencies()
        self._reserve = Reserve(settings.data_dir)
        self._storage_reachable = True
        self.tracing: Tracing | None = None
        self.access: Access | None = None
        # A back end's own arguments for DataServer, ControlPlane and Pages.
        self.data_options: DataOptions = {}
        self.control_options: ControlOptions = {}
        self.page_options: PageOptions = {}
        self._stack = contextlib.AsyncExitStack()

    @abstractmethod
    async def open_backend(self) -> None:
        """Call `open_data`, then set `store` and, for a control plane, `logs` and `run_logs`."""

    @abstractmethod
    async def start_engine(self) -> None:
        """Set `controller`."""

    @abstractmethod
    async def build_apps(self) -> AppServing: ...

    @abstractmethod
    async def wait(self, stop: asyncio.Event) -> None:
        """Return when the server should stop."""

    def backend_routes(self) -> list[Any]:
        """Routes of the control plane that only this back end has."""
        return []

    def run_waits(self) -> RunWaits:
        """How the control plane reports `run.wait()` to the engine: by default, through the record of `budget`."""
        return RunWaits(declare=self.budget.waits.declare if self.budget else None)

    async def open_ownership(self) -> None:
        """`open_data` calls it before anything uses the storage. Call `own`, and then `claim`."""
        return

    async def own(self, *others: Place) -> None:
        """Prepare to claim the database, the storage and `others`."""
        self._storage_place = storage_place(self.storage)
        places = [self._storage_place, *(each for each in others if each.name != self._storage_place.name)]
        self.ownership = Ownership(self.settings, self.database, places)
        await self.ownership.open()
        self._stack.push_async_callback(self.ownership.close)

    async def claim(self, home: Home) -> None:
        """Raises NotOwner."""
        assert self.ownership is not None
        await self.ownership.start(home, unavailable=() if self._storage_reachable else [self._storage_place])
        for place in self.ownership.places:
            self.background("owner check", partial(self.ownership.watch, place))

    async def _tenure(self) -> Tenure:
        if (ownership := self.ownership) is None:
            return Tenure()
        try:
            record = await ownership.confirm_deletion(self._storage_place)
        except NotOwner as error:
            raise NotNow(str(error)) from None
        return Tenure(ownership.sharing(self._storage_place, record), record.verified, ownership.advice(record))

    def keep_running(self) -> bool:
        """Whether tasks and apps outlive this stop of the server."""
        return True

    async def run(self, stop: asyncio.Event) -> None:
        await self.start()
        await self.serve(stop)

    async def serve(self, stop: asyncio.Event) -> None:
        """Run a started server until it should stop, then stop it."""
        async with self._stack:
            spare_cycle_collector()
            async with self.ownership.held() if self.ownership else contextlib.nullcontext():
                await self.wait(stop)
            log.info("stopping")

    async def start(self) -> None:
        """On failure, stop what was started and raise the error."""
        try:
            await self._start()
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        await self._stack.aclose()

    async def load_pauses(self) -> None:
        """Give `controller` the stored pauses. Await it before each `controller.start`."""
        if self.has_control_plane:
            await self._pause_feed.load()

    def cache_size(self, project: str) -> int:
        """Bytes of the project's download caches. Called in a thread."""
        return 0

    def background(self, name: str, loop: Loop) -> None:
        self._stack.push_async_callback(cancel, self.supervisor.start(name, loop))

    def watch_dependency(self, name: str, probe: Check, **options: float) -> None:
        self.background("dependency probe", partial(self._dependencies.watch, name, probe, **options))

    async def _start(self) -> None:
        settings = self.settings
        for warning in settings.warnings():
            log.warning(warning)
        settings.check_auth()
        if self.has_control_plane:
            settings.check_auth_not_forgotten()
        gate = Gate(
            allow_remote=settings.allow_remote or settings.auth or not self.has_control_plane,
            allow_other_users=settings.allow_other_users or settings.auth,
            extra_hosts=settings.advertised_hosts(self.endpoint),
        )
        gate.check_host(settings.host)
        await self._stack.enter_async_context(self.supervisor)
        self.checks["background loops"] = self.supervisor.check
        await self.open_backend()
        if self.has_control_plane and isinstance(self.storage, FolderStorage):
            self.background("staging sweep", partial(keep_sweeping, self.storage.base_uri, self.observe_launches))
        if settings.traces:
            from wingbeat.server.tracing import Tracing

            self.tracing = Tracing.to(settings.traces, self.database if self.has_control_plane else None)
            self._stack.push_async_callback(self.tracing.close)
        if self.has_control_plane:
            self.control = self._build_control_plane()
            self._pause_feed = PauseFeed(self.database, lambda pauses: self.controller.set_pauses(pauses))
        await self.start_engine()
        self._stack.push_async_callback(self.supervisor.resign)
        services, pages = await self._start_control_plane() if self.has_control_plane else ([], [])
        apps = self.apps.recorder if self.has_control_plane else None
        health = health_pages(self.checks, degraded=self._dependencies.problems, apps=apps)
        if self.access:
            remove_user = partial(offboard, self.database, self.apps)
            application = self.access.application(services, [*health, *pages], remove_user, self._reserve.make_room)
        else:
            application = Application(with_step_stream(services), [*health, *pages])
        if self.has_control_plane:
            application.idempotency = Idempotency(self.database, self.control.vault.derive("idempotency keys"))
        publish(lambda: self.controller, application, REGISTRY)
        http = HttpServer(
            application,
            host=settings.host,
            port=settings.port or 0,
            listener=self.listener,
            gate=gate,
            certificate=self.access.certificate_file if self.access else None,
        )
        await http.start()
        self._stack.push_async_callback(http.stop)
        if settings.metrics_port:
            plain = Application([], health_pages({}, apps=apps))
            metrics = HttpServer(plain, host=settings.host, port=settings.metrics_port, gate=Gate(allow_remote=True))
            await metrics.start()
            self._stack.push_async_callback(metrics.stop)
        log.info("ready", endpoint=self.endpoint, port=settings.port)

    async def open_data(self) -> None:
        """Open the storage and, for a control plane, the database and the upload server."""
        settings, data = self.settings, self.settings.data_dir
        if self.has_control_plane:
            data.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._reserve.make_room()
            self.watch_dependency("disk", partial(asyncio.to_thread, self._check_disk))
            self.database = await open_database(settings.database_location, url_file=settings.database_file)
            self._stack.push_async_callback(self.database.close)
            self.checks["database"] = lambda: self.database.read(lambda connection: connection.query("SELECT 1"))
            if settings.uses_postgresql:  # A demoted primary still answers reads.
                self.checks["database"] = lambda: self.database.write(lambda connection: None)
        self.storage = open_storage(settings.storage_uri)
        await self._check_storage()
        if self.has_control_plane:
            await self.open_ownership()
            options: dict[str, Any] = {"allow_hosts": settings.advertised_hosts(self.endpoint), **self.data_options}
            if settings.auth:
                from wingbeat.server.access.service import Access

                self.access = Access(
                    settings, self.endpoint, self.database, self.storage.base_uri, self.why_no_boundary
                )
                await self.access.check_users()
                options |= self.access.data_options
                if settings.isolation == "sandbox" and isinstance(self.storage, FolderStorage):
                    self.storage.isolated_domains = options["isolated_domains"] = settings.domains
            self.data_server = DataServer(data / "transfer", settings.storage_uri, **options)
            await self.data_server.start()
            self._stack.push_async_callback(self.data_server.stop)

    def _check_disk(self) -> None:
        DISK_FREE.labels("data").set(self._reserve.free_bytes())
        self._reserve.check()

    async def _check_storage(self) -> None:
        if isinstance(self.storage, FolderStorage):
            self.checks["storage"] = self.storage.check
            if self.has_control_plane:
                await self.storage.check()
            return
        bucket = BucketHealth(self.storage)
        if self.has_control_plane:
            await bucket.verify_at_start(self.database)
            self._storage_reachable = bucket.verified
        else:  # A rollout with wrong credentials must not replace a working controller.
            self.checks["storage"] = bucket.verify
        self.watch_dependency("storage", bucket.probe, interval=INTERVAL)

    def engine_options(self) -> EngineOptions:
        """The keyword arguments of `build_engine` that the shared parts provide."""
        options: EngineOptions = {"root": self.storage.base_uri, "raw_data_prefix": self.storage.raw_data_prefix}
        if self.tracing:
            options["trace"] = self.tracing.reconcile
        if self.has_control_plane:
            inventories = self.control.inventories
            options["catalog"] = OutputCatalog(
                self.database,
                self.storage,
                utc_now,
                self.control.cache_entries,
                across_projects=not self.access,
                inventories=inventories,
            )
            options["on_success"] = inventories.record_later
            options["publish"] = self.control.publisher.publish_outputs
            options["announce"] = self.control.webhooks.announce
            options["run_secrets"] = self.control.masks
        return options

    def _build_control_plane(self) -> ControlPlane:
        settings = self.settings
        is_one_machine = self.command == "up" and settings.slurm_folder is None
        has_plain_tasks = is_one_machine and settings.isolation == "host" and "://" not in self.storage.base_uri
        chosen = ControlSettings(
            endpoint=self.endpoint,
            public_url=settings.links_url,
            run_base=self.storage.join("runs"),
            raw_data_prefix=self.storage.raw_data_prefix,
            default_project=settings.project,
            namespace=settings.namespace,
            domains=tuple((name, name.capitalize()) for name in settings.domains),
            catch_up=settings.catch_up,
            keep_trigger_state=settings.trigger_state == "keep",
            queues=tuple(settings.limits_by_queue),
            limited_queues=frozenset(name for name, queue in settings.queue_settings.items() if queue.is_limited),
            overlap_by_queue=settings.overlap_by_queue,
            log_links=settings.links_by_name,
            deliveries=parse_deliveries(settings.deliveries),
            mail_server=settings.mail_server,
            mail_from=settings.mail_from,
            start_command=f"wingbeat {self.command}",
            slurm=settings.slurm_folder is not None,
            resource_queue=settings.slurm_default_queue,
            machine=self.budget if is_one_machine else None,
            can_observe=has_plain_tasks and sys.platform == "linux",
        )
        options: dict[str, Any] = {
            "secret_key_file": settings.data_dir / "secrets.key",
            "logs": self.logs,
            "run_waits": self.run_waits(),
            **self.control_options,
        }
        self._links = self.access.links(self.data_server) if self.access else self.data_server.signer
        return ControlPlane(self.store, self.database, self.storage, self._links, chosen, **options)

    async def _start_control_plane(self) -> tuple[list[Any], list[Any]]:
        """Start the services, retention and apps. Returns the RPC services and the other routes."""
        settings, control = self.settings, self.control
        retention = Retention(
            self.database,
            self.store,
            self.storage,
            self.run_logs,
            make_room=self._reserve.make_room,
            tenure=self._tenure,
            data_dir=settings.data_dir,
            domains=settings.domains,
        )
        policy = RetentionPolicy(
            runs=settings.keep_runs, data=settings.keep_data, logs=settings.keep_logs, uploads=settings.keep_uploads
        )
        log.info("retention", policy=settings.retention)
        self.supervisor.start("retention", lambda: retention.run(policy), leader_only=True)
        await control.start()
        self._stack.push_async_callback(control.close)
        self._pause_feed.start()
        self._stack.push_async_callback(self._pause_feed.close)
        self.editors = Editors(self.database, control.vault, logins=self.access is not None)
        self.apps = await self.build_apps()
        await self.apps.start()
        self._stack.push_async_callback(lambda: self.apps.close(keep=self.keep_running()))
        certificates = certificate_files(settings, self.access.certificate_file if self.access else None)
        status = ServerMonitor(settings.data_dir, certificates | self.certificates, self._dependencies.problems)
        pauses = PauseService(self.database, self.store, settings.limits_by_queue, self._pause_feed.refresh)
        routes = [*start_console(self, self._links, retention, pauses, status), *self.backend_routes()]
        services = [*control.apps, *self.apps.apps]
        accept_any_organization(services, self.database)
        if self.command == "up":
            services = with_remote_data(services, self.storage, settings, self._links, control.viewers)
        if self.access:
            for service in services:
                intercept(service, control.viewers)
            routes = with_filter(routes, control.viewers.json)
        return services, routes
