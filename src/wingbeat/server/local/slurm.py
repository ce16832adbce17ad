"""Connects `wingbeat.slurm` to the server: settings, certificate, plugins, credentials and usage."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import os
import shutil
import socket
import ssl
import tempfile
from collections.abc import AsyncIterator, Callable
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import structlog

from wingbeat.apps.local.certificates import Authority, keep_self_signed
from wingbeat.apps.local.dataplane import DataPlaneUnavailable, Ingress
from wingbeat.apps.local.envoy.process import find_envoy
from wingbeat.auth.workloads import Workloads
from wingbeat.common.privacy import make_folder
from wingbeat.database.samples import Reading
from wingbeat.engine import Controller
from wingbeat.execution import Contract
from wingbeat.execution.discovery import PATTERN_VARIABLE
from wingbeat.machine import APP_TOKEN, SHARED, LocalMachine, Machine
from wingbeat.machine.launch.confinement import Confinement
from wingbeat.machine.launch.variables import host_variables
from wingbeat.network.host_names import EVERYWHERE, is_loopback
from wingbeat.plugins import Plugin
from wingbeat.plugins.container import ContainerPlugin
from wingbeat.plugins.process import ProcessPlugin, ProcessSettings, Secrets
from wingbeat.plugins.reusable import ReusablePlugin
from wingbeat.plugins.reusable.replicas import Remote
from wingbeat.resources import ActionId, TaskAction
from wingbeat.scheduling.budget import Amount
from wingbeat.server.api.jobs import Job
from wingbeat.server.api.samples import UsageProbe
from wingbeat.server.local.apps import REPLICAS
from wingbeat.server.local.confinement import credential_check
from wingbeat.server.local.slurm_apps import SlurmApps
from wingbeat.server.web.gate import seen_from_here
from wingbeat.settings.model import Settings, SettingsError
from wingbeat.settings.slurm import parse_table
from wingbeat.slurm import options as sbatch
from wingbeat.slurm.checks import WrongSetting, check_site
from wingbeat.slurm.commands import REQUIRED
from wingbeat.slurm.errors import Unreachable
from wingbeat.slurm.flyte_plugin import BATCH_SCRIPT, FUNCTION
from wingbeat.slurm.jobs import JobState
from wingbeat.slurm.machine import SlurmMachine
from wingbeat.slurm.node.protocol import SERVER_NAME, AppsRoute
from wingbeat.slurm.node.tunnel import forward
from wingbeat.slurm.plugins import OnSlurm, as_job
from wingbeat.slurm.site import Site
from wingbeat.slurm.syntax import check_commands
from wingbeat.storage import DataServer, Storage

STATE = "slurm"
"""In the data folder."""
APPS_CERTIFICATE = "apps.pem"
PILOT_PREFIX = SHARED + "pilot-"
RENEW_SECONDS = 30 * 86400
_NOT_INHERITED = "jobs do not inherit sbatch's defaults from the server's variables; set the option in slurm_options"
_OTHER_CLUSTER = "jobs go to this node's own cluster; start the server on a login node of the cluster that you want"
log = structlog.get_logger("wingbeat.slurm")


def site_of(settings: Settings) -> Site:
    """Raises SettingsError."""
    folder = settings.slurm_folder
    assert folder is not None
    if is_loopback(settings.host):
        raise SettingsError(
            f"the nodes cannot reach a server on {settings.host}; remove `host`, or name another address"
        )

    warnings = [
        f"ignoring {name}: {_OTHER_CLUSTER if name.endswith('_CLUSTERS') else _NOT_INHERITED}"
        for name, value in sorted(os.environ.items())
        if value and (name.startswith("SBATCH_") or name in ("SLURM_CLUSTERS", "SLURM_HINT"))
    ]
    setup = settings.slurm_setup.replace("\r\n", "\n").strip()
    try:
        check_commands(setup)
    except ValueError as error:
        raise SettingsError(f"slurm_setup (from {settings.origins['slurm_setup']}): {error}") from None

    def parse(setting: str, text: str, entry: str = "") -> sbatch.Options:
        where = f"{setting} (from {settings.origins[setting]}): {entry}"
        try:
            options = sbatch.parse(text, warn=lambda message: warnings.append(where + message))
            sbatch.check_placeholders(options)
        except ValueError as error:
            raise SettingsError(f"{where}{error}") from None
        return options

    def table(setting: str) -> dict[str, sbatch.Options]:
        entries = parse_table(getattr(settings, setting))
        return {name: parse(setting, text, f"{name}: ") for name, text in entries.items()}

    own_address = socket.gethostname() if settings.host in EVERYWHERE else settings.host
    return Site(
        folder=folder,
        address=settings.slurm_address or own_address,
        port=settings.slurm_port,
        queues=table("slurm_queues"),
        default_queue=settings.slurm_default_queue,
        options=parse("slurm_options", settings.slurm_options),
        gpus=table("slurm_gpus"),
        interruptible=parse("slurm_interruptible", settings.slurm_interruptible),
        setup=setup,
        poll_interval=settings.slurm_poll_interval,
        max_jobs=settings.slurm_max_jobs,
        connect_timeout=settings.slurm_connect_timeout,
        warnings=tuple(warnings),
    )


def parsed_settings(site: Site) -> dict[str, str | list[str]]:
    """The settings that hold job options, as they were understood."""
    return {
        "slurm_options": sbatch.render(site.options),
        "slurm_interruptible": sbatch.render(site.interruptible),
        "slurm_queues": [f"{name}={sbatch.render(options)}" for name, options in site.queues.items()],
        "slurm_gpus": [f"{name}={sbatch.render(options)}" for name, options in site.gpus.items()],
    }


def prepare_site(settings: Settings) -> Site:
    """Also checks for Slurm's commands, and creates the shared folder. Raises SettingsError."""
    site = site_of(settings)
    if missing := [name for name in REQUIRED if not shutil.which(name)]:
        raise SettingsError(f"slurm_folder is set, but {', '.join(missing)} is not on PATH; load Slurm's module first")
    try:
        for each in (site.folder, settings.images_folder):
            make_folder(each, 0o700)
    except OSError as error:
        raise SettingsError(f"slurm_folder: cannot create {error.filename}: {error.strerror}") from None
    return site


