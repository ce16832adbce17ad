"""What an artifact is made with: checked, and brought into the one form that is stored. Pure."""

from __future__ import annotations

import datetime as dt
import json
import re
from typing import Any

from flyteidl2.artifact.artifact_pb2 import ArtifactPartitionSchema, PartitionSchemaMismatch
from flyteidl2.core.artifact_id_pb2 import ArtifactKey, ArtifactVersionId, Granularity

from wingbeat.control.rpc import wire
from wingbeat.control.rpc.errors import CLIENT, InvalidRequest
from wingbeat.database.times import to_micros
from wingbeat.resources import normalize_org
from wingbeat.storage import frames_for_tasks

Name = tuple[str, str, str, str]
"""Organisation, project, domain, name."""

LATEST = "latest"
"""The version that stands for the newest one."""
MAX_LENGTH = 255
"""Of names and versions."""
MAX_PARENTS = 32
MAX_KEYS = 16

_NAME = re.compile(r"[A-Za-z0-9._-]+")


# --- names


def artifact_name(message: Any) -> Name:
    """The identity in an ArtifactName. Raises InvalidRequest."""
    for part in ("project", "domain"):
        if not getattr(message, part):
            raise InvalidRequest(f"the artifact {message.name[:60]!r} has no {part}")
    if not _NAME.fullmatch(message.name) or len(message.name) > MAX_LENGTH:
        raise InvalidRequest(
            f"the artifact name {message.name[:60]!r} is not valid: use letters, digits, '.', '_' and '-', at most "
            f"{MAX_LENGTH} characters"
        )
    return normalize_org(message.org), message.project, message.domain, message.name


def check_version(name: str, version: str) -> None:
    """Raises InvalidRequest."""
    if not version or version == LATEST or len(version) > MAX_LENGTH:
        raise InvalidRequest(
            f"{version[:60]!r} is not a valid version of artifact {name}: use 1 to {MAX_LENGTH} characters; "
            f"{LATEST!r} is reserved for the newest version"
        )


def version_id(name: Name, version: str) -> Any:
    org, project, domain, short = name
    return ArtifactVersionId(key=ArtifactKey(org=org, project=project, domain=domain, name=short), version=version)


# --- specifications


def normalize(spec: Any, name: Name, version: str) -> None:
    """Bring an ArtifactSpec into the form that is stored, in place. Raises InvalidRequest."""
    for part in ("value", "type"):
        if not spec.HasField(part):
            raise InvalidRequest(f"the artifact {name[3]} has no {part}; {CLIENT}")
    frames_for_tasks([spec.value])
    spec.value.artifact_id.CopyFrom(version_id(name, version))
    if spec.source.HasField("task_action"):
        _inherit(spec.source.task_action.action.run, name, f"the run that produced artifact {name[3]}")
    _normalize_parents(spec, name, version)
    _normalize_partitions(spec, name[3])


def _inherit(scope: Any, name: Name, what: str) -> None:
    """Where `scope` says nothing it is that of the artifact; it may not say anything else. Raises InvalidRequest."""
    scope.org = normalize_org(scope.org)
    scope.project = scope.project or name[1]
    scope.domain = scope.domain or name[2]
    if (scope.org, scope.project, scope.domain) != name[:3]:
        raise InvalidRequest(
            f"{what} is in {scope.project}/{scope.domain}, but the artifact is in {name[1]}/{name[2]}; publish it in "
            "the same project and domain"
        )


def _normalize_parents(spec: Any, name: Name, version: str) -> None:
    if len(spec.parent_artifacts) > MAX_PARENTS:
        raise InvalidRequest(f"the artifact {name[3]} has more than {MAX_PARENTS} parents; list only the closest ones")
    seen = {(name[3], version)}
    for parent in spec.parent_artifacts:
        parent.key.name = parent.key.name or name[3]
        _inherit(parent.key, name, f"the parent {parent.key.name}@{parent.version}")
        this = (parent.key.name, parent.version)
        if not parent.version or this in seen:
            raise InvalidRequest(
                f"{'@'.join(this)} cannot be a parent of {name[3]}@{version}: each parent must be a different version "
                "and be listed only once"
            )
        seen.add(this)


# --- partitions


