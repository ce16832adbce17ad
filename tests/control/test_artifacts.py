"""Artifacts: what is kept, how it is found, and which runs it starts; in SQLite and in PostgreSQL."""

from __future__ import annotations

import datetime as dt

import msgspec
import pytest
from connectrpc.code import Code
from connectrpc.errors import ConnectError
from flyte.artifacts import Metadata, TimePartition
from flyte.artifacts._metadata import to_produced_artifact
from flyte.remote._artifact import partition_filters, schema_from_spec
from flyteidl2.artifact.artifact_pb2 import ArtifactIdentifier, ArtifactName, ArtifactSpec
from flyteidl2.artifact.artifact_service_pb2 import (
    CreateArtifactRequest,
    DeclareArtifactRequest,
    DeleteArtifactRequest,
    GetArtifactRequest,
    GetArtifactSchemaRequest,
    ListArtifactMetadataKeysRequest,
    ListArtifactNamesRequest,
    ListArtifactsRequest,
    ListPartitionValuesRequest,
)
from flyteidl2.common.identifier_pb2 import ProjectIdentifier, TriggerName
from flyteidl2.common.list_pb2 import Filter, ListRequest
from flyteidl2.core.artifact_id_pb2 import ArtifactKey, ArtifactVersionId
from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.core.types_pb2 import LiteralType, SimpleType
from flyteidl2.dataproxy.dataproxy_service_pb2 import GetActionDataRequest
from flyteidl2.task.common_pb2 import Outputs
from flyteidl2.task.task_definition_pb2 import TaskIdentifier, TaskTrigger
from flyteidl2.task.task_service_pb2 import DeployTaskRequest
from flyteidl2.trigger.trigger_service_pb2 import GetTriggerDetailsRequest, UpdateTriggersRequest
from flyteidl2.workflow.run_definition_pb2 import RunSource
from flyteidl2.workflow.run_service_pb2 import ListRunsRequest

from wingbeat.control.artifacts import Publisher
from wingbeat.database import DatabaseUnavailable
from wingbeat.engine.publishing import NotPublished
from wingbeat.storage.protocol import StorageUnavailable

PROJECT = ProjectIdentifier(name="default", domain="development")
DAY = dt.date(2026, 8, 1)


@pytest.fixture(params=["sqlite", pytest.param("postgresql", marks=pytest.mark.postgresql)])
def database_at(request, tmp_path):
    if request.param == "sqlite":
        return tmp_path / "wingbeat.db"
    return request.getfixturevalue("migrated_postgresql_url")


def named(name: str) -> ArtifactName:
    return ArtifactName(project="default", domain="development", name=name)


def file(uri: str = "s3://bucket/file") -> Literal:
    literal = Literal()
    literal.scalar.blob.uri = uri
    return literal


def request(name: str, version: str, uri: str = "s3://bucket/file", **metadata) -> CreateArtifactRequest:
    """As the SDK makes it of its `Metadata`."""
    said = to_produced_artifact(Metadata(name=name, **metadata), output="o0", literal_type=LiteralType())
    spec = ArtifactSpec(
        value=file(uri),
        info=said.info,
        partitions=said.partitions if said.HasField("partitions") else None,
        time_partition=said.time_partition if said.HasField("time_partition") else None,
        parent_artifacts=said.parent_artifacts,
    )
    spec.type.blob.dimensionality = 0
    return CreateArtifactRequest(artifact_id=ArtifactIdentifier(name=named(name), version=version), spec=spec)


async def publish(plane, *args, **metadata):
    return (await plane.artifacts.create_artifact(request(*args, **metadata))).artifact


async def refused(call) -> ConnectError:
    with pytest.raises(ConnectError) as caught:
        await call
    return caught.value


async def listed(plane, name: str = "", *, latest_per_partition: bool = False, filters=(), **selection) -> list[str]:
    """Versions, all pages of one."""
    wanted = [*filters, *partition_filters(selection)]
    found: list[str] = []
    token = ""
    while True:
        page = ListRequest(limit=1, token=token, filters=wanted)
        asked = ListArtifactsRequest(request=page, project_id=PROJECT, latest_per_partition=latest_per_partition)
        if name:
            asked.name = name
        answer = await plane.artifacts.list_artifacts(asked)
        found += [artifact.artifact_id.version for artifact in answer.artifacts]
        token = answer.token
        if not token:
            return found


