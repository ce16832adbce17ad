"""Turns the artifacts among an action's outputs into versions, all or none. Functions on a connection."""

from __future__ import annotations

from collections.abc import Container
from itertools import count
from typing import NamedTuple

from flyteidl2.artifact.artifact_pb2 import ArtifactName, ArtifactSpec
from flyteidl2.task.common_pb2 import Outputs, ProducedArtifact

from wingbeat.control.artifacts import specs, versions
from wingbeat.control.artifacts.contents import without_origin
from wingbeat.control.artifacts.specs import Name
from wingbeat.control.rpc import wire
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.database import Connection
from wingbeat.resources import ActionRecord, CacheStatus


class VersionTaken(Exception):
    """A version that the task chose exists, and may differ. Comparing files must wait until the transaction ends."""

    def __init__(self, output: str, stored: ArtifactSpec, new: ArtifactSpec) -> None:
        super().__init__(output)
        self.output = output
        self.stored = stored
        self.new = new


class _Draft(NamedTuple):
    """A version that is yet to be stored. Its `spec` is normalized."""

    output: str
    name: Name
    version: str
    spec: ArtifactSpec
    chosen: bool
    """Whether the task has named the version."""


def register(c: Connection, record: ActionRecord, outputs: Outputs, user: str, identical: Container[str] = ()) -> None:
    """Repeating it changes nothing. `identical` are the outputs that were found to equal their existing versions.
    Raises InvalidRequest and VersionTaken, after which the transaction must be rolled back."""
    drafts = _drafts(record, outputs)
    if record.cache_status is CacheStatus.HIT:
        current = {name for name in {draft.name for draft in drafts} if _is_latest(c, name, drafts)}
        drafts = [draft for draft in drafts if draft.chosen or draft.name not in current]
    for draft in drafts:
        for repeat in count(1):
            # An attempt that ran again after a crash has new files, which get a version of their own.
            version = draft.version if repeat == 1 else f"{draft.version}-{repeat}"
            draft.spec.value.artifact_id.version = version
            artifact, _ = versions.put(c, draft.name, version, draft.spec, user)
            if draft.output in identical or without_origin(artifact.spec) == without_origin(draft.spec):
                break
            if draft.chosen:
                raise VersionTaken(draft.output, artifact.spec, draft.spec)
        if artifact.HasField("partition_schema_mismatch"):
            mismatch = artifact.partition_schema_mismatch
            difference = specs.describe_mismatch(draft.name[3], mismatch.expected, mismatch.actual)
            raise InvalidRequest(f"{difference}. Publish it with those keys, or under another name")


def _drafts(record: ActionRecord, outputs: Outputs) -> list[_Draft]:
    id = record.id
    unnamed: set[str] = set()
    drafts = []
    for produced in outputs.produced_artifacts:
        version = produced.version
        if not version:
            version = f"{id.run}-{id.action}-{record.attempts - 1}"
            if produced.name in unnamed:
                version += f"-{produced.output}"
            unnamed.add(produced.name)
        name = specs.artifact_name(ArtifactName(org=id.org, project=id.project, domain=id.domain, name=produced.name))
        specs.check_version(produced.name, version)
        spec = _spec(record, outputs, produced)
        specs.normalize(spec, name, version)
        drafts.append(_Draft(produced.output, name, version, spec, chosen=bool(produced.version)))
    return drafts


def _spec(record: ActionRecord, outputs: Outputs, produced: ProducedArtifact) -> ArtifactSpec:
    spec = ArtifactSpec(
        value=next((named.value for named in outputs.literals if named.name == produced.output), None),
        type=produced.type,
        info=produced.info,
        parent_artifacts=produced.parent_artifacts,
        partitions=produced.partitions if produced.HasField("partitions") else None,
        time_partition=produced.time_partition if produced.HasField("time_partition") else None,
    )
    spec.source.task_action.action.CopyFrom(wire.action_identifier(record.id))
    spec.source.task_action.attempt = record.attempts - 1
    return spec


def _is_latest(c: Connection, name: Name, drafts: list[_Draft]) -> bool:
    """Whether the newest versions of `name` already are what the action publishes under it."""
    own = [without_origin(draft.spec) for draft in reversed(drafts) if draft.name == name]
    return own == [without_origin(artifact.spec) for artifact in versions.newest(c, name, len(own))]