def _why_no_envoy() -> str:
    try:
        find_envoy()
    except DataPlaneUnavailable as error:
        return str(error)
    return ""


class SlurmBackend:
    """Raises SettingsError."""

    def __init__(self, settings: Settings, local: LocalMachine, workloads: Workloads, data: DataServer) -> None:
        assert local.confinement is not None
        self._settings, self._tls = settings, ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        site, state = prepare_site(settings), settings.data_dir / STATE
        state.mkdir(mode=0o700, exist_ok=True)
        self._authority = Authority(state)
        self._renew_certificate()
        self.machine = SlurmMachine(
            site,
            state_dir=state,
            logs=(settings.data_dir / "logs", settings.data_dir / REPLICAS),
            host=settings.host,
            tls=self._tls,
            authority=self._authority.path.read_text(),
            confinement=Confinement(local.confinement.credential),
            variables=host_variables(settings.pass_env),
            budget=local.budget,
            quotas=settings.slurm_quotas == "on",
            optimize=settings.mode != "spawn",
        )
        here = seen_from_here(settings.host).strip("[]")
        self.machine.relay_to(lambda service: (here, data.port if service == "data" else settings.port or 0))
        self._local = local
        workloads.checks["process"] = credential_check(local, self.machine)
        self._endpoint = f"http://{site.address}:{settings.port}"
        self._apps_pem, no_envoy = keep_self_signed(state / APPS_CERTIFICATE, "wingbeat-apps"), _why_no_envoy()
        self.apps_certificate = None if no_envoy else state / APPS_CERTIFICATE
        self.apps = SlurmApps(
            self.machine, self._apps_pem, self._endpoint, open_ports=settings.apps_open_ports, no_envoy=no_envoy
        )

    async def start(self) -> None:
        site = self.machine.site
        try:
            self.machine.poller.partitions, warnings = await check_site(site)
        except WrongSetting as error:
            raise SettingsError(str(error)) from None
        except Unreachable as error:
            warnings = [f"Slurm does not answer, so its settings were not checked: {error}"]
        for warning in (*site.warnings, *warnings):
            log.warning(warning)
        try:
            await self.machine.check_first_start()
            await self.machine.start()
        except WrongSetting as error:
            raise SettingsError(str(error)) from None
        except OSError as error:
            raise SettingsError(
                f"cannot serve jobs (slurm_port {site.port}, slurm_folder {site.folder}): {error}"
            ) from None

    @contextlib.asynccontextmanager
    async def routing_apps(self, ingress: Ingress, contract: Contract) -> AsyncIterator[None]:
        """Lets jobs, and this user's processes on this node, reach the internal listener."""
        if ingress.nodes is None:
            yield
            return
        host, port = ingress.nodes.listener
        route = AppsRoute(self.machine.site.address, port, self._apps_pem, PATTERN_VARIABLE, contract.apps_address)
        self.machine.apps_route = route
        listener = socket.create_server(("127.0.0.1", ingress.internal_port))
        with contextlib.closing(await forward(listener, seen_from_here(host).strip("[]"), port, self._apps_pem)):
            yield

    async def keep_certificate(self) -> None:
        while True:
            await asyncio.sleep(RENEW_SECONDS)
            self._renew_certificate()

    def _renew_certificate(self) -> None:
        with tempfile.NamedTemporaryFile("w", dir=self._authority.path.parent) as file:
            file.write("".join(self._authority.certificate([SERVER_NAME], dt.datetime.now(dt.UTC))))
            file.flush()
            self._tls.load_cert_chain(file.name)

    def plugins(
        self,
        storage: Storage,
        secrets: Secrets,
        local: ProcessSettings,
        runtime_dir: Path,
        containers: Callable[[Machine, ProcessSettings, Path], ContainerPlugin],
    ) -> list[Plugin]:
        """`containers` builds the plugin of container tasks for a machine, with a folder to hide from them."""
        machine, apps = self.machine, local.contract.apps_address if self.machine.apps_route else ""
        contract = msgspec.structs.replace(local.contract, endpoint=self._endpoint, apps_address=apps)
        adapt = partial(as_job, machine, storage)
        settings = msgspec.structs.replace(local, contract=contract, adapt=adapt, free_port=None, allocates=True)
        self._tasks = ProcessPlugin(machine, storage, secrets, settings)
        self._tasks.task_types += (FUNCTION, BATCH_SCRIPT)
        remote = Remote(PILOT_PREFIX, machine.connect_worker, self._local.turns, machine.site.queue_of)
        self.reusable = ReusablePlugin(machine, storage, secrets, settings, runtime_dir, remote)
        node, apptainer = self._local.budget, self._settings.images == "apptainer"
        refuse = self._settings.unknown_images == "refuse"
        return [
            OnSlurm(self._tasks, machine, node, (FUNCTION, BATCH_SCRIPT), apptainer=apptainer, refuse_images=refuse),
            OnSlurm(self.reusable, machine, node),
            OnSlurm(containers(machine, settings, machine.site.folder), machine, node),
        ]

    async def connect(self, controller: Controller, local: UsageProbe) -> UsageProbe:
        """Call it before the engine starts. Returns `local` with the usage of jobs."""
        self.machine.on_change(controller.requeue)
        await self.reusable.replicas.start(controller.requeue)
        self._left = [token for token in await self.machine.tokens() if not token.startswith((SHARED, APP_TOKEN))]
        return JobMetrics(local, self, controller.informer.get)

    def jobs(self) -> list[Job]:
        return [_job(each, self.reusable.replicas.actions_of) for each in self.machine.submitted()]

    async def sweep(self, live: list[dict[str, Any] | None]) -> None:
        """Cancel the jobs that an earlier server left for actions that have gone on without them."""
        await self._tasks.sweep(self._left, live)
        await self.reusable.sweep(live)