async def values(plane, name: str, key: str, **selection) -> list[str]:
    asked = ListRequest(limit=1000, filters=partition_filters(selection))
    wanted = ListPartitionValuesRequest(request=asked, project_id=PROJECT, name=name, key=key)
    return list((await plane.artifacts.list_partition_values(wanted)).values)


# --- versions


async def test_a_version_is_found_by_its_name_and_the_newest_one_without(plane):
    first = await publish(plane, "model", "1", description="the first", kind="model")
    await publish(plane, "model", "2", "s3://bucket/other")
    pinned = (await plane.artifacts.get_artifact(GetArtifactRequest(name=named("model"), version="1"))).artifact
    assert pinned == first
    assert (pinned.created_by.user.id.subject, pinned.spec.info.description) == ("ada", "the first")
    assert pinned.spec.value.artifact_id == ArtifactVersionId(
        key=ArtifactKey(org="local", project="default", domain="development", name="model"), version="1"
    )
    for newest in (GetArtifactRequest(name=named("model")), GetArtifactRequest(name=named("model"), version="latest")):
        assert (await plane.artifacts.get_artifact(newest)).artifact.artifact_id.version == "2"


async def test_who_repeats_a_request_gets_the_same_answer_and_who_sends_something_else_is_refused(plane):
    first = await publish(plane, "model", "1")
    assert await publish(plane, "model", "1") == first
    error = await refused(publish(plane, "model", "1", "s3://bucket/other"))
    assert error.code is Code.ALREADY_EXISTS
    assert error.message.endswith("flyte get artifact model 1 --project default --domain development")
    assert (await plane.artifacts.get_artifact(GetArtifactRequest(name=named("model")))).artifact == first


async def test_what_cannot_be_an_artifact_is_refused_and_leaves_nothing(plane):
    parent = {"parents": ("1",)}
    wrong = [
        (request("a model", "1"), "'a model' is not valid"),
        (request("model", ""), "'' is not a valid version"),
        (request("model", "latest"), "'latest' is not a valid version"),
        (request("model", "1", **parent), "model@1 cannot be a parent of model@1"),
        (request("model", "2", parents=("1", "1")), "model@1 cannot be a parent of model@2"),
        (CreateArtifactRequest(artifact_id=ArtifactIdentifier(name=named("model"), version="1")), "has no value"),
    ]
    elsewhere = request("model", "1")
    elsewhere.spec.source.task_action.action.run.project = "other"
    wrong.append((elsewhere, "the run that produced artifact model is in other/development"))
    for each, words in wrong:
        error = await refused(plane.artifacts.create_artifact(each))
        assert (error.code, words in error.message) == (Code.INVALID_ARGUMENT, True), error.message
    assert await listed(plane) == []


async def test_a_version_that_is_deleted_is_gone_and_its_name_free(plane):
    await publish(plane, "model", "1", kind="model")
    id = ArtifactIdentifier(name=named("model"), version="1")
    await plane.artifacts.delete_artifact(DeleteArtifactRequest(artifact_id=id))
    again = await refused(plane.artifacts.delete_artifact(DeleteArtifactRequest(artifact_id=id)))
    assert again.code is Code.NOT_FOUND
    await publish(plane, "model", "1", "s3://bucket/other", kind="data")
    assert await listed(plane, "model") == ["1"]


async def test_parents_are_versions_of_the_same_artifact_unless_they_say_otherwise(plane):
    other = ArtifactVersionId(key=ArtifactKey(name="table"), version="7")
    artifact = await publish(plane, "model", "2", parents=("1", other))
    assert [(p.key.name, p.version, p.key.project) for p in artifact.spec.parent_artifacts] == [
        ("model", "1", "default"),
        ("table", "7", "default"),
    ]


