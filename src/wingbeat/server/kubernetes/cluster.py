"""The engine on Kubernetes. With several replicas, the one that holds the lease reconciles and the others stand by."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any
from urllib.parse import urlsplit

import msgspec
import structlog
from flyteidl2.core.execution_pb2 import LogContext
from prometheus_client import Gauge

from wingbeat.concurrency.supervisor import Loop, Supervisor, cancel
from wingbeat.control.data.loglinks import LogLinks
from wingbeat.engine import Catalog, parse_template
from wingbeat.engine.admission import Backend
from wingbeat.engine.conditions import Announce
from wingbeat.engine.controller import OnSuccess, Trace
from wingbeat.engine.masking import RunSecrets
from wingbeat.engine.publishing import Publish
from wingbeat.execution import Contract
from wingbeat.execution.fields import Mode
from wingbeat.kubernetes import ApiError, Client, ClusterSecrets, Election, Unreachable
from wingbeat.logs.archive import JobLogs
from wingbeat.plugins.attempt import Attempts
from wingbeat.plugins.inplace import EchoPlugin, SleepPlugin
from wingbeat.plugins.loading import ClusterServices, load_plugins
from wingbeat.plugins.operators import telling
from wingbeat.plugins.pod import Cluster, Pod, PodPlugin, PodSettings
from wingbeat.plugins.pod.capacity import PodCapacity
from wingbeat.plugins.pod.masking import SecretMasks
from wingbeat.plugins.pod.owner import NamespaceOwner
from wingbeat.plugins.pod.replicas import OwnReplicas
from wingbeat.resources import ActionEvent, ActionId, AttemptRecord, TaskAction
from wingbeat.scheduling.budget import Budget, Capacity
from wingbeat.scheduling.slots import ConcurrencySlots
from wingbeat.server.engine import build_engine, collect_garbage, connector_plugins
from wingbeat.server.kubernetes.chart.common import BACK_END, CONTROLLER
from wingbeat.server.kubernetes.cluster_actions import ClusterStore
from wingbeat.server.kubernetes.coexistence import watch_writers
from wingbeat.server.kubernetes.finalizers import PodFinalizers, release_on_exit
from wingbeat.server.kubernetes.namespace_plugins import NamespacePlugins
from wingbeat.server.kubernetes.podlogs import PODS, log_context
from wingbeat.server.kubernetes.projects.namespaces import ProjectNamespaces
from wingbeat.server.kubernetes.projects.routing import Routed, Router
from wingbeat.server.kubernetes.projects.secrets import ProjectSecrets
from wingbeat.server.kubernetes.schema_check import warn_of_unknown_fields
from wingbeat.server.web.health import Check
from wingbeat.server.wiring import storage_variables
from wingbeat.settings.limits import parse_kueue
from wingbeat.settings.model import Settings
from wingbeat.storage import Storage
from wingbeat.stores import Unavailable
from wingbeat.stores.kubernetes import TASKACTIONS

log = structlog.get_logger("wingbeat.cluster")

LEADER = Gauge("wingbeat_leader", "1 on the replica that runs the engine.")

AGAIN_SECONDS = 2.0
"""Seconds between requests to an unavailable API server."""
COALESCE_STARTS = 3.0
"""Seconds in which a pod usually comes from its creation to its first container."""
COALESCE_RUNS = 0.25
"""Seconds by which it may be told later that a task runs; what ends sooner is one write."""


class LeaseLost(Exception):
    """Another replica leads now, or nobody could tell: this one has to stop its engine at once."""


class NotInstalled(Exception):
    """The cluster lacks what `wingbeat manifests` puts there, or this account its rights."""


class ClusterEngine:
    """TaskActions of one namespace: each a pod, the job of an operator, or that of an outside service. Outputs go below
    `root`, see `execution.paths`."""

    def __init__(
        self,
        client: Client,
        store: ClusterStore,
        storage: Storage,
        settings: Settings,
        *,
        root: str,
        raw_data_prefix: str,
        job_logs: JobLogs,
        secrets: ClusterSecrets | None = None,
        catalog: Catalog | None = None,
        announce: Announce | None = None,
        trace: Trace | None = None,
        supervisor: Supervisor | None = None,
        signing_key: bytes = b"",
        app_aliases: bool = False,
        editor_key: Callable[[], bytes] | None = None,
        review_fields: bool = False,
        builds: Callable[[Cluster], PodPlugin] | None = None,
        projects: ProjectNamespaces | None = None,
        own_control_plane: bool = False,
        on_success: OnSuccess | None = None,
        publish: Publish | None = None,
        masks: SecretMasks | None = None,
        run_secrets: RunSecrets | None = None,
        on_namespace: Callable[[Cluster], None] = lambda cluster: None,
        before_start: Callable[[], Awaitable[None]] = lambda: asyncio.sleep(0),
    ) -> None:
        """Without `secrets` a webhook puts them into pods. `review_fields` is for Flyte's control plane."""
        self._client = client
        self._settings = settings
        self._supervisor = supervisor or Supervisor(leader=False)
        self._store = store
        self._log_links = LogLinks(settings.links_by_name)
        self._storage, self._secrets, self._job_logs = storage, secrets, job_logs
        replay = settings.pod_settings.replay
        self._contract = Contract(
            endpoint=settings.endpoint,
            apps_namespace=settings.namespace,
            signing_key=signing_key,
            app_aliases=app_aliases,
            replay=own_control_plane if replay is None else replay,
            replay_events=own_control_plane,
        )
        self._replicas = OwnReplicas(client, settings.namespace, BACK_END if own_control_plane else CONTROLLER)
        self._editor_key, self._builds, self._projects = editor_key, builds, projects
        self.masks = masks or SecretMasks(client)
        self._finalizers: PodFinalizers | None = None
        self._project_namespaces: set[str] = set()
        """Those in which this replica has led."""
        self.on_namespace = on_namespace
        """Called for each project's namespace before its watches start. Loops that it starts end with them."""
        self.before_start = before_start
        """Awaited in each term as leader, just before the controller starts."""
        self._build_engine = partial(
            build_engine,
            storage=storage,
            review=Mode.PODS if review_fields else None,
            root=root,
            raw_data_prefix=raw_data_prefix,
            coalesce=(0.0, 0.0) if settings.database_actions else (COALESCE_STARTS, COALESCE_RUNS),
            catalog=catalog,
            announce=announce,
            on_success=on_success,
            publish=publish,
            run_secrets=run_secrets,
            trace=trace,
        )
        self._term: list[asyncio.Task[None]] = []
        """The loops that end with this term as leader."""
        self._wire: Callable[[], None] = lambda: None
        with self._supervisor.collect(self._term):
            self._build()

    def on_build(self, wire: Callable[[], None]) -> None:
        """Call `wire` now, and whenever the controller and plugins are replaced. Loops that it starts end with them."""
        self._wire = wire
        with self._supervisor.collect(self._term):
            wire()

    def _build(self) -> None:
        """Each term as leader starts from nothing, as after a restart: another replica may have led in between."""
        client, storage, settings, secrets = self._client, self._storage, self._settings, self._secrets
        self._started = False
        budget = Budget(Capacity(queues=settings.queue_settings, pending=settings.pending_pods))
        self._capacity = PodCapacity(ConcurrencySlots.of(budget, self._requeue), settings.pod_settings, self._replicas)
        self._home = home = self._plugins_in(self._contract, settings.pod_settings, secrets)
        self.plugin, self.shared = home.pod, home.shared
        self.builds = self._builds(home.cluster) if self._builds else None
        self._router = None
        if self._projects is not None:
            self._router = Router(
                self._projects,
                home,
                start=self._start_namespace,
                supervise=self._supervise,
                action=lambda id: self.controller.informer.get(id),
            )
        readable = secrets or ClusterSecrets(client, settings.namespace)
        attempts = Attempts(
            self._contract,
            storage,
            readable,
            self._job_logs,
            namespace=settings.namespace,
            storage_access=storage_variables(storage.base_uri, settings.data_dir),
            log_limit=settings.log_limit,
            run_mask=self.masks.of_run,
        )
        services = ClusterServices(
            storage=storage,
            secrets=readable,
            attempts=attempts,
            data_dir=settings.data_dir,
            requeue=self._requeue,
            client=client,
            namespace=settings.namespace,
        )
        self._hooks = services.hooks
        plugins = [
            *load_plugins(services),
            SleepPlugin(storage),
            EchoPlugin(storage),
            *map(self._routed, home.operators),
        ]
        if self.builds is not None:
            plugins.append(self.builds)
            self.builds.on_change(self._requeue)
        # Before pods: of a type that nobody knows yet, a server that has not answered may be the one for it.
        plugins += connector_plugins(settings, services, self._supervisor, self._job_logs.keep, self.masks.of_run)
        plugins += map(self._routed, home.pods)
        backend = Backend(slots=self._capacity.slots, record_slots=True, has_launch=self._has_pod)
        self.controller = self._build_engine(settings, self._store, plugins, backend=backend, mask=attempts.masking)

    def _has_pod(self, action: TaskAction, generation: int) -> bool:
        own = self._router.plugins_of(action.id.project) if self._router else None
        return any(each.cluster.pods.has_launch(action.metadata.uid, generation) for each in (own, self._home) if each)

    def _routed(self, plugin: Any) -> Any:
        return Routed(plugin, self._router) if self._router else plugin

    def _plugins_in(self, contract: Contract, pods: PodSettings, secrets: ClusterSecrets | None) -> NamespacePlugins:
        """Tasks run in the namespace of the apps that they find."""
        settings, namespace = self._settings, contract.apps_namespace
        projects = None if namespace == settings.namespace else self._projects
        plugin = PodPlugin(
            self._client,
            self._storage,
            namespace=namespace,
            contract=contract,
            editor_key=self._editor_key,
            kueue=parse_kueue(settings.kueue),
            capacity=self._capacity,
            masks=self.masks,
            bucket_keys=projects.bucket_keys if projects else None,
            is_confined=projects is not None,
            settings=pods,
            secrets=secrets,
            owner=None
            if settings.pod_file.disable_inject_owner_references
            else NamespaceOwner(self._client, namespace),
        )
        return NamespacePlugins(plugin, self._requeue, settings.gc_ttl)

    def _start_namespace(self, namespace: str) -> NamespacePlugins:
        assert self._projects is not None
        gateway = bool(self._settings.apps_gateway_port)
        contract = msgspec.structs.replace(self._contract, apps_namespace=namespace, gateway_aliases=gateway)
        secrets = ProjectSecrets(self._client, self._settings.namespace, namespace)
        with self._supervisor.collect(self._term):
            plugins = self._plugins_in(contract, self._projects.pods, secrets)
            self.on_namespace(plugins.cluster)
            plugins.start_watches(self._supervisor)
            plugins.start_cleanup(self._supervisor, self._live_actions, self._finalizers)
        self._project_namespaces.add(namespace)
        return plugins

    def _live_actions(self) -> list[TaskAction] | None:
        return self.controller.live_actions() if self._started else None

    async def release_pods(self) -> None:
        """Call it after `run`. If this installation is being removed, nobody else will."""
        await release_on_exit(self._client, self._settings.namespace, self._project_namespaces)

    def _supervise(self, name: str, loop: Loop) -> None:
        self._term.append(self._supervisor.start(name, loop, leader_only=True))

    def shared_place(self, id: ActionId, attempt: int) -> str:
        """The shared pod of an attempt, as far as that is remembered."""
        own = self._router.plugins_of(id.project) if self._router else None
        return next(filter(None, (x.shared.place(id, attempt) for x in (own, self._home) if x and x.shared)), "")

    def _requeue(self, id: ActionId) -> None:
        self.controller.requeue(id)

    def log_context(self, id: ActionId, attempt: int) -> LogContext | None:
        """Where the log of an attempt is, as far as its pods are known; one that shares a pod has its lines there."""
        return log_context(self._pods_of(id, attempt), self._settings.namespace)

    def _pods_of(self, id: ActionId, attempt: int) -> list[Pod]:
        if self.shared is not None and (shared := self.shared.workers.pods.get(self.shared.place(id, attempt))):
            return [shared]
        return self.plugin.cluster.pods.of_attempt(id, attempt)

    def log_info(self, event: ActionEvent) -> list[Any]:
        """The links beside the attempt that an event tells of."""
        action = self.controller.informer.get(event.id)
        if action is None or action.is_condition:
            return []
        try:
            template = parse_template(action.spec.task_template)
        except ValueError:
            return []
        if not self._log_links.any_for(template):
            return []
        attempt = AttemptRecord(
            attempt=event.attempt,
            phase=event.phase,
            ended_at=event.occurred_at if event.phase.terminal else None,
            # An abort, say, tells of no pod; the links must not lose theirs by it.
            pod=event.pod or self.plugin.pod_record(telling(self._pods_of(event.id, event.attempt))),
        )
        return self._log_links.of(template, event.id, attempt)

    def checks(self) -> Mapping[str, Check]:
        """What the engine needs. All replicas share it, so it is no part of readiness."""

        async def api_server() -> None:
            await self._client.request("GET", "/readyz")

        async def watches() -> None:
            if error := self.plugin.cache.last_error or self.controller.informer.last_error:
                raise error

        return {"api server": api_server, "watches": watches}

    async def run(self, stop: asyncio.Event, *, replaces_flyte: bool = True) -> None:
        """Work while this replica has the lease, and stand by otherwise, until `stop` is set; what is under way is
        finished. Raises NotInstalled, and whatever else keeps the engine from working."""
        await self.check_installed()
        settings = self._settings
        election: Election | None = None
        if settings.identity:
            election = Election(
                self._client, namespace=settings.namespace, identity=settings.identity, pin=replaces_flyte
            )
        while True:
            try:
                if election is not None and not await unless_stopped(stop, election.acquire()):
                    return None
            except ApiError as error:
                raise NotInstalled(f"leader election failed: {error}") from error
            try:
                with LEADER.track_inprogress():
                    return await self._work(stop, election)
            except LeaseLost:
                log.warning("standing by", reason="the leader lease was lost")
            finally:
                if election is not None:
                    await election.release()
            with self._supervisor.collect(self._term):
                self._build()
                self._wire()

    async def check_installed(self) -> None:
        """An API server that is unavailable for the moment is waited for later."""
        needed = PODS if self._settings.database_actions else TASKACTIONS
        with contextlib.suppress(Unreachable):
            try:
                await self._client.request("GET", needed.path(self._settings.namespace), query={"limit": "1"})
            except ApiError as error:
                if error.status == 404:
                    raise NotInstalled("the TaskAction CRD is not installed in this cluster") from error
                raise NotInstalled(f"{needed.plural} cannot be read: {error}") from error
            if needed is TASKACTIONS:
                await warn_of_unknown_fields(self._client)

    async def _work(self, stop: asyncio.Event, election: Election | None) -> None:
        supervisor = self._supervisor
        supervisor.lead()
        with supervisor.collect(self._term):
            self._home.start_watches(supervisor)
            self._finalizers = self._home.start_cleanup(supervisor, self._live_actions, None)
            supervisor.start("pending pods", self._capacity.run, leader_only=True)
            if self.builds is not None:
                supervisor.start("build pod watch", self.builds.run, leader_only=True)
            if not self._settings.database_actions:
                writers = partial(watch_writers, self._client, self._settings.namespace)
                supervisor.start("writer check", writers, leader_only=True)
        # These are not restarted: an engine that cannot start ends the replica, and a lost lease ends the term.
        engine = asyncio.create_task(self._engine())
        tasks = [engine, *([asyncio.create_task(election.hold())] if election else [])]
        stopped = asyncio.create_task(stop.wait())
        try:
            done, _ = await asyncio.wait({*tasks, stopped}, return_when=asyncio.FIRST_COMPLETED)
            for task in done - {stopped}:
                task.result()
                raise LeaseLost("the leader lease has ended")
        finally:
            if not self._started:  # It must not start the controller while that is being stopped.
                await cancel(engine)
            # Without the lease, nothing may go on while the controller finishes its reconciles.
            await asyncio.gather(self.controller.stop(), *([] if stop.is_set() else [supervisor.step_down()]))
            await self._hooks.stop()
            await supervisor.step_down()
            await cancel(*self._term, *tasks, stopped)
            self._term.clear()

    async def _engine(self) -> None:
        await self.plugin.cache.synced.wait()
        sent = await self._redeliver()
        await self._hooks.start()
        await self.before_start()
        await self.controller.start()
        self._started = True
        live = len(self.controller.live_actions())
        log.info("working", namespace=self._settings.namespace, live_actions=live, events_sent_again=sent)
        with self._supervisor.collect(self._term):
            collect_garbage(self._settings, self._store, self.controller, self._supervisor)
        if self._router is not None:
            self._supervise("project namespaces", self._router.run)
        await self._home.run_shared_pods()
        await asyncio.Future()

    async def _redeliver(self) -> int:
        while True:
            try:
                return await self._store.redeliver()
            except Unavailable as error:
                log.warning("the engine cannot start yet", error=str(error))
                await asyncio.sleep(AGAIN_SECONDS)


async def unless_stopped(stop: asyncio.Event, work: Awaitable[None]) -> bool:
    """Wait for `work`; False if the stop came first."""
    task = asyncio.ensure_future(work)
    stopped = asyncio.create_task(stop.wait())
    try:
        await asyncio.wait({task, stopped}, return_when=asyncio.FIRST_COMPLETED)
        if task.done():
            task.result()
            return True
        return False
    finally:
        await cancel(task, stopped)


def bucket_of(storage: str) -> str:
    """The whole bucket that `storage` is in; a folder is all that there is of it."""
    parts = urlsplit(storage)
    return f"{parts.scheme}://{parts.netloc}" if parts.netloc else storage
