"""All services put together."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

from flyteidl2.actions.actions_service_connect import ActionsServiceASGIApplication
from flyteidl2.artifact.artifact_service_connect import ArtifactServiceASGIApplication
from flyteidl2.auth.identity_connect import IdentityServiceASGIApplication
from flyteidl2.cluster.service_connect import ClusterServiceASGIApplication
from flyteidl2.dataproxy.dataproxy_service_connect import DataProxyServiceASGIApplication
from flyteidl2.imagebuilder.service_connect import ImageServiceASGIApplication
from flyteidl2.org.domain_service_connect import DomainServiceASGIApplication
from flyteidl2.project.project_service_connect import ProjectServiceASGIApplication
from flyteidl2.secret.secret_connect import SecretServiceASGIApplication
from flyteidl2.settings.settings_service_connect import SettingsServiceASGIApplication
from flyteidl2.task.task_service_connect import TaskServiceASGIApplication
from flyteidl2.trigger.trigger_service_connect import TriggerServiceASGIApplication
from flyteidl2.workflow.queue_service_connect import QueueServiceASGIApplication
from flyteidl2.workflow.run_logs_service_connect import RunLogsServiceASGIApplication
from flyteidl2.workflow.run_service_connect import RunServiceASGIApplication
from flyteidl2.workflow.state_service_connect import StateServiceASGIApplication
from flyteidl2.workflow.tracked_run_service_connect import TrackedRunServiceASGIApplication
from flyteidl2.workflow.translator_service_connect import TranslatorServiceASGIApplication

from wingbeat.auth.locations import Locations
from wingbeat.catalog.inventory import Inventories, stored_outputs
from wingbeat.catalog.versions import FileVersions
from wingbeat.control.artifacts import ArtifactApi, Publisher
from wingbeat.control.data.grants import Grants
from wingbeat.control.data.images import Builder, ImageApi, Images, NoImages
from wingbeat.control.data.loglinks import LogLinks
from wingbeat.control.data.specs import Specs
from wingbeat.control.deployments.backfiller import Backfiller
from wingbeat.control.deployments.checks import DeploymentChecks
from wingbeat.control.deployments.scheduler import Scheduler
from wingbeat.control.deployments.tasks import TaskApi
from wingbeat.control.deployments.ticks import Ticks
from wingbeat.control.deployments.triggers import TriggerApi
from wingbeat.control.forms.api import TranslatorApi
from wingbeat.control.masking.archive import SecretArchive
from wingbeat.control.masking.runs import FindSecret, RunMasks
from wingbeat.control.masking.viewers import Viewers
from wingbeat.control.notifications.notifier import MailServer, Notifier
from wingbeat.control.notifications.outgoing import Refusal
from wingbeat.control.recovery.present import KnownImages
from wingbeat.control.recovery.recovery import Recovery
from wingbeat.control.recovery.secret_versions import ReadSecret, SecretVersions
from wingbeat.control.rpc.cluster import ClusterApi
from wingbeat.control.rpc.codec import mount
from wingbeat.control.rpc.errors import ErrorInterceptor
from wingbeat.control.rpc.identity import IdentityApi, process_user
from wingbeat.control.settings import ControlSettings
from wingbeat.control.tenancy.domains import DomainApi
from wingbeat.control.tenancy.projects import ProjectApi, Projects
from wingbeat.control.tenancy.secrets import SecretApi, SecretKeeper, SecretReader, Vault
from wingbeat.control.tenancy.stored_settings import SettingsApi
from wingbeat.control.workflow.actions import ActionsApi, QueueApi, StateApi
from wingbeat.control.workflow.callbacks import Callbacks, Webhooks
from wingbeat.control.workflow.callers import calling_task
from wingbeat.control.workflow.dataproxy import DataProxyApi, Links
from wingbeat.control.workflow.endings import Aborts, Signals
from wingbeat.control.workflow.enqueue import Enqueuer
from wingbeat.control.workflow.feed import Feed
from wingbeat.control.workflow.prompts import Prompts
from wingbeat.control.workflow.run_logs import RunLogsApi
from wingbeat.control.workflow.runs import RunApi
from wingbeat.control.workflow.submit import Submission
from wingbeat.control.workflow.task_queues import LostQueues
from wingbeat.control.workflow.tracked import TrackedRunApi, TrackedRuns
from wingbeat.control.workflow.waiting import RunWaits
from wingbeat.control.workflow.warnings import ChildWarnings
from wingbeat.control.workflow.watches import Watches
from wingbeat.database import Database, Records
from wingbeat.logs import LogSource, NoLogs
from wingbeat.storage import Storage
from wingbeat.stores import Store


class ControlPlane:
    """The services over one store, database and storage. `start` before the first request, `close` after the last.

    `run_waits` reports `run.wait()` to the engine. `images` knows the environments that
    were built, `builder` how one is. `secrets` are kept in the database if nowhere else.
    `apps` is what a server mounts.
    """

    def __init__(
        self,
        store: Store,
        db: Database,
        storage: Storage,
        links: Links,
        settings: ControlSettings,
        *,
        secret_key_file: Path,
        secrets: SecretKeeper | None = None,
        logs: LogSource | None = None,
        run_waits: RunWaits | None = None,
        images: Images | None = None,
        builder: Builder | None = None,
        task_variables: Mapping[str, str] | None = None,
        webhook_refusal: Refusal | None = None,
        find_secret: FindSecret | None = None,
        read_from_cluster: ReadSecret | None = None,
    ) -> None:
        """`task_variables` are those that the server's settings give to every task. `find_secret` is needed where
        tasks do not get their secrets from the database, and `read_from_cluster` where they run in pods."""
        user = settings.user or process_user()
        self.settings = settings
        self.images = images = images or NoImages()
        self.records = records = Records(db)
        self.grants = Grants(storage, records)
        self.feed = Feed(db)
        self.specs = Specs(records)
        self.waiting = run_waits or RunWaits()
        self.projects = Projects(db, settings)
        self.vault = Vault(db, secret_key_file)
        reader = secrets if isinstance(secrets, SecretReader) else self.vault
        archive = SecretArchive(db, self.vault)
        self.masks = masks = RunMasks(records, archive, find_secret or self.vault.given)
        self.viewers = Viewers(storage, Locations(storage.base_uri, dict(settings.domains)), archive, reader.values)
        self.log_links = LogLinks(settings.log_links, settings.public_url or settings.endpoint)
        self.watches = Watches(
            records, self.specs, self.feed, self.waiting, self.log_links, settings.heartbeat_seconds, storage, store
        )
        self.aborts = Aborts(store, records, masks)
        self.signals = Signals(store, records)
        self.prompts = Prompts(records)
        self.callbacks = Callbacks(
            self.signals,
            records,
            self.vault.derive("answers to conditions"),
            settings.public_url or settings.endpoint,
            masks,
        )
        self.webhooks = Webhooks(self.callbacks, webhook_refusal)
        known = images if isinstance(images, KnownImages) else None
        files = FileVersions(storage, known.is_visible) if known else FileVersions(storage)
        self.inventories = Inventories(storage, partial(stored_outputs, db, settings.org), files)
        versions = SecretVersions(
            db,
            read_from_cluster or self.vault.current,
            self.vault.derive("versions of secrets"),
            task_variables,
            on_cluster=read_from_cluster is not None,
        )
        recovery = Recovery(
            records,
            storage,
            self.inventories,
            versions,
            known,
            settings.namespace,
            masks,
            can_observe=settings.can_observe,
        )
        self.cache_entries = recovery.cache_entries
        self.provenances = recovery.provenances
        self.notifier = Notifier(
            db,
            endpoint=settings.public_url or settings.endpoint,
            deliveries=settings.deliveries,
            mails=MailServer(settings.mail_server, settings.mail_from) if settings.mail_server else None,
            refusal=webhook_refusal,
        )
        self.submission = Submission(
            store,
            db,
            records,
            storage,
            self.projects,
            images,
            builder or Builder(),
            recovery,
            self.notifier,
            settings,
            user,
        )
        warnings = ChildWarnings(db, records, settings, LostQueues(db, storage, settings))
        enqueuer = Enqueuer(store, db, records, storage, recovery, warnings)
        abort = partial(self.aborts.run, by="")
        ticks = Ticks(db, abort, settings.overlap_by_queue)
        self.scheduler = Scheduler(db, self.submission, catch_up=settings.catch_up, ticks=ticks)
        self.backfiller = Backfiller(db, self.submission, abort)
        self.publisher = Publisher(db, storage, self.submission, user, ticks)
        self.artifacts = ArtifactApi(db, self.publisher, self.projects, user)
        tracked = TrackedRuns(db, storage, self.submission)
        data = DataProxyApi(
            self.viewers,
            links,
            records,
            self.specs,
            self.projects,
            self.submission,
            tracked,
            logs or NoLogs(),
            settings,
        )
        keep = settings.keep_trigger_state
        checks = DeploymentChecks(db, storage, images, settings)
        triggers = TriggerApi(
            db, self.projects, user, self.scheduler.changed, settings.mode, self.grants, keep, checks.trigger
        )
        tasks = TaskApi(db, self.projects, user, self.scheduler.changed, settings.mode, self.grants, keep, checks)
        runs = RunApi(
            self.submission,
            records,
            self.specs,
            self.watches,
            self.feed,
            self.aborts,
            self.signals,
            user=user,
            heartbeat=settings.heartbeat_seconds,
            data=data,
            calling_task=partial(calling_task, records, settings),
        )
        services: list[tuple[type[Any], Any]] = [
            (ClusterServiceASGIApplication, ClusterApi(settings.mode)),
            (DataProxyServiceASGIApplication, data),
            (RunLogsServiceASGIApplication, RunLogsApi(data)),
            (TranslatorServiceASGIApplication, TranslatorApi(records, self.viewers.storage, triggers)),
            (DomainServiceASGIApplication, DomainApi(settings)),
            (RunServiceASGIApplication, runs),
            (TrackedRunServiceASGIApplication, TrackedRunApi(tracked, runs)),
            (
                ActionsServiceASGIApplication,
                ActionsApi(enqueuer, self.watches, self.aborts, self.signals, records, user),
            ),
            (QueueServiceASGIApplication, QueueApi(enqueuer, self.aborts, user)),
            (StateServiceASGIApplication, StateApi(self.watches, db, enqueuer, masks, self.prompts)),
            (TaskServiceASGIApplication, tasks),
            (TriggerServiceASGIApplication, triggers),
            (ProjectServiceASGIApplication, ProjectApi(db, self.projects)),
            (SecretServiceASGIApplication, SecretApi(secrets or self.vault)),
            (IdentityServiceASGIApplication, IdentityApi(user)),
            (SettingsServiceASGIApplication, SettingsApi(db, self.projects.setting_checks, settings.mode)),
            (ImageServiceASGIApplication, ImageApi(images)),
            (ArtifactServiceASGIApplication, self.artifacts),
        ]
        interceptors = (ErrorInterceptor(),)
        self.apps = [mount(application, service, interceptors) for application, service in services]

    async def start(self) -> None:
        await self.projects.ensure_default()
        self.feed.start()
        self.scheduler.start()
        self.backfiller.start()
        self.notifier.start()
        self.publisher.start()

    async def close(self) -> None:
        await self.scheduler.close()
        await self.backfiller.close()
        await self.notifier.close()
        await self.publisher.close()
        await self.feed.close()
        await self.inventories.close()