# --- lists


def among(field: str, *values: str) -> Filter:
    return Filter(function=Filter.VALUE_IN, field=field, values=values)


async def test_versions_are_listed_newest_first_by_what_is_known_of_them(plane):
    await publish(plane, "model", "1", kind="model", attrs={"framework": "torch"})
    await publish(plane, "table", "1", kind="data")
    imported = request("model", "2", kind="model", attrs={"framework": "jax"})
    imported.spec.source.external_ref = "hf://bert"
    before = (await plane.artifacts.create_artifact(imported)).artifact.created_at
    produced = request("model", "3")
    produced.spec.source.task_action.action.run.name = "r1"
    produced.spec.source.task_action.action.name = "a0"
    await plane.artifacts.create_artifact(produced)
    assert await listed(plane) == ["3", "2", "1", "1"]
    assert await listed(plane, "model") == ["3", "2", "1"]
    assert await listed(plane, filters=[among("user_metadata.flyte.io/kind", "model")]) == ["2", "1"]
    assert await listed(plane, "model", filters=[among("user_metadata.framework", "torch", "keras")]) == ["1"]
    by = {"source_external_ref": "hf://bert", "source_run": "r1", "source_action": "a0"}
    found = [await listed(plane, filters=[Filter(function=Filter.EQUAL, field=f, values=[v])]) for f, v in by.items()]
    assert found == [["2"], ["3"], ["3"]]
    newer = Filter(function=Filter.GREATER_THAN, field="created_at", values=[before.ToJsonString()])
    assert await listed(plane, filters=[newer]) == ["3"]


async def test_names_are_listed_by_their_newest_version(plane):
    await publish(plane, "events", "1", partitions={"date": DAY, "region": "us"})
    await publish(plane, "model", "1")
    await publish(plane, "events", "2", partitions={"date": dt.date(2026, 7, 1), "region": "eu"})

    async def names(search: str = "") -> list:
        filters = [Filter(function=Filter.CONTAINS, field="name", values=[search])] if search else []
        asked = ListArtifactNamesRequest(request=ListRequest(limit=100, filters=filters), project_id=PROJECT)
        return list((await plane.artifacts.list_artifact_names(asked)).groups)

    events, model = await names()
    assert (events.latest.artifact_id.name.name, events.latest.artifact_id.version, events.versions) == (
        "events",
        "2",
        2,
    )
    assert (events.latest_time_partition.ToJsonString(), events.partition_schema.partition_keys) == (
        "2026-08-01T00:00:00Z",
        ["region"],
    )
    assert (model.latest.artifact_id.name.name, model.versions) == ("model", 1)
    assert [group.latest.artifact_id.name.name for group in await names("ode")] == ["model"]


async def test_the_keys_of_metadata_are_listed_for_a_project_and_for_an_artifact(plane):
    await publish(plane, "model", "1", attrs={"framework": "torch"}, partitions={"region": "us"})
    await publish(plane, "table", "1", attrs={"rows": "7"})
    keys = await plane.artifacts.list_artifact_metadata_keys(ListArtifactMetadataKeysRequest(project_id=PROJECT))
    assert keys.keys == ["framework", "rows"]
    asked = ListArtifactMetadataKeysRequest(project_id=PROJECT, name="table")
    assert (await plane.artifacts.list_artifact_metadata_keys(asked)).keys == ["rows"]


async def test_filters_that_nobody_can_answer_are_refused(plane):
    wrong = [
        Filter(function=Filter.EQUAL, field="colour", values=["red"]),
        Filter(function=Filter.CONTAINS, field="partition.region", values=["u"]),
        Filter(function=Filter.EQUAL, field="time_partition", values=["yesterday"]),
    ]
    for each in wrong:
        assert (await refused(listed(plane, filters=[each]))).code is Code.INVALID_ARGUMENT
    assert (await refused(listed(plane, latest_per_partition=True))).code is Code.INVALID_ARGUMENT


# --- partitions


