"""The server put together: one process with the engine and the services, one for bulk data, zygotes for tasks.

Started in the order of who needs whom (database, storage, machine, engine, services, port) and stopped in the
opposite one. Nothing here decides anything but that order and how a stop is done.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import gc
import logging
import os
import signal
import socket
import sys
from functools import partial
from typing import Any

import msgspec
import structlog
from prometheus_client import REGISTRY

from wingbeat.apps.service import AppServing
from wingbeat.catalog import OutputCatalog
from wingbeat.control import Builder, ControlPlane, ControlSettings, Retention, RetentionPolicy
from wingbeat.database import Database, Records, open_database
from wingbeat.engine import Collector, Controller, Policy, read_state, utc_now
from wingbeat.execution import Contract
from wingbeat.images import BuildCommands, Containers, Environments, EnvironmentStore, Here, OnDemand, secret_variable
from wingbeat.machine import BudgetSettings, LocalMachine, Queue, delegation, gpus
from wingbeat.plugins import InTurn, PluginRegistry
from wingbeat.plugins.connector import ConnectorPlugin, Connectors
from wingbeat.plugins.container import ContainerPlugin
from wingbeat.plugins.inplace import EchoPlugin, SleepPlugin
from wingbeat.plugins.loading import Services, load_plugins
from wingbeat.plugins.process import OnePlace, ProcessPlugin, ProcessSettings
from wingbeat.plugins.reusable import ReusablePlugin
from wingbeat.resources import DEFAULT_ORG, ActionId
from wingbeat.server.config.quantities import parse_deliveries
from wingbeat.server.config.settings import Settings, SettingsError
from wingbeat.server.local.apps import app_serving, ingress, resolves
from wingbeat.server.local.folder import DataFolder
from wingbeat.server.local.images import build_variables, care_for
from wingbeat.server.pages.answering import answering_pages
from wingbeat.server.pages.application import run_pages
from wingbeat.server.web.app_verbs import app_verbs
from wingbeat.server.web.asgi import Application
from wingbeat.server.web.gate import Gate, seen_from_here
from wingbeat.server.web.health import health_pages
from wingbeat.server.web.http import HttpServer
from wingbeat.server.web.metrics import publish
from wingbeat.server.web.pruning import pruning
from wingbeat.server.wiring import NAMESPACE, LogFolder, TaskSecrets, context_builder, storage_variables
from wingbeat.storage import COPYING_SCRIPT, DataServer, access_variables, open_storage
from wingbeat.stores import SqlStore

log = structlog.get_logger("wingbeat.server")


class Server:
    """Everything of one data folder. The caller holds the folder's lock."""

    def __init__(self, settings: Settings, listener: socket.socket) -> None:
        assert settings.port is not None
        self.settings = settings
        self.listener = listener
        self.folder = DataFolder(settings.data_dir)
        self.endpoint = f"http://{seen_from_here(settings.host)}:{settings.port}"
        self._stack = contextlib.AsyncExitStack()
        self.control: ControlPlane
        self._builder: Builder
        self.controller: Controller
        self.machine: LocalMachine
        self.apps: AppServing

    async def start(self) -> None:
        """Come up; on failure what was started is stopped again and the error is raised."""
        try:
            await self._start()
        except BaseException:
            await self._stack.aclose()
            raise

    async def _start(self) -> None:
        settings, data = self.settings, self.settings.data_dir
        try:
            devices = gpus.select(settings.gpus)
        except ValueError as error:
            raise SettingsError(str(error)) from None
        if settings.memory_limits in ("auto", "cgroup"):
            # First, because the machine counts OOM kills in the cgroup that the server ends up in.
            delegation.prepare()
        resolving = asyncio.ensure_future(resolves(settings.apps_domain))
        database = await open_database(settings.database_location)
        self._stack.push_async_callback(database.close)
        records = Records(database)
        store = SqlStore(database)
        storage = open_storage(settings.storage_uri)
        await storage.check()
        data_server = DataServer(
            data / "transfer",
            settings.storage_uri,
            host=seen_from_here(settings.host).strip("[]"),
            allow_hosts=settings.allow_host,
        )
        await data_server.start()
        self._stack.push_async_callback(data_server.stop)
        logs = LogFolder(data / "logs", records)

        budget = BudgetSettings.of_this_computer()
        self.machine = LocalMachine(
            data / "attempts",
            self.folder.runtime_dir,
            marker=self.folder.id,
            budget=BudgetSettings(
                cpus=settings.cpus or budget.cpus,
                memory=settings.memory or budget.memory,
                gpus=len(devices),
                startups=settings.startups or 0,
                queues={name: Queue(*given) for name, given in settings.limits_by_queue.items()},
                devices=devices,
            ),
            mode=settings.mode,
            preload=list(settings.preload),
            auto_preload=settings.auto_preload,
            pass_env=settings.pass_env,
            adapter=str(COPYING_SCRIPT),
            memory_limits=settings.memory_limits,
            zygote_idle=settings.zygote_idle,
            interpreter=str(settings.python),
        )
        await self.machine.start()
        self._stack.push_async_callback(self._stop_machine)

        info = self.folder.server()
        environments, for_tasks = self._environments(info)
        self.control = ControlPlane(
            store,
            database,
            storage,
            data_server.signer,
            ControlSettings(
                endpoint=self.endpoint,
                public_url=settings.public_url,
                run_base=storage.join("runs"),
                raw_data_prefix=storage.raw_data_prefix,
                org=DEFAULT_ORG,
                default_project=settings.project,
                domains=tuple((name, name.capitalize()) for name in settings.domains),
                catch_up=settings.catch_up,
                queues=tuple(settings.limits_by_queue),
                log_links=settings.links_by_name,
                deliveries=parse_deliveries(settings.deliveries),
                mail_server=settings.mail_server,
                mail_from=settings.mail_from,
            ),
            secret_key_file=data / "secrets.key",
            logs=logs,
            set_waiting=self._set_waiting,
            images=for_tasks,
            builder=self._builder,
        )

        where = ingress(settings, self.folder)
        contract = Contract(endpoint=self.endpoint, apps_address=f"http://127.0.0.1:{where.internal_port}")
        processes = ProcessSettings(
            contract=contract,
            storage_access=storage_variables(settings.storage_uri, data),
            places=environments,
            log_path=logs.path,
            log_tail=logs.tail,
            log_limit=settings.log_limit,
            namespace=NAMESPACE,
            grace=settings.kill_grace,
        )
        secrets = TaskSecrets(self.control.vault)
        plugin = ProcessPlugin(self.machine, storage, secrets, msgspec.structs.replace(processes, places=for_tasks))
        containers = ContainerPlugin(
            self.machine,
            storage,
            secrets,
            msgspec.structs.replace(processes, places=OnePlace(str(settings.python))),
            choice=settings.containers,
            hidden=(str(data), str(self.folder.runtime_dir)),
        )
        self.reusable = ReusablePlugin(self.machine, storage, secrets, processes, self.folder.runtime_dir)
        services = Services(
            storage=storage,
            machine=self.machine,
            secrets=secrets,
            processes=processes,
            data_dir=data,
            wake=lambda id: self.controller.wake(id),
        )
        plugins = [
            *load_plugins(services),
            InTurn(self.reusable, self.machine.turns),
            containers,
            InTurn(SleepPlugin(storage), self.machine.turns),
            InTurn(EchoPlugin(storage), self.machine.turns),
            plugin,
        ]
        if settings.connectors:
            connectors = Connectors(settings.connectors)
            self._background(connectors.keep_fresh(), "connectors")
            jobs = ConnectorPlugin(
                connectors,
                storage,
                secrets,
                namespace=NAMESPACE,
                keep_log=logs.keep,
                most=settings.connector_jobs,
                wake=services.wake,
            )
            plugins.append(InTurn(jobs, self.machine.turns))
        tracing = None
        if settings.traces:
            from wingbeat.server.tracing import Tracing

            tracing = Tracing.to(settings.traces, database)
            self._stack.push_async_callback(tracing.close)
        self.controller = Controller(
            store,
            PluginRegistry(plugins, settings.plugins_by_type),
            context_builder(
                root=storage.base_uri,
                raw_data_prefix=storage.raw_data_prefix,
            ),
            catalog=OutputCatalog(database, storage, utc_now),
            announce=self.control.webhooks.announce,
            policy=Policy(max_system_failures=settings.max_system_failures),
            trace=tracing.reconcile if tracing else None,
        )
        self.controller.informer.add_handler(self.machine.turns.saw)
        self.machine.on_change(self.controller.wake)
        await self.reusable.replicas.start(self.controller.wake)
        self._stack.push_async_callback(self.reusable.replicas.close)
        left = await plugin.tokens()
        self._stack.push_async_callback(self.controller.stop)
        collector = Collector(
            store,
            self.controller.informer,
            ttl=dt.timedelta(seconds=settings.gc_ttl),
            clock=utc_now,
            interval=settings.gc_interval,
            page=settings.gc_page,
        )
        # Beside the rest: listing what many finished runs have left must not keep clients from being served.
        self._background(self._engine(plugin, left, collector), "engine")
        self._background(self._warm(), "first zygote")

        retention = Retention(database, store, storage, logs)
        policy = RetentionPolicy(
            runs=settings.keep_runs, data=settings.keep_data, logs=settings.keep_logs, uploads=settings.keep_uploads
        )
        self._background(retention.run(policy), "retention")

        await self.control.start()
        self._stack.push_async_callback(self.control.close)
        self.apps = app_serving(
            settings,
            self.folder,
            where,
            contract,
            database,
            self.control,
            self.machine,
            environments,
            storage.raw_data_prefix,
            by_host=await resolving,
        )
        await self.apps.start()
        self._stack.push_async_callback(self._stop_apps)
        pages = run_pages(
            records,
            storage,
            logs,
            self.control.feed,
            self.control.artifacts,
            org=DEFAULT_ORG,
            endpoint=self.endpoint,
            data_folder=str(data),
            first_command=self.folder.first_command,
            apps=self.apps,
            log_links=self.control.log_links,
            answer_path=self.control.callbacks.path,
        )
        application = Application(
            [*self.control.apps, *self.apps.apps],
            [
                *health_pages({"database": lambda: _answers(database), "storage": storage.check}),
                *answering_pages(self.control.callbacks),
                *app_verbs(self.apps),
                *pruning(retention),
                *pages,
            ],
        )
        publish(self.controller, application, REGISTRY)
        http = HttpServer(
            application,
            host=settings.host,
            port=settings.port or 0,
            listener=self.listener,
            gate=Gate(
                allow_remote=settings.allow_remote,
                allow_other_users=settings.allow_other_users,
                extra_hosts=settings.allow_host,
            ),
        )
        await http.start()
        self._stack.push_async_callback(http.stop)
        log.info("ready", endpoint=self.endpoint, data_folder=str(data), python=str(settings.python))

    def _environments(self, info: Any) -> tuple[Environments, Environments]:
        """Where apps and warm processes run, by their image, and where tasks do; and how images are built."""
        settings, data = self.settings, self.settings.data_dir
        images = EnvironmentStore(data / "images")
        # Code of strangers runs in a build: it shall not take the whole computer with it.
        memory = (settings.memory or BudgetSettings.of_this_computer().memory) * 3 // 4
        private = {**build_variables(os.environ), **access_variables(settings.storage_uri, os.environ)}
        sdk = info.sdk_version if info else ""
        common = partial(
            BuildCommands,
            images,
            sdk=sdk,
            storage_uri=settings.storage_uri,
            hidden=data,
            timeout=settings.image_build_timeout,
            max_size=settings.image_max_size,
        )
        engine = "" if settings.images == "environments" else settings.images
        commands, of_tasks = common(), common(engine=engine)
        builds = OnDemand(
            self.machine,
            org=DEFAULT_ORG,
            interpreter=str(settings.python),
            logs=data / "logs" / "images",
            private=private,
            wake=self._wake,
            memory_limit=memory,
        )
        self._stack.push_async_callback(builds.close)
        self._builder = Builder(
            command=of_tasks.of_run(),
            force=("--force",),
            secret_variable=secret_variable,
            # The builder ends a step that takes too long itself, and says which; this is for when it cannot.
            timeout=settings.image_build_timeout + 60,
            memory_limit=str(memory),
        )
        self._background(
            care_for(
                images, ttl=settings.image_ttl, most=settings.image_disk, live=self.machine.tokens, warn=log.warning
            ),
            "environments",
        )
        here = Here(
            interpreter=str(settings.python),
            python=".".join(info.python_version.split(".")[:2]) if info else "",
            sdk=sdk,
            unknown=settings.unknown_images,
        )
        environments = Environments(images, here, builds, commands, private=private)
        if not engine:
            return environments, environments
        containers = Containers(engine, interpreter=str(settings.python), storage=settings.storage_uri)
        here = msgspec.structs.replace(here, containers=True)
        return environments, Environments(images, here, builds, of_tasks, private=private, containers=containers)

    def _wake(self, id: ActionId) -> None:
        self.controller.wake(id)

    def _background(self, work: object, name: str) -> None:
        task = asyncio.ensure_future(work)  # type: ignore[call-overload]
        task.set_name(name)

        async def end() -> None:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

        self._stack.push_async_callback(end)

    async def _engine(self, plugin: ProcessPlugin, left: list[str], collector: Collector) -> None:
        """Start the engine, clean up after an earlier server, then collect now and then. Without an engine there is
        nothing to serve for: a failure ends the server."""
        try:
            await self.controller.start()
            # As of now: no action has been looked at yet.
            live = [read_state(action).plugin for action in self.controller.live_actions()]
        except Exception:
            log.exception("the engine could not start; shutting down")
            os.kill(os.getpid(), signal.SIGTERM)
            return
        await self._sweep(plugin, left, live)
        await collector.run()

    async def _sweep(self, plugin: ProcessPlugin, tokens: list[str], live: list[dict[str, Any] | None]) -> None:
        try:
            count = await plugin.sweep(tokens, live)
            await self.reusable.sweep(live)
        except Exception:
            log.exception("could not clean up after an earlier server")
        else:
            if count:
                log.info("cleaned up after an earlier server", launches=count)

    async def _warm(self) -> None:
        """Have the first zygote ready before the first run asks for it."""
        try:
            hello = await self.machine.warm(str(self.settings.python))
        except Exception as error:
            log.warning("the task environment is not usable", python=str(self.settings.python), error=str(error))
            return
        if hello.get("mode") == "spawn" and self.settings.mode != "spawn":
            log.warning("tasks are started as fresh processes, not forked", why=hello.get("why"))

    def _set_waiting(self, id: ActionId, waiting: bool) -> None:
        """An action waits for its children, or no longer does."""
        self.machine.set_waiting(id, waiting)
        self.reusable.replicas.set_waiting(id, waiting)

    async def _stop_apps(self) -> None:
        await self.apps.close(keep=self.folder.stop_request().keep_tasks)

    async def _stop_machine(self) -> None:
        await self.machine.stop(keep=self.folder.stop_request().keep_tasks)

    async def drain(self, seconds: float, hurry: asyncio.Event) -> None:
        """Refuse new runs and wait for live actions; `hurry` or the end of `seconds` ends the wait."""
        self.control.submission.drain()
        deadline = asyncio.get_running_loop().time() + seconds
        while self.controller.live_actions() and not hurry.is_set():
            left = deadline - asyncio.get_running_loop().time()
            if left <= 0:
                return
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(hurry.wait(), min(left, 0.2))

    async def stop(self) -> None:
        await self._stack.aclose()


