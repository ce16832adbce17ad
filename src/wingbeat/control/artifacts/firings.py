"""Which new versions start runs of which triggers. That is written down together with the version, so nothing is lost,
and a trigger hears of no version from before it was deployed or switched on. Functions on a connection."""

from __future__ import annotations

from typing import Any

import msgspec
from flyteidl2.task.common_pb2 import TriggerAutomationSpec, TriggerAutomationSpecType

from wingbeat.control.artifacts.specs import Name
from wingbeat.control.deployments.triggers import Key
from wingbeat.database import Connection

TOPIC = "artifact-firings"
"""Tells that there are new ones; the key is "" ."""

_COLUMNS = "org, project, domain, task_name, trigger_name, name, version"


class Firing(msgspec.Struct, frozen=True):
    """A run that a version is to start."""

    trigger: Key
    artifact: Name
    version: str


def wanted(trigger: Any, artifact: Any) -> bool:
    """Whether an ArtifactTrigger waits for this version of the artifact of its name."""
    if trigger.version and trigger.version != artifact.artifact_id.version:
        return False
    if artifact.HasField("partition_schema_mismatch") and (trigger.partitions or trigger.partition_input_args):
        return False
    there = {key: value.static_value for key, value in artifact.spec.partitions.value.items()}
    return all(there.get(key) == value for key, value in trigger.partitions.items())


def add(c: Connection, name: Name, artifact: Any) -> None:
    """Those of a new version."""
    rows = c.query(
        "SELECT task_name, name, automation FROM triggers WHERE org = ? AND project = ? AND domain = ? AND active = 1 "
        "AND deleted = 0 AND automation_type = ?",
        (*name[:3], TriggerAutomationSpecType.TYPE_ARTIFACT),
    )
    new = []
    for task_name, trigger_name, automation in rows:
        trigger = TriggerAutomationSpec.FromString(bytes(automation)).artifact
        if trigger.artifact_name == name[3] and wanted(trigger, artifact):
            new.append((*name[:3], task_name, trigger_name, name[3], artifact.artifact_id.version))
    if new:
        c.executemany(
            f"INSERT INTO artifact_firings ({_COLUMNS}) VALUES (?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO NOTHING", new
        )
        c.notify(TOPIC, "")


def due(c: Connection, limit: int) -> list[Firing]:
    """In the order in which the versions were made."""
    rows = c.query(
        "SELECT f.org, f.project, f.domain, f.task_name, f.trigger_name, f.name, f.version FROM artifact_firings f "
        "LEFT JOIN artifacts a ON a.org = f.org AND a.project = f.project AND a.domain = f.domain AND a.name = f.name "
        "AND a.version = f.version ORDER BY a.revision LIMIT ?",
        (limit,),
    )
    return [Firing((*row[:5],), (*row[:3], row[5]), row[6]) for row in rows]


def done(c: Connection, firing: Firing) -> None:
    c.execute(
        f"DELETE FROM artifact_firings WHERE ({_COLUMNS}) = (?, ?, ?, ?, ?, ?, ?)",
        (*firing.trigger, firing.artifact[3], firing.version),
    )
