"""Builds the parts behind the console and the CLI, and binds them to the sections of routes.py."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Protocol, TypedDict

from wingbeat.apps.editors import Editors
from wingbeat.apps.service import AppServing
from wingbeat.auth.locations import Locations
from wingbeat.concurrency.supervisor import Loop, Supervisor
from wingbeat.control import ControlPlane, Links, LogSource, Retention
from wingbeat.control.deployments.backfills import Backfills
from wingbeat.control.pruning.retention import RunLogs
from wingbeat.control.pruning.usage import UsageReport
from wingbeat.control.workflow.pauses import PauseService
from wingbeat.database import Database
from wingbeat.scheduling.budget import Budget
from wingbeat.sdk.text.commands import command_line
from wingbeat.server.api import routes
from wingbeat.server.api.apps import AppMonitor
from wingbeat.server.api.debugger import Debugger, Expose
from wingbeat.server.api.files import Files
from wingbeat.server.api.jobs import Job
from wingbeat.server.api.recovery_plans import RecoveryPlans
from wingbeat.server.api.requirements import RequirementCheck
from wingbeat.server.api.samples import UsageProbe, record_usage
from wingbeat.server.api.server_status import ServerMonitor
from wingbeat.server.api.site import Pages
from wingbeat.server.api.uploads import Uploads
from wingbeat.settings.model import Settings
from wingbeat.storage import Storage
from wingbeat.stores import Store


class PageOptions(TypedDict, total=False):
    data_folder: str
    first_command: str
    flyte_program: str
    restart_command: str


class ConsoleHost(Protocol):
    """What the console reads from the server's `Assembly`, once its control plane and its apps have started."""

    settings: Settings
    endpoint: str
    supervisor: Supervisor
    database: Database
    store: Store
    storage: Storage
    control: ControlPlane
    logs: LogSource
    run_logs: RunLogs
    apps: AppServing
    editors: Editors
    page_options: PageOptions
    budget: Budget | None
    slurm_jobs: Callable[[], list[Job]]
    usage_probe: UsageProbe | None
    expose_editor: Expose | None

    def background(self, name: str, loop: Loop) -> None: ...

    def cache_size(self, project: str) -> int: ...


def start_console(
    host: ConsoleHost, links: Links, retention: Retention, pauses: PauseService, status: ServerMonitor
) -> list[Any]:
    """Start the console's background loops, and return its routes."""
    settings, database, storage, control, apps = host.settings, host.database, host.storage, host.control, host.apps
    first_command = command_line("wingbeat", "run", "--endpoint", host.endpoint, "hello.py", "main")
    facts: PageOptions = {"data_folder": storage.base_uri, "first_command": first_command}
    facts |= host.page_options
    viewed = control.viewers.storage
    pages = Pages(
        control.records, viewed, host.logs, control.artifacts, apps, report_hosts=settings.report_hosts, **facts
    )
    monitor = AppMonitor(apps, counts_requests=apps.settings.cluster is None)
    host.background("app history", monitor.run)
    if host.usage_probe:
        host.supervisor.start("usage history", partial(record_usage, database, host.usage_probe), leader_only=True)
    locations = Locations(storage.base_uri, settings.domains)
    console = routes.Console(
        settings=settings,
        db=database,
        records=control.records,
        store=host.store,
        storage=viewed,
        unmasked_storage=storage,
        masks=control.masks,
        logs=host.logs,
        files=Files(control.viewers, locations, links),
        apps=monitor,
        budget=host.budget,
        server=status,
        slurm_jobs=host.slurm_jobs,
        feed=control.feed,
        provenances=control.provenances,
        prompts=control.prompts,
    )
    host.supervisor.start("results table", console.result_index.run, leader_only=True)
    return [
        *routes.PAGES.bind(pages),
        *routes.V1.bind(console),
        *routes.APPS.bind(apps),
        *routes.PRUNE.bind(retention),
        *routes.DEBUGGER.bind(Debugger(host.editors, apps, host.expose_editor)),
        *routes.PROMPTS.bind(control.prompts),
        *routes.BACKFILLS.bind(Backfills(database)),
        *routes.PAUSES.bind(pauses),
        *routes.RECOVERY.bind(RecoveryPlans(database, control.submission, locations, control.masks)),
        *routes.REQUIREMENTS.bind(RequirementCheck(database, control)),
        *routes.TRIGGERS.bind(database),
        *routes.FORMS.bind(None),
        *routes.UPLOADS.bind(Uploads(storage, control.projects)),
        *routes.USAGE.bind(UsageReport(database, storage, host.run_logs, host.cache_size)),
        *routes.SIGNALS.bind(control.callbacks),
    ]