async def _answers(database: Database) -> None:
    await database.read(lambda connection: connection.query("SELECT 1"))


def configure_logging(level: str, format: str) -> None:
    """Lines of text for a terminal, JSON for everything else, with the run, action and attempt they speak of."""
    as_text = format == "text" or (format == "auto" and sys.stderr.isatty())
    shared: list[structlog.typing.Processor] = [
        structlog.contextvars.merge_contextvars,
        structlog.stdlib.add_log_level,
        structlog.stdlib.add_logger_name,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
    ]
    structlog.configure(
        processors=[*shared, structlog.stdlib.ProcessorFormatter.wrap_for_formatter],
        wrapper_class=structlog.make_filtering_bound_logger(level),
        logger_factory=structlog.stdlib.LoggerFactory(),
        cache_logger_on_first_use=True,
    )
    renderer: structlog.typing.Processor = (
        structlog.dev.ConsoleRenderer() if as_text else structlog.processors.JSONRenderer()
    )
    final: list[structlog.typing.Processor] = [structlog.stdlib.ProcessorFormatter.remove_processors_meta]
    if not as_text:
        final.append(structlog.processors.format_exc_info)
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(structlog.stdlib.ProcessorFormatter(foreign_pre_chain=shared, processors=[*final, renderer]))
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(level.upper())
    for noisy in ("asyncio", "hypercorn.error", "uvicorn.error", "httpx"):
        logging.getLogger(noisy).setLevel(logging.WARNING)


