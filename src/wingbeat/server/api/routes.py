"""The routes of the console and the CLI: pages, the JSON API, app operations, pruning and condition callbacks."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from types import NoneType
from typing import Any, NotRequired, TypedDict

import msgspec

from wingbeat import __version__
from wingbeat.apps.overview import AppView
from wingbeat.apps.service import AppServing
from wingbeat.auth import Denied, caller
from wingbeat.auth.rules import AUTHENTICATED, PUBLIC, admin, filtered, runner, viewer
from wingbeat.control import LogSource, Retention, RetentionPolicy
from wingbeat.control.deployments.backfills import Backfill, BackfillRequest, Backfills
from wingbeat.control.deployments.ticks import Tick
from wingbeat.control.masking.runs import RunMasks
from wingbeat.control.pruning.retention import Pruned
from wingbeat.control.pruning.usage import ProjectUsage, UsageReport, UsageRequest
from wingbeat.control.recovery.provenance import Provenances
from wingbeat.control.rpc.clock import now
from wingbeat.control.rpc.errors import ControlError, InvalidRequest, Missing, NotNow, connect_error
from wingbeat.control.workflow.callbacks import CALLBACK_PATH, Callbacks
from wingbeat.control.workflow.feed import Feed
from wingbeat.control.workflow.pauses import (
    PauseResult,
    PauseService,
    QueuePauseRequest,
    RunPauseRequest,
    ServerPauseRequest,
    pauses_of,
    visible_pauses,
)
from wingbeat.control.workflow.prompts import OpenPrompt, Prompts, TerminalRequest
from wingbeat.database import Database, DatabaseUnavailable, RecordNotFound, Records
from wingbeat.resources import ActionRecord, RunId
from wingbeat.resources.requirements import RequirementsRequest, Shortage
from wingbeat.resources.reuse import RecoveryPlan, RecoveryReport
from wingbeat.scheduling.budget import Budget
from wingbeat.scheduling.pauses import Pause
from wingbeat.server.api import action, apps, artifacts, files, forms, input_index, logs, runs, signals, site
from wingbeat.server.api import query as q
from wingbeat.server.api.apps import AppRequest
from wingbeat.server.api.baseline import Baseline, baseline
from wingbeat.server.api.cache_miss import CacheMiss, explain_miss
from wingbeat.server.api.capacity import Capacity, capacity
from wingbeat.server.api.child_limit import child_limit
from wingbeat.server.api.code import CodeView, CodeViewer
from wingbeat.server.api.compare import Comparison, compare
from wingbeat.server.api.debugger import Debugger
from wingbeat.server.api.failures import Failures, RunFailures, run_failures
from wingbeat.server.api.follow_ups import FollowUp, follow_ups_of
from wingbeat.server.api.input_index import InputMatches, Summaries
from wingbeat.server.api.jobs import Job, JobList, job_list
from wingbeat.server.api.logs import LogPage, log_page
from wingbeat.server.api.outcome import Outcome, outcome
from wingbeat.server.api.overview import Overview, overview
from wingbeat.server.api.progress import Output, Progress, output, progress
from wingbeat.server.api.recovery_plans import PlanRequest, RecoveryPlans
from wingbeat.server.api.requirements import RequirementCheck
from wingbeat.server.api.results.edits import Edits
from wingbeat.server.api.results.index import ResultIndex
from wingbeat.server.api.results.table import ResultPage, find_task, result_page
from wingbeat.server.api.reuse import recovery_report
from wingbeat.server.api.run_details import RunDetails
from wingbeat.server.api.samples import UsageHistory, usage_history
from wingbeat.server.api.schedule_grid import ScheduleGrid, schedule_grid
from wingbeat.server.api.server_status import ServerMonitor
from wingbeat.server.api.site import Pages
from wingbeat.server.api.story import Holds, Story
from wingbeat.server.api.suspension import suspension_blocker
from wingbeat.server.api.task_calls import CalledTask, RecentCalls
from wingbeat.server.api.timeline import ActionPage, actions
from wingbeat.server.api.triggers import (
    OverlapRequest,
    Trigger,
    TriggerHistory,
    change_overlap,
    ticks,
    trigger_history,
    triggers,
)
from wingbeat.server.api.uploads import MAX_UPLOAD, Uploads
from wingbeat.server.api.used_files import UsedFiles, used_files
from wingbeat.server.web import openapi
from wingbeat.server.web.asgi import HTTP_STATUS
from wingbeat.server.web.responses import Request, Response, json_response
from wingbeat.server.web.routing import (
    ANY,
    GET,
    POST,
    BadRequest,
    NoRoute,
    Routes,
    WrongMethod,
    command_errors,
)
from wingbeat.settings.model import Settings
from wingbeat.storage import Storage, StorageUnavailable
from wingbeat.stores import Store, Unavailable

_REFUSALS = {ControlError: 409, DatabaseUnavailable: 503, StorageUnavailable: 503, Unavailable: 503}
_PromptOrNone: Any = OpenPrompt | None


class Session(TypedDict):
    """`user` is empty without authentication. `project` is the server's default."""

    user: str
    roles: dict[str, str]
    project: str
    slurm: NotRequired[bool]


