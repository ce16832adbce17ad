"""Publishes the artifacts among a task's outputs, and starts the runs that new versions trigger.

The engine asks for the publication before it persists a success, and again after a crash. A run that is to start is
stored with its version. Done twice, either gives the same.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec
from flyteidl2.common.identifier_pb2 import TriggerName
from flyteidl2.common.run_pb2 import RelationType
from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.task.common_pb2 import Inputs, Outputs
from flyteidl2.workflow.run_definition_pb2 import RunSource
from flyteidl2.workflow.run_service_pb2 import CreateRunRequest

from wingbeat.control.artifacts import contents, firings, specs, versions
from wingbeat.control.artifacts.firings import Firing
from wingbeat.control.artifacts.registration import VersionTaken, register
from wingbeat.control.data import blobs
from wingbeat.control.data.declared_artifacts import redeclare
from wingbeat.control.deployments.scheduler import Runs
from wingbeat.control.deployments.ticks import Ticks, run_name
from wingbeat.control.deployments.triggers import find_trigger
from wingbeat.control.periodic import LONGEST, PeriodicTask
from wingbeat.control.rpc import wire
from wingbeat.control.rpc.clock import now
from wingbeat.control.rpc.errors import ControlError, InvalidRequest
from wingbeat.database import Connection, Database, add_remark, artifacts_due, get_record, set_artifacts_done
from wingbeat.engine import parse_template
from wingbeat.engine.publishing import NotPublished
from wingbeat.resources import ActionPhase, ActionRecord, CacheStatus, Reason, TaskAction
from wingbeat.sdk.text import advice
from wingbeat.storage import ObjectMissing, OutsideStorage, Storage, StorageUnavailable
from wingbeat.storage.protocol import is_outage

log = logging.getLogger(__name__)

RETRY_SECONDS = 10.0
AT_ONCE = 100


class Publisher:
    def __init__(self, db: Database, storage: Storage, runs: Runs, user: str, ticks: Ticks | None = None) -> None:
        self._db = db
        self._ticks = ticks or Ticks(db)
        self._storage = storage
        self._runs = runs
        self._user = user
        self._publishing = asyncio.Lock()
        self._periodic = PeriodicTask("artifacts", self._run_once)
        self._ends: list[Callable[[], None]] = []

    def start(self) -> None:
        self._ends = [self._db.subscribe(firings.TOPIC, lambda key: self._periodic.wake())]
        self._periodic.start()

    async def close(self) -> None:
        for end in self._ends:
            end()
        await self._periodic.close()

    async def _run_once(self) -> float:
        return LONGEST if await self.reconcile() else RETRY_SECONDS

    async def reconcile(self) -> bool:
        """Do all that is due; False when some of it has to be tried again."""
        published = await self.publish()
        return await self.fire() and published

    # - what tasks have produced -

    async def publish_outputs(self, action: TaskAction, output_uri: str, *, cached: bool) -> None:
        """The engine's `Publish`."""
        if not parse_template(action.spec.task_template).interface.outputs.variables:
            return
        record = await self._db.read(lambda c: get_record(c, action.id))
        if record is None:  # The action was not created through the control plane.
            return
        status = CacheStatus.HIT if cached else CacheStatus.MISS
        await self._publish(
            msgspec.structs.replace(record, attempts=action.attempt, output_uri=output_uri, cache_status=status)
        )

    async def _publish(self, record: ActionRecord) -> None:
        """Raises NotPublished, and what an outage of the database or the storage raises."""
        try:
            outputs = await blobs.read_outputs(self._storage, f"{record.output_uri.rstrip('/')}/outputs.pb")
            if not outputs.produced_artifacts:
                return
            if record.cache_status is CacheStatus.HIT:
                redeclare(outputs, await blobs.read_inputs(self._storage, record.input_uri))
            await self._register(record, outputs)
        except (ControlError, ObjectMissing, OutsideStorage, StorageUnavailable) as error:
            if isinstance(error, StorageUnavailable) and is_outage(error):
                raise
            raise NotPublished(f"the artifacts of task {record.name} were not published: {error}") from None

    async def _register(self, record: ActionRecord, outputs: Outputs) -> None:
        """Raises InvalidRequest for an invalid artifact, and for a version that exists with other content."""
        user = record.created_by or self._user
        identical: set[str] = set()
        while True:
            try:
                return await self._db.write(
                    partial(register, record=record, outputs=outputs, user=user, identical=identical)
                )
            except VersionTaken as taken:
                if difference := await contents.difference(self._storage, taken.stored, taken.new):
                    id = taken.new.value.artifact_id
                    inspect = advice.INSPECT_ARTIFACT(record.id, artifact=id.key.name, version=id.version)
                    raise InvalidRequest(
                        f"artifact {id.key.name}@{id.version} already exists with {difference}, and versions are "
                        f"immutable; give the output {taken.output} another version, or {inspect}"
                    ) from None
                identical.add(taken.output)

    async def publish(self) -> bool:
        """Publish what a release up to 0.5 had marked as due when it stopped. False if some has to be tried again."""
        async with self._publishing:
            while found := await self._db.read(lambda c: artifacts_due(c, AT_ONCE)):
                if not all([await self._published(record) for record in found]):
                    return False
        return True

    async def _published(self, record: ActionRecord) -> bool:
        warnings = []
        try:
            if record.phase is ActionPhase.SUCCEEDED and record.cache_status is not CacheStatus.HIT:
                await self._publish(record)
        except NotPublished as error:
            warnings = [str(error)]
        except Exception:
            log.exception("the artifacts of %s could not be registered; retrying", record.id)
            return False

        def job(c: Connection) -> None:
            if set_artifacts_done(c, record.id):
                for message in warnings:
                    add_remark(c, record, Reason(message, now(), warning=True))

        await self._db.write(job)
        return True

    # - what new versions start -

    async def fire(self) -> bool:
        """Start the runs that are due; False when some have to be tried again."""
        while found := await self._db.read(lambda c: firings.due(c, AT_ONCE)):
            if not all([await self._fired(firing) for firing in found]):
                return False
        return True

    async def _fired(self, firing: Firing) -> bool:
        if done := await self._fire(firing):
            await self._db.write(lambda c: firings.done(c, firing))
        return done

    async def _fire(self, firing: Firing) -> bool:
        def job(c: Connection) -> tuple[Any, Any]:
            return find_trigger(c, firing.trigger), versions.find(c, firing.artifact, firing.version)

        trigger, artifact = await self._db.read(job)
        if trigger is None or not trigger.spec.active or artifact is None:
            return True  # deleted or switched off meanwhile
        if trigger.automation_spec.artifact.artifact_name != firing.artifact[3]:
            return True  # deployed anew, for something else

        # With its time: a version may be deleted, and made anew.
        run = run_name(firing.trigger, f"{firing.artifact[3]}@{firing.version} {artifact.created_at.ToJsonString()}")

        async def start() -> None:
            await self._runs.create_run(await self._request(firing, trigger, artifact, run))

        return await self._ticks.fire(firing.trigger, wire.from_timestamp(artifact.created_at), run, start)

    async def _request(self, firing: Firing, trigger: Any, artifact: Any, run_name: str) -> Any:
        """A CreateRunRequest. Raises ControlError."""
        org, project, domain, task_name, name = firing.trigger
        request = CreateRunRequest(
            trigger_name=TriggerName(org=org, project=project, domain=domain, task_name=task_name, name=name),
            source=RunSource.RUN_SOURCE_ARTIFACT_TRIGGER,
            run_spec=trigger.spec.run_spec,
        )
        run = request.run_id
        run.org, run.project, run.domain, run.name = org, project, domain, run_name
        if artifact.spec.source.HasField("task_action"):
            request.run_spec.relation.related_to.CopyFrom(artifact.spec.source.task_action.action.run)
            request.run_spec.relation.relation_type = RelationType.RELATION_TYPE_ON_ARTIFACT
        if trigger.spec.WhichOneof("input_wrapper") == "offloaded_input_data":
            given = await blobs.read_inputs(self._storage, trigger.spec.offloaded_input_data.uri)
        else:
            given = trigger.spec.inputs
        request.inputs.CopyFrom(bind(given, trigger.automation_spec.artifact, artifact))
        return request


def bind(given: Any, trigger: Any, artifact: Any) -> Any:
    """Inputs with the artifact and its partitions where an ArtifactTrigger wants them. Raises InvalidRequest."""
    bound = {}
    if trigger.input_arg:
        bound[trigger.input_arg] = artifact.spec.value
    for arg, key in trigger.partition_input_args.items():
        value = Literal()
        if key in artifact.spec.partitions.value:
            value.scalar.primitive.string_value = artifact.spec.partitions.value[key].static_value
        elif key == artifact.spec.time_partition.key:
            value.scalar.primitive.datetime.CopyFrom(artifact.spec.time_partition.value.time_value)
        else:
            id = artifact.artifact_id
            has = specs.describe_schema(specs.schema_of(artifact.spec))
            raise InvalidRequest(f"the artifact {id.name.name}@{id.version} has no partition {key!r}; it has: {has}")
        bound[arg] = value
    result = Inputs(context=given.context)
    result.literals.extend(named for named in given.literals if named.name not in bound)
    for name, value in bound.items():
        result.literals.add(name=name, value=value)
    return result
