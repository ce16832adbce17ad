"""What Flyte's executor keeps in `status.pluginState`: read to take its running tasks over.

Its Kubernetes plugins share one struct, its plugins for outside services another. Both are gobs; no bytes at all stand
for the zero state. The engine stores its own state as JSON elsewhere, and writes no gob.
"""

from __future__ import annotations

import datetime as dt
from typing import Any

import msgspec

from wingbeat.execution import gob
from wingbeat.execution.gob import BadGob, Kind, Reader, Registered

YEAR_ONE = 62135596800
"""Seconds from the beginning of the year 1, where Go's clock starts, to 1970."""
CONNECTOR_META = "github.com/flyteorg/flyte/v2/flyteplugins/go/tasks/plugins/webapi/connector.ResourceMetaWrapper"


class Moment(msgspec.Struct, frozen=True, kw_only=True):
    """A time of Go's, which may be one that Python has not. `offset` is that of its zone, in seconds; None is UTC."""

    seconds: int = -YEAR_ONE
    """Since 1970."""
    nanos: int = 0
    offset: int | None = None

    @property
    def time(self) -> dt.datetime | None:
        """None for the zero time, which stands for no time."""
        if self.seconds == -YEAR_ONE and not self.nanos:
            return None
        return dt.datetime.fromtimestamp(0, dt.UTC) + dt.timedelta(
            seconds=self.seconds, microseconds=self.nanos // 1000
        )


NEVER = Moment()


class KubernetesState(msgspec.Struct, frozen=True, kw_only=True):
    """Of a plugin that makes a pod or another resource."""

    started: bool = False
    """The resource was made."""
    phase: int = 0
    """A `PluginPhase`."""
    phase_version: int = 0
    reason: str = ""
    last_event_update: Moment = NEVER
    last_event_recorded_at: Moment = NEVER


class WebState(msgspec.Struct, frozen=True, kw_only=True):
    """Of a plugin that creates a job in an outside service."""

    phase: int = 0
    phase_version: int = 0
    resource_meta: Registered | None = None
    sync_failures: int = 0
    allocation_requested_at: Moment = NEVER
    error_message: str = ""


_STRUCT, _OPAQUE = "struct", "opaque"
_INNER = {"Phase": gob.INT, "PhaseVersion": gob.UINT, "Reason": gob.STRING}
_OUTER = {"Phase": gob.UINT, "K8sPluginState": _INNER, "LastEventUpdate": _OPAQUE, "LastEventRecordedAt": _OPAQUE}
_WEB = {
    "Phase": gob.INT,
    "PhaseVersion": gob.UINT,
    "ResourceMeta": gob.INTERFACE,
    "SyncFailureCount": gob.INT,
    "AllocationTokenRequestStartTime": _OPAQUE,
    "ErrorMessage": gob.STRING,
}


def read_kubernetes_state(data: bytes) -> KubernetesState:
    """Raises BadGob."""
    if not data:
        return KubernetesState()
    found = _read(data, _OUTER)
    inner = found.get("K8sPluginState", {})
    return KubernetesState(
        started=found.get("Phase", 0) == 1,
        phase=inner.get("Phase", 0),
        phase_version=inner.get("PhaseVersion", 0),
        reason=inner.get("Reason", ""),
        last_event_update=_moment(found.get("LastEventUpdate")),
        last_event_recorded_at=_moment(found.get("LastEventRecordedAt")),
    )


def read_web_state(data: bytes) -> WebState:
    """Raises BadGob."""
    if not data:
        return WebState()
    found = _read(data, _WEB)
    meta = found.get("ResourceMeta")
    if meta is not None and meta.name not in (CONNECTOR_META, "string"):
        raise BadGob(f"the job metadata has the unknown type {meta.name}")
    if meta is not None and meta.name == CONNECTOR_META and not isinstance(meta.value, dict):
        raise BadGob("the job metadata is not a struct")
    return WebState(
        phase=found.get("Phase", 0),
        phase_version=found.get("PhaseVersion", 0),
        resource_meta=meta,
        sync_failures=found.get("SyncFailureCount", 0),
        allocation_requested_at=_moment(found.get("AllocationTokenRequestStartTime")),
        error_message=found.get("ErrorMessage", ""),
    )


def _read(data: bytes, expected: dict[str, Any]) -> dict[str, Any]:
    reader = Reader(data)
    number, value = reader.value()
    _check(reader, number, expected, "the state")
    return dict(value)


def _check(reader: Reader, number: int, expected: Any, what: str) -> None:
    """As Go does: fields of other names are passed over, and fields of other types refused."""
    kind = reader.types.get(number, Kind(kind=""))
    if not isinstance(expected, dict):
        if (kind.kind if expected == _OPAQUE else number) != expected:
            raise BadGob(f"{what} has an unexpected type")
        return
    if kind.kind != _STRUCT:
        raise BadGob(f"{what} is not a struct")
    known = [(name, number) for name, number in kind.fields if name in expected]
    if not known:
        raise BadGob(f"{what} has none of the fields {', '.join(expected)}")
    for name, number in known:
        _check(reader, number, expected[name], name)


def _moment(data: bytes | None) -> Moment:
    """Version, seconds since the year 1, nanoseconds, minutes of the zone (-1: UTC), and in version 2 their seconds."""
    if data is None:
        return NEVER
    if len(data) != {1: 15, 2: 16}.get(data[0] if data else 0):
        raise BadGob("a timestamp has an unknown encoding version")
    minutes = int.from_bytes(data[13:15], "big", signed=True)
    seconds = int.from_bytes(data[15:16], "big", signed=True)
    return Moment(
        seconds=int.from_bytes(data[1:9], "big", signed=True) - YEAR_ONE,
        nanos=int.from_bytes(data[9:13], "big"),
        offset=None if minutes == -1 else minutes * 60 + seconds,
    )