class PruneRequest(msgspec.Struct, forbid_unknown_fields=True):
    """For `wingbeat prune` only: it changes with the command."""

    policy: RetentionPolicy
    runs: tuple[RunId, ...] = ()
    dry_run: bool = True


@dataclass(frozen=True)
class Console:
    settings: Settings
    db: Database
    records: Records
    store: Store
    storage: Storage
    """As the caller may see it."""
    unmasked_storage: Storage
    """For what is kept for all callers: the sources of bundles, and the summaries of inputs."""
    masks: RunMasks
    logs: LogSource
    files: files.Files
    apps: apps.AppMonitor
    budget: Budget | None
    server: ServerMonitor | None = None
    slurm_jobs: Callable[[], list[Job]] = list
    feed: Feed | None = None
    provenances: Provenances | None = None
    prompts: Prompts | None = None

    @cached_property
    def result_index(self) -> ResultIndex:
        edits = Edits(self.db, self.code_viewer)
        return ResultIndex(self.db, self.unmasked_storage, edits, self.files.viewers)

    @cached_property
    def code_viewer(self) -> CodeViewer:
        return CodeViewer(self.records, self.unmasked_storage, self.masks, self.files.authorized)

    @cached_property
    def recent_calls(self) -> RecentCalls:
        return RecentCalls(self.db)

    @cached_property
    def failures(self) -> Failures:
        return Failures()

    @cached_property
    def run_details(self) -> RunDetails:
        return RunDetails(self.db, self.records, self.storage)

    async def run_list(self, query: q.RunsQuery) -> runs.RunPage:
        page = await runs.runs(self.db, query, self.files.viewers.mask_for_caller)
        if query.details:
            await self.run_details.add_to(page["runs"])
        return page

    async def log(self, query: q.LogQuery) -> LogPage:
        mask = await self.files.viewers.mask_for_caller(query.project)
        return await log_page(self.records, self.logs, query, mask)

    async def session(self, query: q.NoQuery) -> Session:
        roles = {project: str(role) for project, role in caller().roles.items()}
        session: Session = {"user": caller().name, "roles": roles, "project": self.settings.project}
        return session | {"slurm": True} if self.settings.slurm_folder else session

    async def jobs(self, query: q.JobsQuery) -> JobList:
        return job_list(self.slurm_jobs(), query)

    async def story(self, query: q.ActionQuery) -> Story:
        started = (job for job in self.slurm_jobs() if job.state != "pending")
        ours = [job for job in started if (job.project, job.domain) == (query.project, query.domain)]
        jobs = {name: job for job in ours for name in job.actions}
        return await action.story(self.records, query, self.holds, jobs)

    async def why(self, query: q.ActionQuery) -> action.Why:
        return await action.explain(self.records, query, self.holds)

    async def progress(self, query: q.ProgressQuery) -> Progress:
        found = await progress(self.db, self.records, self.feed, query)
        if self.prompts and self.prompts.is_stopped(query.action_id.run_id):
            found["stopped"] = True
        return found

    async def cache_miss(self, query: q.ActionQuery) -> CacheMiss:
        return await explain_miss(self.db, self.storage, self.masks, query)

    async def used_files(self, query: q.ActionQuery) -> UsedFiles:
        assert self.provenances is not None
        return await used_files(self.records, self.provenances, self.storage.base_uri, query.action_id.run_id)

    async def holds(self, record: ActionRecord) -> Holds:
        blocker = await suspension_blocker(self.store, self.storage, self.settings.namespace, record)
        pauses = await pauses_of(self.db, self.store, record, self.settings.limits_by_queue)
        return Holds(pauses, blocker, await child_limit(self.store, record))

    async def capacity(self, query: q.ListQuery) -> Capacity:
        queues, run_limits = self.settings.limits_by_queue, self.settings.run_limits_by_queue
        return await capacity(self.db, self.store, queues, self.budget, query, run_limits, self.settings.queue_settings)

    async def triggers(self, query: q.TriggersQuery) -> list[Trigger]:
        return await triggers(self.db, query, self.settings.overlap_by_queue)

    async def trigger_history(self, query: q.TicksQuery) -> TriggerHistory:
        return await trigger_history(self.db, query, keeps_state=self.settings.trigger_state == "keep")

    async def schedule(self, query: q.ScheduleQuery) -> ScheduleGrid:
        return await self.db.read(lambda c: schedule_grid(c, query, now()))

    async def overview(self, query: q.OverviewQuery) -> Overview:
        return await overview(self.db, self.failures, self.budget, self.server, query)

    async def inputs(self, query: q.InputsQuery) -> Summaries:
        return await input_index.summaries(self.db, self.unmasked_storage, self.masks, query)

    async def input_search(self, query: q.InputSearchQuery) -> InputMatches:
        return await input_index.search(self.db, self.unmasked_storage, self.masks, query)

    async def results(self, query: q.ResultsQuery) -> ResultPage:
        task = await self.db.read(lambda c: find_task(c, query))
        await self.result_index.catch_up(task)
        return await self.db.read(lambda c: result_page(c, task, query))

    def version(self, request: Request) -> Response:
        return json_response({"version": __version__})

    def openapi(self, request: Request) -> Response:
        return json_response(openapi.document(each.route for each in request.scope["router"].endpoints))