async def test_a_partition_is_found_by_its_values_and_by_a_span_of_time(plane):
    second = DAY + dt.timedelta(days=1)
    await publish(plane, "events", "1", partitions={"date": DAY, "region": "us"})
    await publish(plane, "events", "2", partitions={"date": DAY, "region": "eu"})
    await publish(plane, "events", "3", partitions={"date": second, "region": "us"})
    await publish(plane, "events", "4", partitions={"date": DAY, "region": "us"})
    assert await listed(plane, "events", date=DAY, region="us") == ["4", "1"]
    assert await listed(plane, "events", region=["us", "asia"]) == ["4", "3", "1"]
    assert await listed(plane, "events", date=(DAY, DAY)) == ["4", "2", "1"]
    assert await listed(plane, "events", latest_per_partition=True) == ["4", "3", "2"]
    assert await listed(plane, "events", latest_per_partition=True, date=(DAY, DAY)) == ["4", "2"]
    assert await values(plane, "events", "region") == ["eu", "us"]
    assert await values(plane, "events", "region", date=second) == ["us"]
    assert await values(plane, "events", "date") == ["2026-08-01T00:00:00Z", "2026-08-02T00:00:00Z"]
    assert "its keys are: date (day), region" in (await refused(values(plane, "events", "colour"))).message


@pytest.mark.parametrize(
    ("granularity", "start"),
    [("hour", "2026-08-06T13:00:00Z"), ("day", "2026-08-06T00:00:00Z"), ("week", "2026-08-03T00:00:00Z"),
     ("month", "2026-08-01T00:00:00Z")],
)  # fmt: skip
async def test_a_time_partition_begins_where_its_hour_day_week_or_month_does(plane, granularity, start):
    asked = request("events", "1", partitions={"at": TimePartition(dt.datetime(2026, 8, 6, 13), granularity)})
    asked.spec.time_partition.value.time_value.FromJsonString("2026-08-06T13:14:15Z")
    artifact = (await plane.artifacts.create_artifact(asked)).artifact
    assert artifact.spec.time_partition.value.time_value.ToJsonString() == start


async def test_the_first_version_with_partitions_fixes_the_keys_and_others_are_kept_aside(plane):
    assert not (await publish(plane, "events", "0")).HasField("partition_schema_mismatch")
    await publish(plane, "events", "1", partitions={"region": "us"})
    odd = await publish(plane, "events", "2", partitions={"region": "us", "date": DAY})
    assert odd.partition_schema_mismatch.message.startswith(
        "the partition keys of artifact events are: region; this version has: date (day), region."
    )
    assert await listed(plane, "events") == ["2", "1", "0"]
    assert await listed(plane, "events", region="us") == ["1"]
    assert await values(plane, "events", "region") == ["us"]


async def declare(plane, name: str, **keys):
    asked = DeclareArtifactRequest(name=named(name), partition_schema=schema_from_spec(keys).to_pb2())
    return (await plane.artifacts.declare_artifact(asked)).partition_schema


async def test_keys_are_declared_once(plane):
    asked = GetArtifactSchemaRequest(name=named("events"))
    assert (await refused(plane.artifacts.get_artifact_schema(asked))).code is Code.NOT_FOUND
    await publish(plane, "events", "1")
    undeclared = await plane.artifacts.get_artifact_schema(asked)
    assert (undeclared.declared, undeclared.partition_schema.partition_keys) == (False, [])
    holds = await declare(plane, "events", hour=dt.datetime, region=str, kind=str)
    assert await declare(plane, "events", hour="hour", kind=str, region=str) == holds
    error = await refused(declare(plane, "events", hour=dt.date, region=str, kind=str))
    assert (error.code, "are: hour (hour), region, kind" in error.message) == (Code.FAILED_PRECONDITION, True)
    schema = await plane.artifacts.get_artifact_schema(asked)
    assert (schema.declared, schema.partition_schema) == (True, holds)


# --- what tasks produce


def producing(make):
    spec = make.task_spec()
    spec.task_template.metadata.produces_artifacts = True
    return spec


