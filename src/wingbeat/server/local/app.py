"""`wingbeat up`: TaskActions in the database, and tasks and apps as processes on this machine."""

from __future__ import annotations

import asyncio
import contextlib
import hmac
import os
import signal
import socket
import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
import structlog

from wingbeat import __version__
from wingbeat.apps.editors import editor_key
from wingbeat.apps.local.backend import LocalBackend
from wingbeat.apps.local.callers import caller_address
from wingbeat.apps.local.editors import EditorRoutes
from wingbeat.apps.local.forward_auth import listening
from wingbeat.apps.local.ports import free_port
from wingbeat.apps.service import AppServing
from wingbeat.concurrency.pacing import paced
from wingbeat.control import Builder
from wingbeat.database import DatabaseUnavailable, Records
from wingbeat.engine import read_state
from wingbeat.engine.admission import Backend
from wingbeat.execution import Contract
from wingbeat.images import BuildCommands, Containers, Environments, EnvironmentStore, Here, OnDemand, secret_variable
from wingbeat.images.compiler import Compiler
from wingbeat.images.prebuilt import PrebuiltImages
from wingbeat.images.resolve import is_prebuilt
from wingbeat.images.tags import MovingTags
from wingbeat.logs.folder import LogFolder
from wingbeat.machine import BudgetSettings, LocalMachine, Machine
from wingbeat.machine.launch.variables import host_variables, matching
from wingbeat.machine.pool.sandboxes import Forward
from wingbeat.machine.system import delegation, gpus
from wingbeat.plugins.attempt import Attempts
from wingbeat.plugins.common.tokens import is_launch_token
from wingbeat.plugins.container import ContainerPlugin
from wingbeat.plugins.inplace import EchoPlugin, SleepPlugin
from wingbeat.plugins.loading import Services, load_plugins
from wingbeat.plugins.process import OnePlace, ProcessPlugin, ProcessSettings
from wingbeat.plugins.reusable import ReusablePlugin
from wingbeat.resources import DEFAULT_ORG, ActionId, TaskAction
from wingbeat.scheduling.budget import Amount
from wingbeat.scheduling.claim import Claim, Serves
from wingbeat.sdk.text.words import plural
from wingbeat.server.assembly import Assembly
from wingbeat.server.engine import build_engine, collect_garbage, connector_plugins
from wingbeat.server.local.apps import app_serving, ingress, resolves
from wingbeat.server.local.bucket_access import BucketKeys, task_storage_variables, uses_proxy
from wingbeat.server.local.caches import Caches
from wingbeat.server.local.confinement import confinement_of, credential_check
from wingbeat.server.local.folder import RESTORED_RECIPES, DataFolder, FolderError
from wingbeat.server.local.home import close_folders, folder_home, slurm_place
from wingbeat.server.local.image_access import build_access, confined_containers
from wingbeat.server.local.images import care_for, return_recipes
from wingbeat.server.local.log_masks import LocalLogMasks
from wingbeat.server.local.log_rotation import keep_rotating
from wingbeat.server.local.process_metrics import ProcessMetrics
from wingbeat.server.local.sandboxes import sandboxes, shown_in_sandboxes, webhook_refusal
from wingbeat.server.local.staging import LaunchObserver
from wingbeat.server.ownership.places import Place
from wingbeat.server.ownership.record import NotOwner
from wingbeat.server.runtime import (
    configure_logging as configure_logging,
)
from wingbeat.server.runtime import (
    run_until_told,
)
from wingbeat.server.web.gate import seen_from_here
from wingbeat.server.wiring import NAMESPACE, DeliveredSecrets, run_is_active
from wingbeat.settings.limits import parse_quotas
from wingbeat.settings.model import Settings, SettingsError
from wingbeat.storage import COPYING_SCRIPT, StorageUnavailable
from wingbeat.stores import SqlStore

if TYPE_CHECKING:
    from wingbeat.server.local.slurm import SlurmBackend

log = structlog.get_logger("wingbeat.server")


