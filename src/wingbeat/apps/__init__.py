"""App serving: names, URLs, revisions, status and records. A back end runs the replicas.

- `reconciler.py` applies each stored spec to the back end in `local/` or `knative/`.
- `access.py` has the access decision, which Envoy's Lua filter mirrors on one machine. `auth/delegation.py` issues the
  tokens with which an app acts as its caller.
- `recorder.py` keeps the statistics of each revision. Back ends record cold starts, restarts and memory there.
- `editors.py` routes the editor of a debug session like an app. The task's plugin reports its address in an event.
"""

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