async def leave_outputs(plane, run: str, *produced: Metadata, content: bytes = b"weights") -> str:
    """As the SDK's runtime does: an output for each. Returns where."""
    outputs = Outputs()
    for number, metadata in enumerate(produced):
        slot = f"o{number}"
        uri = plane.storage.join("raw", run, slot)
        await plane.storage.put(uri, content)
        outputs.literals.add(name=slot, value=file(uri))
        kind = LiteralType()
        kind.blob.dimensionality = 0
        outputs.produced_artifacts.append(to_produced_artifact(metadata, output=slot, literal_type=kind))
    folder = plane.storage.join("outputs", run)
    await plane.storage.put(f"{folder}/outputs.pb", outputs.SerializeToString())
    return folder


async def publishes(plane, make, run, folder, *, cached=False, domain="development") -> None:
    """What the engine does when the root action of a new run has these outputs."""
    request = plane.create_request(run, task_spec=producing(make))
    request.run_id.domain = domain
    await plane.runs.create_run(request)
    action = await plane.store.get(msgspec.structs.replace(plane.id(run), domain=domain))
    await plane.control.publisher.publish_outputs(action, folder, cached=cached)


async def test_a_task_publishes_each_artifact_once_however_often_the_engine_asks(plane, make):
    shards = [Metadata(name="shard", partitions={"part": part}) for part in "ab"]
    folder = await leave_outputs(plane, "r1", Metadata(name="model", version="7", kind="model"), *shards)
    await publishes(plane, make, "r1", folder)
    await plane.control.publisher.publish_outputs(await plane.store.get(plane.id("r1")), folder, cached=False)
    assert await listed(plane) == ["r1-a0-0-o2", "r1-a0-0", "7"]
    model = (await plane.artifacts.get_artifact(GetArtifactRequest(name=named("model")))).artifact
    source = model.spec.source.task_action
    assert (source.action.run.name, source.action.name, source.attempt) == ("r1", "a0", 0)
    assert model.spec.value.scalar.blob.uri == plane.storage.join("raw", "r1", "o0")


async def test_a_task_cannot_publish_a_version_that_no_lookup_by_partition_would_find(plane, make):
    await publish(plane, "events", "1", partitions={"region": "us"})
    folder = await leave_outputs(plane, "r1", Metadata(name="events", partitions={"regoin": "us"}))
    with pytest.raises(NotPublished, match=r"are: region; this version has: regoin\. Publish it with those keys"):
        await publishes(plane, make, "r1", folder)
    assert await listed(plane, "events") == ["1"]


async def test_an_attempt_that_runs_again_after_a_crash_does_not_conflict_with_itself(plane, make):
    metadata = Metadata(name="model"), Metadata(name="fixed", version="7")
    await publishes(plane, make, "r1", await leave_outputs(plane, "lost", *metadata))
    again = await leave_outputs(plane, "again", *metadata)
    for _ in range(2):
        await plane.control.publisher.publish_outputs(await plane.store.get(plane.id("r1")), again, cached=False)
    assert await listed(plane) == ["r1-a0-0-2", "7", "r1-a0-0"]


@pytest.mark.parametrize(
    ("second", "content", "refusal"),
    [
        (Metadata(name="model", version="7"), b"WEIGHTS", "model@7 already exists with other content"),
        (Metadata(name="model", version="7", partitions={"part": "a"}), b"weights", "with other partitions"),
        (Metadata(name="model", version="7", description="fixed"), b"weights", "with another description"),
        (Metadata(name="a model"), b"weights", "the artifact name 'a model' is not valid"),
        (Metadata(name="model", version="latest"), b"weights", "'latest' is not a valid version"),
    ],
)
async def test_one_refused_artifact_keeps_all_of_its_tasks_from_being_published(plane, make, second, content, refusal):
    await publishes(plane, make, "r1", await leave_outputs(plane, "r1", Metadata(name="model", version="7")))
    folder = await leave_outputs(plane, "r2", Metadata(name="report"), second, content=content)
    with pytest.raises(NotPublished, match=refusal):
        await publishes(plane, make, "r2", folder)
    assert await listed(plane) == ["7"]