def connect_errors(request: Request, error: Exception) -> Response:
    """Connect's JSON format: `{"code": CODE, "message": MESSAGE}`."""
    match error:
        case WrongMethod():
            error = InvalidRequest(f"{V1.prefix} is read-only; use GET")
        case BadRequest():
            error = InvalidRequest(f"invalid parameter: {error}")
        case NoRoute():
            scoped = (route.pattern[-1] for route in V1.routes if route.request and "{project}" in route.pattern)
            error = Missing(f"path not found; under {V1.prefix}/PROJECT/DOMAIN there are: {', '.join(scoped)}")
        case StorageUnavailable():
            error = NotNow(str(error))
    known = connect_error(error, V1.prefix)
    return json_response({"code": known.code.value, "message": known.message}, HTTP_STATUS.get(known.code, 500))


V1, IN = Routes[Console]("/wingbeat/v1", connect_errors), "/{project}/{domain}"
V1.raw(GET, "/openapi.json", AUTHENTICATED, Console.openapi)
V1.raw(GET, "/version", AUTHENTICATED, Console.version)
V1.json(GET, "/session", AUTHENTICATED, q.NoQuery, Session, Console.session)
V1.json(GET, "/runs", filtered(), q.RunsQuery, runs.RunPage, Console.run_list)
V1.json(GET, "/overview", filtered(), q.OverviewQuery, Overview, Console.overview)
V1.json(GET, "/jobs", filtered(), q.JobsQuery, JobList, Console.jobs)
V1.json(GET, "/pauses", filtered(), q.NoQuery, list[Pause], lambda c, r: visible_pauses(c.db))
V1.json(GET, f"{IN}/actions", viewer(), q.TimelineQuery, ActionPage, lambda c, r: actions(c.db, r))
V1.json(GET, f"{IN}/progress", viewer(), q.ProgressQuery, Progress, Console.progress)
V1.json(GET, f"{IN}/output", viewer(), q.OutputQuery, list[Output], lambda c, r: output(c.db, c.logs, r))
V1.json(GET, f"{IN}/outcome", viewer(), q.ActionQuery, Outcome, lambda c, r: outcome(c.records, c.storage, c.masks, r))
V1.json(GET, f"{IN}/why", viewer(), q.ActionQuery, action.Why, Console.why)
V1.json(GET, f"{IN}/story", viewer(), q.ActionQuery, Story, Console.story)
V1.json(GET, f"{IN}/values", viewer(), q.ActionQuery, action.Io, lambda c, r: action.values(c.records, c.storage, r))
V1.json(GET, f"{IN}/log", viewer(), q.LogQuery, LogPage, Console.log)
V1.json(GET, f"{IN}/files", viewer(), q.FileQuery, files.FileList, lambda c, r: c.files.listing(r))
V1.json(GET, f"{IN}/file", viewer(), q.FileQuery, Response, lambda c, r: c.files.content(r))
V1.json(GET, f"{IN}/triggers", viewer(), q.TriggersQuery, list[Trigger], Console.triggers)
V1.json(GET, f"{IN}/trigger-history", viewer(), q.TicksQuery, TriggerHistory, Console.trigger_history)
V1.json(GET, f"{IN}/schedule", viewer(), q.ScheduleQuery, ScheduleGrid, Console.schedule)
V1.json(GET, f"{IN}/ticks", viewer(), q.TicksQuery, list[Tick], lambda c, r: ticks(c.db, r))
V1.json(GET, f"{IN}/app", viewer(), q.AppQuery, apps.AppDetails, lambda c, r: c.apps.details(r))
V1.json(GET, f"{IN}/app-log", viewer(), q.AppQuery, list[apps.AppLogLine], lambda c, r: c.apps.log(r))
V1.json(GET, f"{IN}/capacity", viewer(), q.ListQuery, Capacity, Console.capacity)
V1.json(GET, f"{IN}/inputs", viewer(), q.InputsQuery, Summaries, Console.inputs)
V1.json(GET, f"{IN}/input-search", viewer(), q.InputSearchQuery, InputMatches, Console.input_search)
V1.json(GET, f"{IN}/failures", viewer(), q.ActionQuery, RunFailures, lambda c, r: run_failures(c.db, c.failures, r))
V1.json(GET, f"{IN}/baseline", viewer(), q.ActionQuery, Baseline, lambda c, r: baseline(c.db, r))
V1.json(GET, f"{IN}/samples", viewer(), q.AttemptQuery, UsageHistory, lambda c, r: usage_history(c.db, r))
V1.json(GET, f"{IN}/compare", viewer(), q.CompareQuery, Comparison, lambda c, r: compare(c.db, c.storage, r))
V1.json(GET, f"{IN}/cache-miss", viewer(), q.ActionQuery, CacheMiss, Console.cache_miss)
V1.json(GET, f"{IN}/recovery", viewer(), q.ActionQuery, RecoveryReport, lambda c, r: recovery_report(c.db, r))
V1.json(GET, f"{IN}/used-files", runner(), q.ActionQuery, UsedFiles, Console.used_files)
V1.json(GET, f"{IN}/code", viewer(), q.CodeQuery, CodeView, lambda c, r: c.code_viewer.view(r))
V1.json(GET, f"{IN}/follow-ups", viewer(), q.ActionQuery, list[FollowUp], lambda c, r: follow_ups_of(c.db, r))
V1.json(GET, f"{IN}/calls", viewer(), q.TriggersQuery, list[CalledTask], lambda c, r: c.recent_calls.tasks(r))
V1.json(GET, f"{IN}/results", viewer(), q.ResultsQuery, ResultPage, Console.results)
V1.fallback(GET, IN + "/{resource}", viewer())
V1.fallback(GET, "/{path}", None)

