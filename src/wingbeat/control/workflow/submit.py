"""Creating a run: everything is checked first, then one transaction stores the action and its record."""

from __future__ import annotations

import contextlib
import datetime as dt
from typing import Any

import msgspec
from flyteidl2.task.common_pb2 import Inputs
from flyteidl2.task.task_definition_pb2 import TaskSpec
from google.protobuf.message import Message

from wingbeat.auth import caller, caller_name
from wingbeat.catalog.inputs import InputCheck
from wingbeat.catalog.locations import may_name_data
from wingbeat.control.data import blobs, images
from wingbeat.control.data.bundles import Bundles
from wingbeat.control.data.cachekeys import normalize_key, root_cache_key, separate_capped, takes_dicts
from wingbeat.control.data.grants import COPIES, Grants, take_grant
from wingbeat.control.data.inputs import as_the_task_sees_them, complete
from wingbeat.control.data.taskactions import root_action, run_annotations
from wingbeat.control.data.uploads import check_copied_inputs
from wingbeat.control.deployments.declared import check_task, take_declared
from wingbeat.control.deployments.overlap import SERIAL, overlap_policy
from wingbeat.control.deployments.rerun_times import note_scheduled_input
from wingbeat.control.deployments.tasks import find_spec, missing_task, task_short_name
from wingbeat.control.deployments.triggers import find_trigger, missing_trigger, trigger_key
from wingbeat.control.notifications import notices
from wingbeat.control.notifications.notifier import Notifier
from wingbeat.control.recovery.options import take_labels, take_receipt
from wingbeat.control.recovery.planning import Planner
from wingbeat.control.recovery.recovery import Recovery, Taken
from wingbeat.control.rpc import wire
from wingbeat.control.rpc.admission import admit
from wingbeat.control.rpc.clock import now
from wingbeat.control.rpc.errors import CLIENT, Draining, Exists, InvalidRequest
from wingbeat.control.rpc.names import check_run_name, new_run_name
from wingbeat.control.settings import ControlSettings
from wingbeat.control.tenancy.projects import Projects
from wingbeat.control.tenancy.queues import check_queue, queue_warnings
from wingbeat.control.tenancy.run_defaults import add_defaults
from wingbeat.control.tenancy.stored_settings import settings_of, take_over
from wingbeat.control.workflow.caps import capped_warnings, set_caps
from wingbeat.control.workflow.task_queues import LostQueues, check_in_task, queue_of_root
from wingbeat.database import Database, RecordNotFound, Records, pending
from wingbeat.execution.fields import review
from wingbeat.plugins.attempt.replay import replay_mode
from wingbeat.resources import (
    ROOT_ACTION,
    ActionEvent,
    ActionId,
    ActionPhase,
    ActionRecord,
    Reason,
    RunId,
    TaskId,
    normalize_org,
)
from wingbeat.resources.grants import DataGrant
from wingbeat.resources.reuse import LABEL_RECOVER_FROM, RecoveryPlan
from wingbeat.resources.taskaction import ANNOTATION_QUEUE, ANNOTATION_RUN_QUEUE, ANNOTATION_SERIAL_TRIGGER
from wingbeat.sdk.runtime.queues import own_queue
from wingbeat.sdk.text import advice
from wingbeat.storage import ObjectMissing, OutsideStorage, Storage, frames_for_tasks
from wingbeat.stores import AlreadyExists, Store


class Wanted(msgspec.Struct):
    """A request with its references resolved."""

    task: TaskId
    spec: Any
    run_spec: Any
    inputs: Any = None
    """Inline ones; None when they are offloaded or there are none."""
    offloaded: Any = None
    trigger_name: str = ""
    trigger_revision: int = 0
    stored: tuple[Message, ...] = ()
    """The deployed messages that it was resolved from."""
    trigger_grant: DataGrant | None = None
    deployed_by: str = ""
    """Of the trigger."""