async def test_outputs_that_are_missing_are_not_published(plane, make):
    with pytest.raises(NotPublished, match="the outputs are missing from storage"):
        await publishes(plane, make, "r1", plane.storage.join("nowhere"))


async def test_a_hit_publishes_and_fires_unless_its_values_are_the_latest_in_its_domain(plane, make):
    await deploy(plane, make)
    events = [Metadata(name="events", partitions={"date": DAY, "region": region}) for region in ("eu", "us")]
    old = await leave_outputs(plane, "old", *events)
    await publishes(plane, make, "r1", old)
    await publishes(plane, make, "r2", old, cached=True)
    assert len(await started(plane)) == 2
    await publishes(plane, make, "r3", await leave_outputs(plane, "new", events[0]))
    await publishes(plane, make, "r4", old, cached=True)
    assert await listed(plane) == ["r4-a0-0-o1", "r4-a0-0", "r3-a0-0", "r1-a0-0-o1", "r1-a0-0"]
    assert len(await started(plane)) == 5
    await publishes(plane, make, "r5", old, cached=True, domain="production")
    there = ArtifactName(project="default", domain="production", name="events")
    found = await plane.artifacts.get_artifact(GetArtifactRequest(name=there))
    assert found.artifact.artifact_id.version == "r5-a0-0-o1"


async def test_what_an_earlier_release_had_marked_as_due_is_published(plane, make):
    await plane.create("r1", task_spec=producing(make))
    await plane.succeeds("r1", output_uri=await leave_outputs(plane, "r1", Metadata(name="model")))
    await plane.db.write(lambda c: c.execute("UPDATE actions SET artifacts_due = 1"))
    assert await listed(plane) == ["r1-a0-0"]


# --- what they start


TRIGGER = TriggerName(project="default", domain="development", name="on-events", task_name="env.main")


async def deploy(plane, make, **automation) -> None:
    """A task that starts with each new version of `events`."""
    kind = LiteralType()
    kind.blob.dimensionality = 0
    takes = make.variables(raw=kind, day=SimpleType.DATETIME, region=SimpleType.STRING, n=SimpleType.INTEGER)
    trigger = TaskTrigger(name="on-events")
    trigger.spec.active = True
    trigger.spec.inputs.CopyFrom(make.inputs(n=8, region="nowhere"))
    trigger.spec.run_spec.labels.values["from"] = "artifact"
    awaited = trigger.automation_spec.artifact
    awaited.artifact_name, awaited.input_arg = "events", "raw"
    for name, key in {"day": "date", "region": "region"}.items():
        awaited.partition_input_args[name] = key
    for key, value in automation.get("partitions", {}).items():
        awaited.partitions[key] = value
    awaited.version = automation.get("version", "")
    id = TaskIdentifier(project="default", domain="development", name="env.main", version="v1")
    await plane.tasks.deploy_task(DeployTaskRequest(task_id=id, spec=make.task_spec(takes=takes), triggers=[trigger]))


async def started(plane) -> list:
    """Runs, when all that is due has been started."""
    assert await plane.control.publisher.fire()
    project = ProjectIdentifier(name="default", domain="development")
    runs = (await plane.runs.list_runs(ListRunsRequest(project_id=project))).runs
    return [run for run in runs if run.action.metadata.source == RunSource.RUN_SOURCE_ARTIFACT_TRIGGER]


async def test_a_new_version_starts_a_run_with_its_value_and_partitions(plane, make):
    await publish(plane, "events", "0", partitions={"date": DAY, "region": "us"})
    await deploy(plane, make)
    produced = request("events", "1", partitions={"date": DAY, "region": "us"})
    produced.spec.source.task_action.action.run.name = "r1"
    produced.spec.source.task_action.action.name = "a0"
    await plane.artifacts.create_artifact(produced)
    (run,) = await started(plane)
    metadata = run.action.metadata
    assert (run.labels["from"], metadata.trigger_name) == ("artifact", "on-events")
    assert (metadata.relation.related_to.name, metadata.relation.relation_type) == ("r1", 5)
    data = await plane.data.get_action_data(GetActionDataRequest(action_id=run.action.id))
    given = {named.name: named.value for named in data.inputs.literals}
    assert given["raw"].scalar.blob.uri == "s3://bucket/file"
    assert given["raw"].artifact_id.version == "1"
    assert given["day"].scalar.primitive.datetime.ToJsonString() == "2026-08-01T00:00:00Z"
    assert (given["region"].scalar.primitive.string_value, given["n"].scalar.primitive.integer) == ("us", 8)
    shown = (await plane.triggers.get_trigger_details(GetTriggerDetailsRequest(name=TRIGGER))).trigger
    assert shown.description == ""
    assert shown.status.HasField("triggered_at")


