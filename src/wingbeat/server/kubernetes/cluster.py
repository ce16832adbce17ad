"""The engine on a Kubernetes cluster, and alone there: what Flyte's own executor does, in its place.

Alone it works on the TaskActions that a control plane elsewhere makes, and reports to it. Several replicas may run; the
one that holds the lease works, the others stand by.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import signal
from collections.abc import Awaitable, Callable, Mapping
from typing import Any
from urllib.parse import urlsplit

import msgspec
import structlog
from flyteidl2.core.execution_pb2 import LogContext
from prometheus_client import REGISTRY

from wingbeat.control.data.loglinks import LogLinks
from wingbeat.control.upstream.remote_cache import RemoteCatalog
from wingbeat.control.upstream.reporting import EventsReceiver
from wingbeat.engine import Catalog, Collector, Controller, Policy, parse_template, utc_now
from wingbeat.engine.conditions import Announce
from wingbeat.execution import Contract
from wingbeat.kubernetes import ApiError, Client, ClusterSecrets, Election, Unreachable, load_credentials
from wingbeat.machine import Queue
from wingbeat.plugins import Plugin, PluginRegistry
from wingbeat.plugins.connector import ConnectorPlugin, Connectors
from wingbeat.plugins.inplace import EchoPlugin, SleepPlugin
from wingbeat.plugins.operators import operator_plugins, telling
from wingbeat.plugins.pod import Pod, PodPlugin, PodSettings
from wingbeat.plugins.shared_pods import SharedPodPlugin
from wingbeat.resources import ActionEvent, ActionId, AttemptRecord
from wingbeat.server.kubernetes.cluster_actions import ClusterStore
from wingbeat.server.kubernetes.joblogs import JobLogs
from wingbeat.server.kubernetes.limits import Limits
from wingbeat.server.kubernetes.podlogs import PODS, log_context
from wingbeat.server.kubernetes.webhook import secrets_webhook
from wingbeat.server.web.asgi import Application
from wingbeat.server.web.gate import Gate
from wingbeat.server.web.health import Check, health_pages
from wingbeat.server.web.http import HttpServer
from wingbeat.server.web.metrics import publish
from wingbeat.server.wiring import context_builder
from wingbeat.storage import Storage, open_storage
from wingbeat.stores import Unavailable
from wingbeat.stores.kubernetes import TASKACTIONS, KubernetesStore

log = structlog.get_logger("wingbeat.cluster")

AGAIN_SECONDS = 2.0
"""Until an API server is asked again that was away."""
GATHER_STARTS = 3.0
"""Seconds in which a pod usually comes from its creation to its first container."""
GATHER_RUNS = 0.25
"""Seconds by which it may be told later that a task runs; what ends sooner is one write."""


class ClusterSettings(msgspec.Struct, frozen=True, kw_only=True):
    """What the engine is told on a cluster."""

    storage: str
    """Where data lives, e.g. `s3://bucket/prefix`."""
    endpoint: str
    """The control plane as tasks in pods reach it."""
    kubeconfig: str = ""
    context: str = ""
    namespace: str = "flyte"
    host: str = "0.0.0.0"
    port: int = 8081
    """Of `/healthz`, `/readyz` and `/metrics`."""
    identity: str = ""
    """Of this replica, in the lease; empty: no lease, this is the only one."""
    max_system_failures: int = 3
    gc_ttl: float = 3600.0
    """Seconds until finished TaskActions are deleted."""
    queues: dict[str, Queue] = {}
    connectors: tuple[str, ...] = ()
    """URLs of connector servers, as this engine reaches them."""
    connector_jobs: int = 1000
    """Jobs of one task type that they may have under way."""
    log_links: dict[str, str] = {}
    """Links beside the attempts of all tasks: names, and URLs with variables."""
    pods: PodSettings = PodSettings()
    webhook_port: int = 0
    """Of the webhook that gives pods their secrets; 0: there is none here."""
    database_actions: bool = False
    """TaskActions are not in the cluster but in the database of `wingbeat serve`."""

    @property
    def pod_settings(self) -> PodSettings:
        """`pods`, with the webhook that is here, and without owners that are not."""
        return msgspec.structs.replace(
            self.pods,
            secrets_webhook=self.pods.secrets_webhook or self.webhook_port > 0,
            disable_inject_owner_references=self.pods.disable_inject_owner_references or self.database_actions,
        )


class LeaseLost(Exception):
    """Another replica works now, or nobody could tell: this one has to end at once."""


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
        settings: ClusterSettings,
        *,
        root: str,
        raw_data_prefix: str,
        job_logs: JobLogs,
        secrets: ClusterSecrets | None = None,
        catalog: Catalog | None = None,
        announce: Announce | None = None,
    ) -> None:
        """Without `secrets` a webhook puts them into pods."""
        self._client = client
        self._settings = settings
        self._store = store
        self._log_links = LogLinks(settings.log_links)
        self.plugin = PodPlugin(
            client,
            storage,
            namespace=settings.namespace,
            contract=Contract(endpoint=settings.endpoint, apps_namespace=settings.namespace),
            settings=settings.pod_settings,
            secrets=secrets,
        )
        self._operators = operator_plugins(self.plugin.cluster)
        self.shared = SharedPodPlugin(self.plugin.cluster) if settings.pods.share_pods else None
        limits = Limits(settings.queues, self._wake)
        plugins: list[Plugin] = [SleepPlugin(storage), EchoPlugin(storage), *self._operators]
        self._connectors = Connectors(settings.connectors) if settings.connectors else None
        if self._connectors is not None:
            jobs = ConnectorPlugin(
                self._connectors,
                storage,
                secrets or ClusterSecrets(client, settings.namespace),
                namespace=settings.namespace,
                keep_log=job_logs.keep,
                most=settings.connector_jobs,
                wake=self._wake,
            )
            # Before pods: of a type that nobody knows yet, a server that has not answered may be the one for it.
            plugins.append(jobs)
        plugins += [self.plugin] if self.shared is None else [self.shared, self.plugin]
        self.controller = Controller(
            self._store,
            PluginRegistry(limits.over(plugins)),
            context_builder(root=root, raw_data_prefix=raw_data_prefix, namespace=settings.namespace),
            catalog=catalog,
            announce=announce,
            policy=Policy(
                max_system_failures=settings.max_system_failures,
                gather_starts=0.0 if settings.database_actions else GATHER_STARTS,
                gather_runs=0.0 if settings.database_actions else GATHER_RUNS,
            ),
        )
        self.controller.informer.add_handler(limits.saw)
        self.plugin.on_change(self.controller.wake)
        if self.shared is not None:
            self.shared.start(self.controller.wake, has_children=self._has_children, keep=settings.gc_ttl)

    def _has_children(self, id: ActionId) -> bool:
        return any(not child.terminal for child in self.controller.informer.children(id))

    def _wake(self, id: ActionId) -> None:
        self.controller.wake(id)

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
        attempt = AttemptRecord(
            attempt=event.attempt,
            phase=event.phase,
            ended_at=event.occurred_at if event.phase.terminal else None,
            # An abort, say, tells of no pod; the links must not lose theirs by it.
            pod=event.pod or self.plugin.pod_record(telling(self._pods_of(event.id, event.attempt))),
        )
        return self._log_links.of(template, event.id, attempt)

    def checks(self) -> Mapping[str, Check]:
        """What has to be well for the engine to do its work."""

        async def api_server() -> None:
            await self._client.request("GET", "/readyz")

        async def watches() -> None:
            if error := self.plugin.cache.last_error or self.controller.informer.last_error:
                raise error

        return {"api server": api_server, "watches": watches}

    async def run(self, stop: asyncio.Event) -> None:
        """Work, as soon as the lease is had, until `stop` is set; what is under way is finished. Raises LeaseLost,
        NotInstalled, and whatever else keeps the engine from working."""
        await self._check_installed()
        election: Election | None = None
        if self._settings.identity:
            election = Election(self._client, namespace=self._settings.namespace, identity=self._settings.identity)
            try:
                if not await _unless(stop, election.acquire()):
                    return
            except ApiError as error:
                raise NotInstalled(f"leader election failed: {error}") from error
        try:
            await self._work(stop, election)
        finally:
            if election is not None:
                await election.release()

    async def _check_installed(self) -> None:
        """An API server that is away for the moment is waited for later."""
        needed = PODS if self._settings.database_actions else TASKACTIONS
        with contextlib.suppress(Unreachable):
            try:
                await self._client.request("GET", needed.path(self._settings.namespace), query={"limit": "1"})
            except ApiError as error:
                if error.status == 404:
                    raise NotInstalled("the TaskAction CRD is not installed in this cluster") from error
                raise NotInstalled(f"{needed.plural} cannot be read: {error}") from error

    async def _work(self, stop: asyncio.Event, election: Election | None) -> None:
        tasks = [
            asyncio.create_task(self.plugin.run(), name="the pod watch"),
            *(asyncio.create_task(each.run(), name=f"the {each.kind} watch") for each in self._operators),
            asyncio.create_task(self._engine(), name="the engine"),
        ]
        if self.shared is not None:
            tasks.append(asyncio.create_task(self.shared.workers.run(), name="shared pods"))
        if self._connectors is not None:
            tasks.append(asyncio.create_task(self._connectors.keep_fresh(), name="connector polling"))
        if election is not None:
            tasks.append(asyncio.create_task(election.hold(), name="the leader lease"))
        stopped = asyncio.create_task(stop.wait())
        try:
            done, _ = await asyncio.wait({*tasks, stopped}, return_when=asyncio.FIRST_COMPLETED)
            for task in done - {stopped}:
                task.result()
                raise LeaseLost(f"{task.get_name()} has ended; this replica is exiting")
        finally:
            await self.controller.stop()
            for task in (*tasks, stopped):
                task.cancel()
            await asyncio.gather(*tasks, stopped, return_exceptions=True)

    async def _engine(self) -> None:
        await self.plugin.cache.synced.wait()
        sent = await self._redeliver()
        await self.controller.start()
        live = len(self.controller.live_actions())
        log.info("working", namespace=self._settings.namespace, live_actions=live, events_sent_again=sent)
        if self.shared is not None:
            self.shared.sweep()
        ttl = dt.timedelta(seconds=self._settings.gc_ttl)
        await Collector(self._store, self.controller.informer, ttl=ttl, clock=utc_now).run()

    async def _redeliver(self) -> int:
        while True:
            try:
                return await self._store.redeliver()
            except Unavailable as error:
                log.warning("the engine cannot start yet", error=str(error))
                await asyncio.sleep(AGAIN_SECONDS)


async def _unless(stop: asyncio.Event, work: Awaitable[None]) -> bool:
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
        task.cancel()
        stopped.cancel()


def bucket_of(storage: str) -> str:
    """The whole bucket that `storage` is in; a folder is all that there is of it."""
    parts = urlsplit(storage)
    return f"{parts.scheme}://{parts.netloc}" if parts.netloc else storage


async def run_controller(
    settings: ClusterSettings, *, events: str, cache: str, cluster: str, stop: asyncio.Event
) -> None:
    """The engine alone. `events` is where it reports, `cluster` its name there, `cache` where cached outputs are
    known."""
    async with contextlib.AsyncExitStack() as stack:
        client = Client(load_credentials(settings.kubeconfig, settings.context), agent="wingbeat-controller")
        await stack.enter_async_context(client)
        own = open_storage(settings.storage)
        # Flyte's paths are all over the bucket. They are kept, so that either executor may finish what the other began.
        storage = open_storage(bucket_of(settings.storage))
        receiver = EventsReceiver(events, cluster=cluster)
        stack.push_async_callback(receiver.close)
        store = KubernetesStore(client, receiver, namespace=settings.namespace)
        stack.push_async_callback(store.close)
        catalog = RemoteCatalog(cache, storage, utc_now)
        stack.push_async_callback(catalog.close)
        engine = ClusterEngine(
            client,
            store,
            storage,
            settings,
            root=storage.base_uri,
            raw_data_prefix=own.raw_data_prefix,
            job_logs=JobLogs(own),
            catalog=catalog,
        )
        receiver.log_context = engine.log_context
        receiver.log_info = engine.log_info
        webhook = await stack.enter_async_context(
            secrets_webhook(client, namespace=settings.namespace, host=settings.host, port=settings.webhook_port)
        )
        application = Application([], health_pages({**engine.checks(), "storage": own.check, **webhook}))
        publish(engine.controller, application, REGISTRY)
        http = HttpServer(application, host=settings.host, port=settings.port, gate=Gate(allow_remote=True))
        await http.start()
        stack.push_async_callback(http.stop)
        await engine.run(stop)


def run_until_told(main: Callable[[asyncio.Event], Awaitable[None]]) -> None:
    """Run `main`; its event is set by SIGTERM and SIGINT."""

    async def run() -> None:
        stop = asyncio.Event()
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, stop.set)
        await main(stop)

    import uvloop

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(run())