APPS = Routes[AppServing]("/wingbeat/apps", command_errors({WrongMethod: 404, Missing: 404, **_REFUSALS}))
APPS.json(POST, "/list", filtered(), AppRequest, list[AppView], lambda s, r: s.overview())
APPS.json(POST, "/show", viewer("app"), AppRequest, AppView, lambda s, r: s.view(r.app))
APPS.json(POST, "/stop", runner("app"), AppRequest, AppView, lambda s, r: apps.after(s, s.lifecycle.stop(r.app)))
APPS.json(POST, "/start", runner("app"), AppRequest, AppView, lambda s, r: apps.after(s, s.lifecycle.start(r.app)))
APPS.json(POST, "/restart", runner("app"), AppRequest, AppView, lambda s, r: apps.after(s, s.lifecycle.restart(r.app)))
APPS.json(POST, "/rollback", runner("app"), AppRequest, AppView, apps.roll_back)
APPS.json(POST, "/traffic", runner("app"), AppRequest, AppView, apps.split_traffic)
APPS.json(POST, "/keys", filtered(), AppRequest, list[apps.AppKey], apps.keys)
APPS.json(POST, "/add-key", admin("app"), AppRequest, apps.NewAppKey, apps.add_key)
APPS.json(POST, "/remove-key", admin("app"), AppRequest, NoneType, apps.remove_key)
APPS.fallback(POST, "/{path}", None)