def _job(state: JobState, actions_in: Callable[[str], list[ActionId]]) -> Job:
    record, row = state.record, state.row
    slurm_state = row.state if row else ""
    started = state.started or slurm_state == "RUNNING"
    actions = actions_in(record.token) if record.shared else [record.action]
    return Job(
        id=record.id,
        state="suspended" if slurm_state == "SUSPENDED" else "running" if started else "pending",
        reason=row.reason if row and not started else "",
        partition=record.partition or (row.partition if row else ""),
        nodes=(row.nodes if row else "") or record.host,
        deadline=dt.datetime.fromtimestamp(record.deadline, dt.UTC) if record.deadline else None,
        project=record.project or record.action.project,
        domain=actions[0].domain if actions else "",
        app=record.action.run.removeprefix("app:") if record.is_app else "",
        actions=() if record.is_app else tuple(f"{each.run}/{each.action}" for each in actions),
        requested=Amount(cpus=record.cpus, memory=record.memory, gpus=record.gpus),
    )


class JobMetrics:
    """A `UsageProbe` that adds the measurements of jobs to those of `local`."""

    def __init__(self, local: UsageProbe, slurm: SlurmBackend, find: Callable[[ActionId], TaskAction | None]) -> None:
        self.interval, self._local, self._slurm, self._find = local.interval, local, slurm, find

    async def read(self) -> list[Reading]:
        readings = list(await self._local.read())
        for record, point in self._slurm.machine.usage():
            if record.shared:
                actions = map(self._find, self._slurm.reusable.replicas.actions_of(record.token))
                readings += [Reading(action.id, action.attempt, point) for action in actions if action]
            else:
                readings.append(Reading(record.action, record.attempt, point))
        return readings