class Server(Assembly):
    """Everything of one data folder. The caller holds the folder's lock."""

    command = "up"
    logs: LogFolder
    slurm: SlurmBackend | None = None
    _slurm_place: Place | None = None

    def __init__(self, settings: Settings, listener: socket.socket) -> None:
        super().__init__(settings, f"http://{seen_from_here(settings.host)}:{settings.port}", listener)
        self.folder = DataFolder(settings.data_dir)
        self.data_options = {
            "host": seen_from_here(settings.host).strip("[]"),
            "port": settings.data_port,
            "url": settings.data_endpoint,
        }
        self.page_options = {"data_folder": str(settings.data_dir), "first_command": self.folder.first_command}
        if not settings.auth:
            self.page_options["flyte_program"] = self.folder.flyte_program
            self.page_options["restart_command"] = self.folder.restart_command

    async def open_backend(self) -> None:
        settings, data = self.settings, self.settings.data_dir
        settings.check_slurm()
        try:
            devices = gpus.select(settings.gpus)
        except ValueError as error:
            raise SettingsError(str(error)) from None
        # First, because the machine counts OOM kills in the cgroup that the server ends up in.
        delegation.prepare()
        self._resolving = asyncio.ensure_future(resolves(settings.apps_domain))
        await self.open_data()
        self.store = SqlStore(self.database)
        self.logs = self.run_logs = LogFolder(data / "logs", Records(self.database))
        budget = BudgetSettings.of_this_computer()
        bucket = BucketKeys(settings, self.data_server) if uses_proxy(settings) else None
        if bucket and self.access:
            self.storage.isolated_domains = settings.domains
        confinement = confinement_of(self.access.workloads if self.access else None, bucket, settings, self.folder)
        self.machine = LocalMachine(
            data / "attempts",
            self.folder.runtime_dir,
            marker=self.folder.id,
            budget=BudgetSettings(
                cpus=settings.cpus or budget.cpus,
                memory=settings.memory or budget.memory,
                gpus=len(devices),
                startups=settings.startups or 0,
                queues=settings.queue_settings,
                devices=devices,
                quotas={project: Amount(**quota._asdict()) for project, quota in parse_quotas(settings.quotas).items()},
            ),
            mode=settings.mode,
            preload=list(settings.preload),
            auto_preload=settings.auto_preload,
            preload_untested=settings.preload_libraries == "all",
            pass_env=settings.pass_env,
            adapter=str(COPYING_SCRIPT),
            memory_limits=settings.memory_limits,
            zygote_idle=settings.zygote_idle,
            interpreter=str(settings.python),
            sandboxes=sandboxes(settings, self.folder, self._host_ports) if settings.isolation == "sandbox" else None,
            awaits=self._awaits,
            confinement=confinement,
        )
        if self.access:
            self.access.workloads.checks["process"] = credential_check(self.machine)
            self.access.workloads.checks["run"] = partial(run_is_active, self.database)  # for the jobs of plugins
        self.budget = self.machine.budget
        self._log_masks = LocalLogMasks(self.logs, self.machine)
        await self.machine.start()
        self._stack.push_async_callback(lambda: self.machine.stop(keep=self.keep_running()))
        if bucket and confinement:  # Only now, when the machine knows the launches of an earlier server.
            self.data_server.find_key = partial(bucket.find, self.machine, confinement.credential)
        self._warn_of_unconfined_tasks()
        machines: dict[str, Machine] = {self.folder.id: self.machine}
        if settings.slurm_folder and self.access:
            from wingbeat.server.local.slurm import SlurmBackend

            self.slurm = SlurmBackend(settings, self.machine, self.access.workloads, self.data_server)
            self._stack.push_async_callback(self.slurm.machine.stop)
            self.slurm.machine.mask_logs(self._log_masks.of_log)
            await self.slurm.start()
            self.background("job certificate", self.slurm.keep_certificate)
            self.slurm_jobs = self.slurm.jobs
            machines[self.slurm.machine.marker] = self.slurm.machine
        self.observe_launches = LaunchObserver(machines).observe
        if (limit := self.settings.cache_disk) and settings.isolation == "sandbox":
            self.background("cache limit", partial(Caches(data).enforce, limit, self.machine.busy_projects))
        self._places, self._task_places = self._environments(self.folder.server())
        self.control_options = {
            "images": self._task_places,
            "builder": self._builder,
            "task_variables": matching(settings.pass_env),
            "webhook_refusal": partial(webhook_refusal, settings) if settings.isolation == "sandbox" else None,
        }

    async def open_ownership(self) -> None:
        self._slurm_place = slurm_place(self.settings)
        close_folders(self.settings)
        await self.own(*filter(None, [self._slurm_place]))
        await self.claim(folder_home(self.folder))
        if self.ownership:
            self._announce_warnings(*self.ownership.warnings())

    def _announce_warnings(self, *warnings: str) -> None:
        if warnings and (info := self.folder.server()):
            with contextlib.suppress(FolderError):  # They are in the log too.
                self.folder.announce(msgspec.structs.replace(info, warnings=(*info.warnings, *warnings)))

    def _warn_of_unconfined_tasks(self) -> None:
        if self.settings.isolation == "sandbox" and (count := self.machine.tasks_with_other_isolation()):
            warning = (
                f"at its start, the server adopted {plural(count, 'task process', 'task processes')} outside "
                "sandboxes. Their actions run there until they end."
            )
            log.warning(warning)
            self._announce_warnings(warning)

    async def _owns_images(self) -> bool:
        """Whether no other installation may be using them."""
        if self.ownership is None or self._slurm_place is None:
            return True
        try:
            return len((await self.ownership.confirm_deletion(self._slurm_place)).owners) == 1
        except (NotOwner, StorageUnavailable, DatabaseUnavailable):
            return False

    def cache_size(self, project: str) -> int:
        return Caches(self.folder.path).size(project)

    async def start_engine(self) -> None:
        settings, data, storage, logs = self.settings, self.settings.data_dir, self.storage, self.logs
        self._ingress = ingress(settings, self.folder, self.slurm.apps_certificate if self.slurm else None)
        self._contract = Contract(
            endpoint=self.endpoint,
            apps_address=f"http://127.0.0.1:{self._ingress.internal_port}",
            public_url=settings.links_url,
            replay=True,
            replay_events=True,
        )
        if self.slurm:
            await self._stack.enter_async_context(self.slurm.routing_apps(self._ingress, self._contract))
        processes = ProcessSettings(
            contract=self._contract,
            storage_access=task_storage_variables(settings),
            places=self._task_places if settings.images == "apptainer" else self._places,
            log_path=logs.path,
            log_tail=logs.tail,
            log_limit=settings.log_limit,
            namespace=NAMESPACE,
            grace=settings.kill_grace,
            report_usage=settings.images not in ("podman", "docker"),
            free_port=free_port,
            editor_key=partial(editor_key, self.control.vault),
            data_port=lambda: self.data_server.port,
            private_framework_ports=settings.isolation != "sandbox" and not settings.open_framework_ports,
            setup=_setup_digest(settings, self.folder.id),
        )
        masks = self.control.masks
        self._log_masks.connect(masks)
        secrets = DeliveredSecrets(self.control.vault, masks)
        plugin = ProcessPlugin(
            self.machine, storage, secrets, msgspec.structs.replace(processes, places=self._task_places)
        )

        def containers(machine: Machine, common: ProcessSettings, *hidden: Path) -> ContainerPlugin:
            needs_images = settings.containers == "auto" and settings.unknown_images == "refuse"
            return ContainerPlugin(
                machine,
                storage,
                secrets,
                msgspec.structs.replace(common, places=OnePlace(str(settings.python))),
                choice=settings.container_engine,
                hidden=tuple(map(str, hidden or (data, self.folder.runtime_dir))),
                confined=confined_containers(settings, self.folder, self._places),
                pulls=self._prebuilt,
                is_prebuilt=is_prebuilt if needs_images else None,
            )

        self.reusable = ReusablePlugin(
            self.machine,
            storage,
            secrets,
            processes,
            self.folder.runtime_dir,
            mask_worker=self.machine.masks.extend_worker,
        )
        attempts = Attempts(
            msgspec.structs.replace(self._contract, signing_key=self.access.workloads.key if self.access else b""),
            storage,
            secrets,
            logs,
            namespace=NAMESPACE,
            storage_access=processes.storage_access,
            run_mask=masks.remembered,
            log_limit=settings.log_limit,
        )
        services = Services(
            storage=storage,
            machine=self.machine,
            secrets=secrets,
            processes=processes,
            data_dir=data,
            requeue=self._requeue,
            attempts=attempts,
        )
        jobs = connector_plugins(settings, services, self.supervisor, logs.keep, masks.remembered)
        in_place = SleepPlugin(storage), EchoPlugin(storage)
        plugins = [*load_plugins(services), self.reusable, containers(self.machine, processes), *in_place, plugin]
        if self.slurm:
            plugins += self.slurm.plugins(storage, secrets, processes, self.folder.runtime_dir, containers)
        plugins += jobs
        options: dict[str, Any] = {"storage": storage, "backend": Backend(slots=self.machine.turns)}
        options |= self.engine_options()
        self.controller = build_engine(settings, self.store, plugins, mask=attempts.masking, **options)
        self.usage_probe = ProcessMetrics(self.machine, self._in_worker)
        self.machine.on_change(self._requeue)
        await self.reusable.replicas.start(self._requeue)
        self._stack.push_async_callback(self.reusable.replicas.close)
        if self.slurm:
            self.usage_probe = await self.slurm.connect(self.controller, self.usage_probe)
            self._stack.push_async_callback(self.slurm.reusable.replicas.close)
        left = await plugin.tokens()
        self._stack.push_async_callback(services.hooks.stop)
        await services.hooks.start()
        self._stack.push_async_callback(self.controller.stop)
        # Beside the rest: listing what many finished runs have left must not keep clients from being served.
        self.background("engine start", partial(self._engine, plugin, left))
        self.background("first zygote", self._warm)
        self.background("log rotation", partial(keep_rotating, self.folder))

    async def build_apps(self) -> AppServing:
        if self.access:
            check = partial(self.access.apps.check, self._ingress)
            await self._stack.enter_async_context(listening(Path(self._ingress.auth_socket), check))
        parts = self.settings, self.folder, self._ingress, self._contract, self.database, self.control, self.machine
        batch = self.slurm.apps if self.slurm else None
        apps = app_serving(
            *parts, self._places, self.storage.raw_data_prefix, by_host=await self._resolving, batch=batch
        )
        assert isinstance(apps.backend, LocalBackend)
        routes = EditorRoutes(self.editors, apps.backend)
        self.expose_editor = routes.expose
        self.background("debugger routes", routes.sweep)
        return apps

    def _host_ports(self, project: str) -> list[Forward]:
        """The server's own listeners, which every sandbox reaches."""
        api, apps = seen_from_here(self.settings.host).strip("[]"), self._ingress
        public, source = seen_from_here(apps.host).strip("[]"), caller_address(project)
        return [
            Forward(api, self.settings.port or 0),
            Forward(api, self.data_server.port),
            Forward(public, apps.port, "" if ":" in public else source),
            Forward("127.0.0.1", apps.internal_port, source),
        ]

    def keep_running(self) -> bool:
        return self.folder.stop_request().keep_tasks

    def _environments(self, info: Any) -> tuple[Environments, Environments]:
        """Where apps and warm processes run, by their image, and where tasks do; and how images are built."""
        settings, data = self.settings, self.settings.data_dir
        images = EnvironmentStore(settings.images_folder)
        return_recipes(data / RESTORED_RECIPES, images)
        # Code of strangers runs in a build: it shall not take the whole computer with it.
        memory = (settings.memory or BudgetSettings.of_this_computer().memory) * 3 // 4
        private, isolation = build_access(settings)
        sdk = info.sdk_version if info else ""
        common = partial(
            BuildCommands,
            images,
            sdk=sdk,
            storage_uri=settings.storage_uri,
            hidden=data,
            timeout=settings.image_build_timeout,
            max_size=settings.image_max_size,
            isolation=isolation,
            pass_env=settings.pass_env,
            provided=settings.provided_packages,
            any_base=settings.unknown_images == "own",
        )
        engine = settings.images if settings.images in ("podman", "docker") else ""
        commands, of_tasks = common(), common(engine=engine)
        builds = OnDemand(
            self.machine,
            org=DEFAULT_ORG,
            interpreter=str(settings.python),
            logs=data / "logs" / "images",
            private=private,
            requeue=self._requeue,
            memory_limit=memory,
            mounts=isolation.mounts if isolation else (),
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
        collect = partial(care_for, images, ttl=settings.image_ttl, most=settings.image_disk, live=self._launch_tokens)
        collect = partial(collect, database=self.database)
        self.background("environment collector", partial(collect, warn=log.warning, allowed=self._owns_images))
        here = Here(
            interpreter=str(settings.python),
            python=".".join(info.python_version.split(".")[:2]) if info else "",
            sdk=sdk,
            unknown=settings.unknown_images,
        )
        compiler = Compiler(images, wait_for_idle=settings.slurm_folder is None)
        self._stack.push_async_callback(asyncio.to_thread, compiler.close)
        home = host_variables(settings.pass_env).get("HOME", "")
        options: dict[str, Any] = {"private": private, "isolation": isolation, "compiler": compiler, "home": home}
        if settings.isolation == "sandbox":
            options["shows"] = shown_in_sandboxes(settings, self.folder)
        environments = Environments(images, here, builds, commands, **options)
        tags = MovingTags(self._requeue, settings.image_build_timeout)
        self._stack.push_async_callback(tags.close)
        python, storage = str(settings.python), settings.storage_uri
        containers = Containers(engine, interpreter=python, storage=storage) if engine else None
        self._prebuilt = PrebuiltImages(
            images, builds, commands, tags, interpreter=python, storage=storage, containers=containers
        )
        if settings.images == "apptainer":
            here = msgspec.structs.replace(here, prebuilt=True)
            return environments, Environments(images, here, builds, commands, prebuilt=self._prebuilt, **options)
        if containers is None:
            return environments, environments
        here = msgspec.structs.replace(here, containers=True)
        options = {"containers": containers, "shows": containers.shows, "of_workers": environments}
        options["prebuilt"] = self._prebuilt
        return environments, Environments(images, here, builds, of_tasks, private=private, **options)

    async def _launch_tokens(self) -> list[str]:
        return [*await self.machine.tokens(), *(await self.slurm.machine.tokens() if self.slurm else ())]

    def _in_worker(self, token: str) -> list[TaskAction]:
        return list(filter(None, map(self.controller.informer.get, self.reusable.replicas.actions_of(token))))

    def _requeue(self, id: ActionId) -> None:
        self.controller.requeue(id)

    async def _engine(self, plugin: ProcessPlugin, left: list[str]) -> None:
        """Start the engine, clean up after an earlier server, then collect now and then. Without an engine there is
        nothing to serve for: a failure ends the server."""
        try:
            await self.load_pauses()
            await self.controller.start()
            # As of now: no action has been looked at yet.
            actions = {action.id: action for action in self.controller.live_actions()}
            live = [read_state(action).plugin async for action in paced(actions.values())]
        except Exception:
            log.exception("the engine could not start; shutting down")
            os.kill(os.getpid(), signal.SIGTERM)
            return
        # While an action is live, a launch that an installed plugin made for it is that plugin's to end.
        owners = {token: actions[id] for token in left if (id := self.machine.action_of(token)) and id in actions}
        left = [token for token in left if token not in owners or is_launch_token(token, owners[token])]
        try:
            if count := await plugin.sweep(left, live):
                log.info("cleaned up after an earlier server", launches=count)
            await self.reusable.sweep(live)
            if self.slurm:
                await self.slurm.sweep(live)
        except Exception:
            log.exception("could not clean up after an earlier server")
        collect_garbage(self.settings, self.store, self.controller, self.supervisor)

    async def _warm(self) -> None:
        """Have the first zygote ready before the first run asks for it."""
        try:
            hello = await self.machine.warm(str(self.settings.python))
        except Exception as error:
            log.warning("the task environment is not usable", python=str(self.settings.python), error=str(error))
            return
        if hello.get("mode") == "spawn" and self.settings.mode != "spawn":
            log.warning("tasks are started as fresh processes, not forked", why=hello.get("why"))

    def _awaits(self, blocked: Claim, queued: Claim) -> bool:
        runs_of = self.reusable.replicas.runs_of
        own = runs_of(blocked.token) if blocked.kind.serves is Serves.POOL else {blocked.run}
        awaited = self.controller.waits.awaited_runs(own)
        served = runs_of(queued.token, among=awaited) if queued.kind.serves is Serves.POOL else {queued.run}
        return not awaited.isdisjoint(served)

    def _working(self) -> int:
        """How many actions a stop waits for. The other live ones lose nothing by it."""
        return len(self.controller.active_actions())

    async def drain(self, seconds: float, hurry: asyncio.Event) -> None:
        """Refuse new runs and wait for live actions; `hurry` or the end of `seconds` ends the wait."""
        self.control.submission.drain()
        deadline = asyncio.get_running_loop().time() + seconds
        while self._working() and not hurry.is_set():
            left = deadline - asyncio.get_running_loop().time()
            if left <= 0:
                return
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(hurry.wait(), min(left, 0.2))

    async def wait(self, stop: asyncio.Event) -> None:
        """SIGTERM and a second Ctrl-C stop at once. The first Ctrl-C drains."""
        hurry = asyncio.Event()

        def signalled(number: int) -> None:
            if number == signal.SIGTERM or stop.is_set():
                hurry.set()
            stop.set()

        if stop.is_set():
            return
        for number in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(number, signalled, number)
        await stop.wait()
        if not hurry.is_set() and (live := self._working()):
            log.info(
                "draining: waiting for running actions; press Ctrl-C again to terminate them now", live_actions=live
            )
            await self.drain(self.settings.drain, hurry)


def run_server(settings: Settings, listener: socket.socket) -> int:
    """Serve until told to stop; returns the exit code. The caller holds the lock of the data folder, and `listener`
    listens at the settings' host and port."""
    configure_logging(settings.log_level, settings.log_format)
    run_until_told(Server(settings, listener).run)
    return 0


def _setup_digest(settings: Settings, key: str) -> str:
    """It has a key, because its inputs may hold passwords, and others may see it in the names of processes."""
    for_tasks = {name: value for name, value in settings if not name.startswith(("apps_", "keep_"))}
    setup = repr(
        (__version__, Path(sys.prefix).resolve(), for_tasks, sorted(host_variables(settings.pass_env).items()))
    )
    return hmac.digest(key.encode(), setup.encode(), "sha256").hex()[:8]