class Submission:
    """Creates runs."""

    def __init__(
        self,
        store: Store,
        db: Database,
        records: Records,
        storage: Storage,
        projects: Projects,
        environments: images.Images,
        builder: images.Builder,
        recovery: Recovery,
        notifier: Notifier,
        settings: ControlSettings,
        user: str,
    ) -> None:
        self._store = store
        self._db = db
        self._records = records
        self._storage = storage
        self._bundles = Bundles(storage)
        self._grants = Grants(storage, records)
        self._lost_queues = LostQueues(db, storage, settings)
        self._projects = projects
        self._environments = environments
        self._builder = builder
        self._recovery = recovery
        self._notifier = notifier
        self._settings = settings
        self._user = user
        self._draining = False

    def drain(self) -> None:
        """Take no more runs; those that are there go on."""
        self._draining = True

    async def create_run(self, request: Any) -> ActionRecord:
        """The record of the new run's root action. Raises ControlError; nothing of the run is stored then."""
        if self._draining:
            raise Draining(
                f"the server {self._settings.endpoint} is shutting down and accepts no new runs; start it again"
            )
        run = await self.identity(request)
        id = run.action(ROOT_ACTION)
        take_grant(request.run_spec.annotations.values)  # A rerun sends that of the earlier run.
        receipt = take_receipt(request.run_spec)
        for declared in take_declared(request.run_spec):
            check_task(declared, self._environments, self._settings)
        wanted = await self._resolve(request)
        labelled = take_labels(wanted.run_spec, run)
        recover_from = await self._recovery.source(labelled or wanted.run_spec, run)
        stored = await self._db.read(lambda c: settings_of(c, run.org, run.domain, run.project))
        ignored = admit(request, self._settings.mode, *wanted.stored)
        ignored += [each.warning for each in review(stored, self._settings.mode)]
        own = own_queue(wanted.spec.task_template)
        check_queue(own, f"task {wanted.task.name}", self._settings)
        check_queue(wanted.run_spec.queue, "this run", self._settings)
        wanted.run_spec.queue = wanted.run_spec.queue or own
        unsent = {} if wanted.run_spec.queue else check_in_task(wanted.spec.task_template, self._settings)
        if not wanted.run_spec.queue:
            ignored += await self._lost_queues.warnings(wanted.task, wanted.spec.task_template)
            check_queue(stored.run.default_queue.string_value, "the setting run.default_queue", self._settings)
        take_over(wanted.run_spec, stored)
        ignored += set_caps(wanted.run_spec, self._settings.machine, run.project)
        if images.is_build(wanted.spec.task_template):
            stored.ClearField("task_resource")  # The builder has its own limits.
            force = wanted.run_spec.overwrite_cache or wanted.run_spec.cache_config.overwrite_cache
            wanted.spec = images.build_task(wanted.spec, self._builder, force=force)
        template = wanted.spec.task_template
        given = await self._given_inputs(wanted)
        inputs, added = complete(given, wanted.spec, wanted.task.name)
        _check_variables([*wanted.run_spec.envs.values, *template.container.env])
        rules = notices.rules_of(wanted.run_spec)
        for rule in rules:
            notices.check(rule)
        if problem := await self._environments.problem(template, run.project):
            raise InvalidRequest(problem)
        await self._check_raw_data(wanted.run_spec.raw_data_storage.raw_data_prefix)
        await self._bundles.check(template)
        if wanted.run_spec.relation.relation_type in COPIES:
            await check_copied_inputs(self._storage, inputs)
        await self._check_code(run, wanted)
        offloaded = wanted.offloaded.uri if wanted.offloaded is not None else ""
        await self._grants.for_run(run, wanted.run_spec, wanted.spec, given, offloaded, wanted.trigger_grant)
        if labelled:  # Only now, because the client has not copied this run's task and inputs from that one.
            wanted.run_spec.relation.CopyFrom(labelled.relation)
        project_base = self._base(wanted.run_spec.run_base_dir, run.org, run.project, run.domain)
        base = f"{project_base}/{run.run}"
        input_uri = await self._input_uri(wanted, project_base, inputs, completed=bool(added))
        input_check = InputCheck(self._recovery.inventories, new_run=True)
        if problem := await input_check.problem(wanted.task.name, input_uri, inputs):
            raise InvalidRequest(problem)
        at = now()
        if not wanted.run_spec.HasField("run_start_time"):
            # Kept, so that who runs it again does so for the same time: a schedule's task may take it as an input.
            due = request.run_start_time if request.HasField("run_start_time") else wire.timestamp(at)
            wanted.run_spec.run_start_time.CopyFrom(due)
        start = wire.from_timestamp(wanted.run_spec.run_start_time)
        seen = as_the_task_sees_them(inputs, start)
        await note_scheduled_input(self._records, self._storage, run, wanted.run_spec, seen)
        record = self.record(id, wanted, request.source, at)
        record.input_uri, record.run_output_base = input_uri, base
        user = "" if caller().workload else caller_name(wanted.deployed_by)
        annotations = run_annotations(wanted.run_spec, self._settings, start, recover_from=recover_from, user=user)
        annotations |= unsent
        if wanted.trigger_name and overlap_policy(wanted.run_spec, self._settings.overlap_by_queue) in SERIAL:
            annotations[ANNOTATION_SERIAL_TRIGGER] = f"{wanted.task.name}/{wanted.trigger_name}"
        events = add_defaults(annotations, stored, at, pods=self._settings.runs_pods)
        if (queue := queue_of_root(own, run_queue := wanted.run_spec.queue, self._settings)) != run_queue:
            annotations |= {ANNOTATION_QUEUE: queue, ANNOTATION_RUN_QUEUE: run_queue}
            message = (
                f"task {wanted.task.name} stays in its own queue {queue!r}, which has a limit; the run's queue "
                f"{run_queue!r} applies to the run and its children. To move the task, use override(queue=...)"
            )
            events.append(Reason(message, at, warning=not wanted.trigger_name))
        action = root_action(
            id,
            template=template,
            short_name=record.name,
            run_spec=wanted.run_spec,
            annotations=annotations,
            input_uri=input_uri,
            run_output_base=base,
            cache_key=root_cache_key(template, seen),
        )
        try:
            replay_mode(action.spec.task_template, action.spec.env_vars)
        except ValueError as error:
            raise InvalidRequest(str(error)) from None
        normalize_key(action, template, seen)
        separate_capped(action)
        if may_name_data(template.interface, "inputs") or takes_dicts(template.interface):
            record.input_version = await self._recovery.cache_entries.inspect_inputs(action, seen, f"{id} {at}")
        ignored += capped_warnings(template, annotations)
        spec = wanted.spec.SerializeToString(deterministic=True)
        await self._recovery.prepare(action, record, taken := Taken(source=recover_from))
        if rules:
            await self._notifier.plan(run, at, rules)
        try:
            await self._store.create(action, record=record, spec=spec)
        except AlreadyExists:
            if rules:
                await self._notifier.drop(run, at)
            raise exists(run) from None
        await self._recovery.record_secrets(record, spec)
        await self._recovery.record_plan(record, receipt)
        await self._recovery.explain(record, taken)
        ignored += queue_warnings(wanted.run_spec.queue, self._settings)
        ignored += self._notifier.missing(rules, self._settings.start_command)
        if reasons := (*events, *(Reason(message, at, warning=True) for message in ignored)):
            await self._records.apply(
                [ActionEvent(id=id, attempt=1, phase=ActionPhase.QUEUED, occurred_at=at, reasons=reasons)]
            )
        return record

    async def plan_recovery(self, request: Any) -> RecoveryPlan:
        """What `create_run` would reuse. It stores at most the inputs. Raises ControlError."""
        run = await self.identity(request)
        wanted = await self._resolve(request)
        wanted.run_spec = take_labels(wanted.run_spec, run) or wanted.run_spec
        if not (chain := await self._recovery.source(wanted.run_spec, run)):
            raise InvalidRequest(f"the request recovers no run; add the label {LABEL_RECOVER_FROM}=RUN")
        take_over(wanted.run_spec, await self._db.read(lambda c: settings_of(c, run.org, run.domain, run.project)))
        set_caps(wanted.run_spec, self._settings.machine, run.project)
        await self._bundles.check(wanted.spec.task_template)
        inputs, added = complete(await self._given_inputs(wanted), wanted.spec, wanted.task.name)
        root = self.record(run.action(ROOT_ACTION), wanted, request.source, now())
        project_base = self._base("", run.org, run.project, run.domain)
        root.input_uri = await self._input_uri(wanted, project_base, inputs, completed=bool(added))
        runs = [msgspec.structs.replace(run, run=name) for name in chain.split(",")]
        spec = wanted.spec.SerializeToString(deterministic=True)
        return await Planner(self._recovery, self._records, root).plan(spec, runs)

    async def _input_uri(self, wanted: Wanted, project_base: str, inputs: Inputs, *, completed: bool) -> str:
        if wanted.offloaded is not None and not completed:
            return blobs.inputs_path(wanted.offloaded.uri)
        return await blobs.put_inputs(self._storage, project_base, inputs)

    async def base_for(self, run_base_dir: str, org: str, project: str, domain: str) -> str:
        """Where runs of this project keep their data, unless they say it themselves."""
        if not run_base_dir:
            settings = await self._db.read(lambda c: settings_of(c, org, domain, project))
            run_base_dir = settings.run.run_base_dir.string_value
        return self._base(run_base_dir, org, project, domain)

    def _base(self, run_base_dir: str, org: str, project: str, domain: str) -> str:
        return "/".join([(run_base_dir or self._settings.run_base).rstrip("/"), org, project, domain])

    async def identity(self, request: Any) -> RunId:
        """The name for a new run. Raises InvalidRequest, and Exists where it is taken."""
        kind = request.WhichOneof("id")
        if kind == "run_id":
            run = wire.run_id(request.run_id)
            check_run_name(run.run)
            await self._projects.check(run.org, run.project, run.domain)
        elif kind == "project_id":
            project = request.project_id
            run = RunId(normalize_org(project.organization), project.name, project.domain, new_run_name())
            await self._projects.check(run.org, run.project, run.domain)
        else:
            raise InvalidRequest(f"the request must specify a run or a project; {CLIENT}")
        await self.check_free(run)
        return run

    async def check_free(self, run: RunId) -> None:
        """Raises Exists."""
        try:
            await self._records.get(run.action(ROOT_ACTION))
        except RecordNotFound:
            if await self._db.read(lambda c: pending(c, run)):
                raise Exists(
                    f"the data of an earlier run {run.run!r} in {run.project}/{run.domain} is being removed; choose "
                    "another name, or try again in a moment"
                ) from None
            return
        raise exists(run)

    async def task(self, request: Any) -> Wanted:
        """The task that the request names. Raises Missing and InvalidRequest."""
        kind = request.WhichOneof("task")
        run_spec = request.run_spec
        if kind == "task_spec":
            wanted = Wanted(
                task=wire.template_task_id(request.task_spec.task_template), spec=request.task_spec, run_spec=run_spec
            )
        elif kind == "task_id":
            id = wire.task_id(request.task_id)
            spec = await self.registered(id)
            wanted = Wanted(task=id, spec=spec, run_spec=run_spec, stored=(spec,))
        elif kind == "trigger_name":
            wanted = await self._of_trigger(request)
        else:
            raise InvalidRequest(f"the request must specify a task ID, a task specification or a trigger; {CLIENT}")
        if not wanted.spec.HasField("task_template"):
            raise InvalidRequest(f"the task specification of this request has no task template; {CLIENT}")
        return wanted

    async def _resolve(self, request: Any) -> Wanted:
        wanted = await self.task(request)
        wrapper = request.WhichOneof("input_wrapper")
        if wrapper == "inputs":
            wanted.inputs, wanted.offloaded = request.inputs, None
        elif wrapper == "offloaded_input_data":
            wanted.inputs, wanted.offloaded = None, request.offloaded_input_data
        return wanted

    async def registered(self, id: TaskId) -> Any:
        """The TaskSpec of a deployed task. Raises Missing."""
        body = await self._db.read(lambda c: find_spec(c, id))
        if body is None:
            raise missing_task(id)
        return TaskSpec.FromString(body)

    async def of_trigger(self, name: Any) -> tuple[TaskId, Any, Any]:
        """The task of a trigger, its specification, and the trigger. Raises Missing."""
        key = trigger_key(name)
        trigger = await self._db.read(lambda c: find_trigger(c, key))
        if trigger is None:
            raise missing_trigger(key)
        task = TaskId(key[0], key[1], key[2], trigger.id.name.task_name, trigger.spec.task_version)
        return task, await self.registered(task), trigger

    async def _of_trigger(self, request: Any) -> Wanted:
        task, spec, trigger = await self.of_trigger(request.trigger_name)
        wrapper = trigger.spec.WhichOneof("input_wrapper")
        return Wanted(
            task=task,
            spec=spec,
            run_spec=request.run_spec if request.HasField("run_spec") else trigger.spec.run_spec,
            inputs=trigger.spec.inputs if wrapper == "inputs" else None,
            offloaded=trigger.spec.offloaded_input_data if wrapper == "offloaded_input_data" else None,
            trigger_name=trigger.id.name.name,
            trigger_revision=trigger.id.revision,
            deployed_by=trigger.metadata.deployed_by.user.id.subject,
            stored=(spec, trigger.spec, trigger.automation_spec),
            trigger_grant=take_grant(trigger.spec.run_spec.annotations.values),
        )

    async def _given_inputs(self, wanted: Wanted) -> Any:
        if wanted.offloaded is not None:
            return await blobs.read_inputs(self._storage, wanted.offloaded.uri)
        if wanted.inputs is None:
            return Inputs()
        frames_for_tasks(named.value for named in wanted.inputs.literals)
        return wanted.inputs

    async def _check_code(self, run: RunId, wanted: Wanted) -> None:
        """A tracked run that is to be run again, here, has left its code where it ran."""
        before = msgspec.structs.replace(run, run=wanted.run_spec.relation.related_to.name)
        if not before.run or blobs.bundle_uri(wanted.spec.task_template):
            return
        with contextlib.suppress(RecordNotFound):
            if (await self._records.get(before.action(ROOT_ACTION))).tracked:
                raise InvalidRequest(
                    f"run {before.run!r} was only tracked here, and its code is where it ran; start the task "
                    f"{wanted.task.name.rpartition('.')[2]} from there"
                )

    async def _check_raw_data(self, prefix: str) -> None:
        """Files that a task leaves elsewhere on this computer could not be opened through this server. Other stores
        are the task's own business."""
        scheme, colon, _ = prefix.partition("://")
        if not prefix or (colon and scheme not in ("local", "file")):
            return
        try:
            await self._storage.head(prefix)
        except ObjectMissing:
            pass
        except OutsideStorage as error:
            raise InvalidRequest(f"the raw data path of this run cannot be used: {error}") from None

    def record(self, id: ActionId, wanted: Wanted, source: int, at: dt.datetime) -> ActionRecord:
        """Of the root action, without its data."""
        environment = wanted.spec.environment.name
        return ActionRecord(
            id=id,
            created_at=at,
            updated_at=at,
            task=wanted.task,
            task_type=wanted.spec.task_template.type,
            name=wanted.spec.short_name or task_short_name(wanted.task.name, environment),
            environment=environment,
            run_spec=wanted.run_spec.SerializeToString(deterministic=True),
            labels=dict(wanted.run_spec.labels.values),
            created_by=caller_name(wanted.deployed_by or self._user),
            source=source,
            trigger_name=wanted.trigger_name,
            trigger_revision=wanted.trigger_revision,
        )


def exists(run: RunId) -> Exists:
    return Exists(
        f"run {run.run!r} already exists in {run.project}/{run.domain}; choose another name, or "
        f"{advice.INSPECT_RUN(run, run=run.run)}"
    )


def _check_variables(pairs: list[Any]) -> None:
    """No process can be started with a variable like these."""
    for pair in pairs:
        if not pair.key or "=" in pair.key or "\0" in pair.key + pair.value:
            raise InvalidRequest(
                f"the environment variable {pair.key[:60]!r} cannot be set: the name must not be empty or contain "
                "'=', and neither name nor value may contain a NUL character; change it where the run or its task "
                "sets it"
            )
