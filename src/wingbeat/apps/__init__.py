"""App serving: names, URLs, revisions, status and records. A back end runs the replicas."""

from wingbeat.apps.backend import (
    AppBackend,
    AppId,
    BackendUnavailable,
    Observation,
    Replica,
    ReplicaLogLine,
    ReplicaState,
    Revision,
    RevisionPhase,
    RevisionStatus,
    Scale,
    ScaleMetric,
    Secrets,
    SecretVariable,
    Share,
    Timeouts,
)

__all__ = [
    "AppBackend",
    "AppId",
    "BackendUnavailable",
    "Observation",
    "Replica",
    "ReplicaLogLine",
    "ReplicaState",
    "Revision",
    "RevisionPhase",
    "RevisionStatus",
    "Scale",
    "ScaleMetric",
    "SecretVariable",
    "Secrets",
    "Share",
    "Timeouts",
]