PRUNE = Routes[Retention]("/wingbeat/prune", command_errors(_REFUSALS))
PRUNE.json(POST, "", admin(), PruneRequest, Pruned, lambda s, r: s.prune(r.policy, r.runs, dry_run=r.dry_run))

USAGE = Routes[UsageReport]("/wingbeat/usage", command_errors(_REFUSALS))
USAGE.json(POST, "", filtered(), UsageRequest, list[ProjectUsage], UsageReport.of)

BACKFILLS = Routes[Backfills]("/wingbeat/backfills", command_errors({Missing: 404, **_REFUSALS}))
BACKFILLS.json(POST, "/list", viewer("project"), BackfillRequest, list[Backfill], Backfills.all)
BACKFILLS.json(POST, "/show", viewer("project"), BackfillRequest, Backfill, Backfills.get)
BACKFILLS.json(POST, "/create", runner("project"), BackfillRequest, Backfill, Backfills.create)
BACKFILLS.json(POST, "/cancel", runner("project"), BackfillRequest, Backfill, Backfills.cancel)

TRIGGERS = Routes[Database]("/wingbeat/triggers", command_errors({Missing: 404, **_REFUSALS}))
TRIGGERS.json(POST, "/overlap", runner("project"), OverlapRequest, NoneType, change_overlap)

PAUSES = Routes[PauseService]("/wingbeat", command_errors({InvalidRequest: 400, Missing: 404, **_REFUSALS}))
for _verb, _handler in (("pause", PauseService.pause), ("resume", PauseService.resume)):
    PAUSES.json(POST, f"/{_verb}/run", runner("project"), RunPauseRequest, PauseResult, _handler)
    PAUSES.json(POST, f"/{_verb}/queue", admin(), QueuePauseRequest, PauseResult, _handler)
    PAUSES.json(POST, f"/{_verb}/server", admin(), ServerPauseRequest, PauseResult, _handler)

RECOVERY = Routes[RecoveryPlans](
    "/wingbeat/recovery", command_errors({Denied: 403, InvalidRequest: 400, Missing: 404, **_REFUSALS})
)
RECOVERY.json(POST, "/plan", runner("project"), PlanRequest, RecoveryPlan, RecoveryPlans.plan, audited=False)

REQUIREMENTS = Routes[RequirementCheck]("/wingbeat/requirements", command_errors({InvalidRequest: 400, **_REFUSALS}))
REQUIREMENTS.json(
    POST, "", runner("project"), RequirementsRequest, list[Shortage], RequirementCheck.shortages, audited=False
)

