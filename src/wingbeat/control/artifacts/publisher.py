"""Registers the artifacts that tasks leave among their outputs, and starts the runs that new versions are to start.

Both are found from what is stored, after a crash too: an action keeps its mark until its artifacts are registered, and
a run that is to start is written down with the version. Done twice, either gives the same.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Any

from flyteidl2.artifact.artifact_pb2 import ArtifactName, ArtifactSpec
from flyteidl2.common.identifier_pb2 import TriggerName
from flyteidl2.common.run_pb2 import RelationType
from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.task.common_pb2 import Inputs
from flyteidl2.workflow.run_definition_pb2 import RunSource
from flyteidl2.workflow.run_service_pb2 import CreateRunRequest

from wingbeat.control.artifacts import firings, specs, versions
from wingbeat.control.artifacts.firings import Firing
from wingbeat.control.data import blobs
from wingbeat.control.deployments.scheduler import Runs
from wingbeat.control.deployments.ticks import Ticks, run_name
from wingbeat.control.deployments.triggers import find_trigger
from wingbeat.control.periodic import LONGEST, PeriodicTask
from wingbeat.control.rpc import wire
from wingbeat.control.rpc.clock import now
from wingbeat.control.rpc.errors import ControlError, InvalidRequest
from wingbeat.database import (
    RECORDS_TOPIC,
    Connection,
    Database,
    RecordChange,
    add_remark,
    artifacts_due,
    set_artifacts_done,
)
from wingbeat.resources import ActionPhase, ActionRecord, CacheStatus, Reason
from wingbeat.storage import OutsideStorage, Storage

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
        self._ends = [
            self._db.subscribe(RECORDS_TOPIC, self._changed),
            self._db.subscribe(firings.TOPIC, lambda key: self._periodic.wake()),
        ]
        self._periodic.start()

    async def close(self) -> None:
        for end in self._ends:
            end()
        await self._periodic.close()

    def _changed(self, change: RecordChange) -> None:
        if change.row is not None and change.artifacts_due and change.phase.terminal:
            self._periodic.wake()

    async def _run_once(self) -> float:
        return LONGEST if await self.reconcile() else RETRY_SECONDS

    async def reconcile(self) -> bool:
        """Do all that is due; False when some of it has to be tried again."""
        published = await self.publish()
        return await self.fire() and published

    # - what tasks have produced -

    async def publish(self) -> bool:
        """Register the artifacts of all actions that have ended; False when some have to be tried again. Whoever has
        heard of the end of an action and asks then finds its artifacts."""
        async with self._publishing:
            while found := await self._db.read(lambda c: artifacts_due(c, AT_ONCE)):
                if not all([await self._published(record) for record in found]):
                    return False
        return True

    async def _published(self, record: ActionRecord) -> bool:
        try:
            await self._publish(record)
        except Exception:
            log.exception("the artifacts of %s could not be registered; retrying", record.id)
            return False
        return True

    async def _publish(self, record: ActionRecord) -> None:
        outputs, trouble = None, ""
        # What was taken from another action is that one's artifact.
        if record.phase is ActionPhase.SUCCEEDED and record.cache_status is not CacheStatus.HIT:
            try:
                outputs = await blobs.read_outputs(self._storage, f"{record.output_uri.rstrip('/')}/outputs.pb")
            except (ControlError, OutsideStorage) as error:
                trouble = f"its artifacts could not be registered: {error}"

        def job(c: Connection) -> None:
            if not set_artifacts_done(c, record.id):
                return
            remarks = [(trouble, True)] if trouble else []
            if record.cache_status is CacheStatus.HIT:
                remarks = [("no artifact version is published, because the outputs came from the cache", False)]
            elif outputs is not None:
                remarks = register(c, record, outputs, record.created_by or self._user)
            for message, warning in remarks:
                add_remark(c, record, Reason(message, now(), warning=warning))

        await self._db.write(job)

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


def register(c: Connection, record: ActionRecord, outputs: Any, user: str) -> list[tuple[str, bool]]:
    """Make versions of what an action declares among its Outputs. Returns what there is to say of it, and whether that
    is a warning."""
    id = record.id
    values = {named.name: named.value for named in outputs.literals}
    unnamed: set[str] = set()
    remarks = []
    for produced in outputs.produced_artifacts:
        version = produced.version
        if not version:
            version = f"{id.run}-{id.action}-{record.attempts - 1}"
            if produced.name in unnamed:
                version += f"-{produced.output}"
            unnamed.add(produced.name)
        spec = ArtifactSpec(
            value=values.get(produced.output),
            type=produced.type,
            info=produced.info,
            parent_artifacts=produced.parent_artifacts,
            partitions=produced.partitions if produced.HasField("partitions") else None,
            time_partition=produced.time_partition if produced.HasField("time_partition") else None,
        )
        spec.source.task_action.action.CopyFrom(wire.action_identifier(id))
        spec.source.task_action.attempt = record.attempts - 1
        place = ArtifactName(org=id.org, project=id.project, domain=id.domain, name=produced.name)
        try:
            name = specs.artifact_name(place)
            specs.check_version(produced.name, version)
            specs.normalize(spec, name, version)
        except InvalidRequest as error:
            remarks.append((f"the output {produced.output} was not registered as an artifact: {error}", True))
            continue
        artifact, new = versions.put(c, name, version, spec, user)
        if artifact.HasField("partition_schema_mismatch"):
            remarks.append((artifact.partition_schema_mismatch.message, True))
        elif not new and artifact.spec != spec:
            remarks.append((f"artifact {produced.name}@{version} already exists and was not changed", False))
    return remarks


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