def spare_cycle_collector() -> None:
    """Have Python look for cycles less often, and not in what is there since the start. Actions, records and messages
    form none, and are made by the thousand: by default a tenth of the time would go into looking through them."""
    gc.freeze()
    gc.set_threshold(20_000, 20, 20)


async def _serve(settings: Settings, listener: socket.socket) -> int:
    loop = asyncio.get_running_loop()
    stop, hurry = asyncio.Event(), asyncio.Event()
    drains = False

    def interrupted() -> None:
        nonlocal drains
        if stop.is_set():
            hurry.set()
        drains = True
        stop.set()

    def terminated() -> None:
        hurry.set()
        stop.set()

    loop.add_signal_handler(signal.SIGINT, interrupted)
    loop.add_signal_handler(signal.SIGTERM, terminated)
    server = Server(settings, listener)
    await server.start()
    spare_cycle_collector()
    await stop.wait()
    if drains and not hurry.is_set():
        live = len(server.controller.live_actions())
        if live:
            log.info(
                "draining: waiting for running actions; press Ctrl-C again to terminate them now", live_actions=live
            )
        await server.drain(settings.drain, hurry)
    log.info("stopping")
    await server.stop()
    return 0


def run_server(settings: Settings, listener: socket.socket) -> int:
    """Serve until told to stop; returns the exit code. The caller holds the lock of the data folder, and `listener`
    listens at the settings' host and port."""
    configure_logging(settings.log_level, settings.log_format)
    try:
        import uvloop

        runner = asyncio.Runner(loop_factory=uvloop.new_event_loop)
    except ImportError:
        runner = asyncio.Runner()
    with runner:
        return runner.run(_serve(settings, listener))