PROMPTS = Routes[Prompts]("/wingbeat/debugger", command_errors({Denied: 403, RecordNotFound: 404, **_REFUSALS}))
PROMPTS.json(POST, "", runner("project"), TerminalRequest, _PromptOrNone, Prompts.exchange, audited=False)

FORMS = Routes[None]("/wingbeat/forms", command_errors({InvalidRequest: 400}))
FORMS.json(POST, "/open", AUTHENTICATED, forms.FormRequest, dict[str, forms.FormInput], forms.open_form)
FORMS.json(POST, "/read", AUTHENTICATED, forms.FormSubmission, forms.FormResult, forms.read_form)

UPLOADS = Routes[Uploads]("/wingbeat/uploads", command_errors({InvalidRequest: 400, Missing: 404, **_REFUSALS}))
UPLOADS.raw(POST, IN + "/{name}", runner(), Uploads.store, audited=True, upload_limit=MAX_UPLOAD)

SIGNALS = Routes[Callbacks](CALLBACK_PATH, signals.errors)  # The signed URL is the credential.
SIGNALS.raw(GET, "/{token}", PUBLIC, signals.show)
SIGNALS.raw(POST, "/{token}", PUBLIC, signals.send, audited=True)
SIGNALS.raw(ANY, "/{path}", None, signals.show)

PAGES, PROJECT = Routes[Pages]("", site.error_page), "/v2/domain/{domain}/project/{project}"
PAGES.raw(GET, "/", AUTHENTICATED, Pages.console)
PAGES.raw(GET, "/v2", AUTHENTICATED, Pages.console)
PAGES.raw(GET, "/v2/overview", AUTHENTICATED, Pages.console)
PAGES.raw(GET, "/v2/users", AUTHENTICATED, Pages.console)
PAGES.raw(GET, "/favicon.ico", PUBLIC, site.favicon)
PAGES.raw(GET, "/v2/static/{file}", PUBLIC, lambda _, r: site.console_asset(r, r.params["file"]))
for _page in ("", "/tasks", "/tasks/{name}", "/triggers/{path}", "/apps", "/artifacts", "/secrets", "/capacity"):
    PAGES.raw(GET, PROJECT + _page, viewer(), Pages.console)
PAGES.raw(GET, PROJECT + "/overview", viewer(), Pages.console)
PAGES.raw(GET, PROJECT + "/runs/{run}/compare", viewer(), runs.run_page)
PAGES.raw(GET, PROJECT + "/apps/{name}", viewer(), apps.app_page)
PAGES.raw(GET, PROJECT + "/artifacts/{name}", viewer(), artifacts.artifact_page)
PAGES.raw(GET, PROJECT + "/artifacts/{name}/card", viewer(), artifacts.card_page)
for _runs in (f"{PROJECT}/runs", f"{PROJECT}/tracked-runs"):
    PAGES.raw(GET, _runs, viewer(), Pages.console)
    PAGES.raw(GET, _runs + "/{run}", viewer(), runs.run_page)
    PAGES.raw(GET, _runs + "/{run}/logs", viewer(), logs.event_stream)
    PAGES.raw(GET, _runs + "/{run}/logs.txt", viewer(), logs.download)
    PAGES.raw(GET, _runs + "/{run}/report", viewer(), files.report)
    PAGES.fallback(GET, _runs + "/{run}/{path}", viewer(), "Run {run} has no page of this name.")
_SUBJECTS = "runs, tasks, apps, artifacts and triggers"
PAGES.fallback(GET, PROJECT + "/{path}", viewer(), f"Project {{project}} has pages for {_SUBJECTS}.")
PAGES.fallback(GET, "/{path}", None, "Links printed by the flyte CLI point to pages under /v2.")

DEBUGGER = Routes[Debugger]("", site.error_page)
DEBUGGER.raw(GET, PROJECT + "/runs/{run}/debugger", runner(), Debugger.open, audited=True)