async def test_a_version_starts_one_run_whatever_crashes_after_it(plane, make):
    await plane.control.publisher.close()
    await deploy(plane, make)
    await publish(plane, "events", "1", partitions={"date": DAY, "region": "us"})
    due = await plane.db.read(lambda c: c.query("SELECT * FROM artifact_firings"))
    assert len(await started(plane)) == 1
    # As if the server had died before it noted that.
    await plane.db.write(lambda c: c.executemany("INSERT INTO artifact_firings VALUES (?, ?, ?, ?, ?, ?, ?)", due))
    assert len(await started(plane)) == 1


async def test_a_trigger_waits_for_the_versions_and_partitions_that_it_names_only(plane, make):
    await deploy(plane, make, partitions={"region": "us"}, version="3")
    await publish(plane, "events", "1", partitions={"date": DAY, "region": "us"})
    await publish(plane, "others", "3", partitions={"date": DAY, "region": "us"})
    assert await started(plane) == []
    await publish(plane, "events", "3", partitions={"date": DAY, "region": "us"})
    assert len(await started(plane)) == 1
    await deploy(plane, make, partitions={"region": "us"})
    await publish(plane, "events", "4", partitions={"date": DAY, "region": "eu"})
    await publish(plane, "events", "5", partitions={"region": "us"})
    assert len(await started(plane)) == 1


async def test_a_trigger_that_is_switched_on_starts_nothing_for_what_was_there(plane, make):
    await deploy(plane, make)
    await plane.triggers.update_triggers(UpdateTriggersRequest(names=[TRIGGER], active=False))
    await publish(plane, "events", "1", partitions={"date": DAY, "region": "us"})
    await plane.triggers.update_triggers(UpdateTriggersRequest(names=[TRIGGER], active=True))
    assert await started(plane) == []


async def test_a_trigger_that_cannot_start_its_run_says_why(plane, make):
    await deploy(plane, make)
    await publish(plane, "events", "1", partitions={"region": "us"})
    assert await started(plane) == []
    shown = (await plane.triggers.get_trigger_details(GetTriggerDetailsRequest(name=TRIGGER))).trigger.description
    assert shown == ("its last run could not be started: the artifact events@1 has no partition 'date'; it has: region")


async def test_an_outage_of_the_storage_is_no_reason_to_fail_the_task(plane, make):
    class Away:
        async def get(self, uri, *, limit):
            raise StorageUnavailable("the bucket is away")

    await plane.create("r1", task_spec=producing(make))
    folder = await leave_outputs(plane, "r1", Metadata(name="model"))
    action = await plane.store.get(plane.id("r1"))
    with pytest.raises(StorageUnavailable):
        await Publisher(plane.db, Away(), plane.control.submission, "ada").publish_outputs(action, folder, cached=False)
    await plane.control.publisher.publish_outputs(action, folder, cached=False)
    assert await listed(plane, "model") == ["r1-a0-0"]


async def test_a_run_is_not_lost_when_it_cannot_be_stored_now(plane, make):
    class Full:
        async def create_run(self, request):
            raise DatabaseUnavailable("the disk is full")

    await plane.control.publisher.close()
    await deploy(plane, make)
    await publish(plane, "events", "1", partitions={"date": DAY, "region": "us"})
    assert not await Publisher(plane.db, plane.storage, Full(), "ada").fire()
    assert len(await started(plane)) == 1