def _normalize_partitions(spec: Any, name: str) -> None:
    for key, value in spec.partitions.value.items():
        if not key or value.WhichOneof("value") != "static_value":
            raise InvalidRequest(f"the partition {key!r} of artifact {name} has no string value; {CLIENT}")
    if not spec.HasField("time_partition"):
        return
    part = spec.time_partition
    if part.value.WhichOneof("value") != "time_value":
        raise InvalidRequest(f"the time partition {part.key!r} of artifact {name} has no time; {CLIENT}")
    part.granularity = part.granularity or Granularity.DAY
    part.key = part.key or ("hour" if part.granularity == Granularity.HOUR else "date")
    if part.key in spec.partitions.value:
        raise InvalidRequest(f"the artifact {name} has two partitions {part.key!r}; rename one")
    time = _floor(wire.from_timestamp(part.value.time_value), part.granularity)
    part.value.time_value.CopyFrom(wire.timestamp(time))


def _floor(time: dt.datetime, granularity: int) -> dt.datetime:
    """The start of the minute, hour, day, week (from Monday) or month that `time` is in. Raises InvalidRequest."""
    time = time.replace(second=0, microsecond=0)
    if granularity == Granularity.MINUTE:
        return time
    time = time.replace(minute=0)
    if granularity == Granularity.HOUR:
        return time
    time = time.replace(hour=0)
    if granularity == Granularity.DAY:
        return time
    if granularity == Granularity.WEEK:
        return time - dt.timedelta(days=time.weekday())
    if granularity == Granularity.MONTH:
        return time.replace(day=1)
    raise InvalidRequest(f"unknown time partition granularity {granularity}; {CLIENT}")


def schema_of(spec: Any) -> Any:
    """The keys of the partition that a normalized ArtifactSpec is of."""
    schema = ArtifactPartitionSchema(partition_keys=sorted(spec.partitions.value))
    if spec.HasField("time_partition"):
        schema.time_partition.key = spec.time_partition.key
        schema.time_partition.granularity = spec.time_partition.granularity
    return schema


def normalize_schema(schema: Any, name: str) -> None:
    """Of a declaration, in place. Raises InvalidRequest."""
    keys = [*schema.partition_keys]
    if schema.HasField("time_partition"):
        time = schema.time_partition
        time.granularity = time.granularity or Granularity.DAY
        _floor(dt.datetime(2000, 1, 1), time.granularity)
        keys.append(time.key)
    if "" in keys or len(set(keys)) < len(keys) or len(keys) > MAX_KEYS:
        raise InvalidRequest(
            f"the partition keys of artifact {name} cannot be {', '.join(map(repr, keys))}: each needs a unique name, "
            f"and at most {MAX_KEYS} are allowed"
        )


def same_keys(one: Any, other: Any) -> bool:
    """Whatever their order."""
    return one.time_partition == other.time_partition and set(one.partition_keys) == set(other.partition_keys)


def describe_schema(schema: Any) -> str:
    """Its keys, for people: `date (day), region`."""
    keys = list(schema.partition_keys)
    if schema.HasField("time_partition"):
        time = schema.time_partition
        keys.insert(0, f"{time.key} ({Granularity.Name(time.granularity).lower()})")
    return ", ".join(keys) or "none"


def describe_mismatch(name: str, expected: Any, actual: Any) -> str:
    keys, own = describe_schema(expected), describe_schema(actual)
    return f"the partition keys of artifact {name} are: {keys}; this version has: {own}"


def mismatch(name: str, expected: Any, actual: Any) -> Any | None:
    """The PartitionSchemaMismatch of a version with other keys than its name has."""
    if same_keys(expected, actual):
        return None
    return PartitionSchemaMismatch(
        expected=expected,
        actual=actual,
        message=f"{describe_mismatch(name, expected, actual)}. It is stored, but cannot be looked up by partition: "
        "publish it with those keys, or under another name",
    )


def partition(spec: Any) -> str:
    """The same text for all versions of one partition."""
    time = spec.time_partition.value.time_value.ToJsonString() if spec.HasField("time_partition") else ""
    return json.dumps([time, *sorted((key, value.static_value) for key, value in spec.partitions.value.items())])


def time_of(spec: Any) -> int | None:
    """The time partition, in microseconds."""
    if not spec.HasField("time_partition"):
        return None
    return to_micros(wire.from_timestamp(spec.time_partition.value.time_value))
