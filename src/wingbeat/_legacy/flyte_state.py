"""Writes the plugin state of Flyte's executor, which Wingbeat itself only reads."""

from __future__ import annotations

from wingbeat.execution import gob
from wingbeat.execution.flyte_state import _INNER, NEVER, YEAR_ONE, KubernetesState, Moment


def write_kubernetes_state(state: KubernetesState) -> bytes:
    """The same bytes that a newer Go writes in a fresh process."""
    outer, inner, time = gob.FIRST_OWN, gob.FIRST_OWN + 1, gob.FIRST_OWN + 2
    members = (("Phase", gob.UINT), ("K8sPluginState", inner), ("LastEventUpdate", time), ("LastEventRecordedAt", time))
    plugin = gob.fields(
        gob.signed(state.phase) if state.phase else None,
        gob.uint(state.phase_version) if state.phase_version else None,
        gob.text(state.reason) if state.reason else None,
    )
    value = gob.fields(
        gob.uint(1) if state.started else None,
        plugin,
        _packed(state.last_event_update),
        _packed(state.last_event_recorded_at),
    )
    return (
        gob.describe_struct(outer, "PluginState", members)
        + gob.describe_struct(inner, "PluginState", tuple(_INNER.items()))
        + gob.describe_opaque(time, "Time")
        + gob.message(outer, value)
    )


def _packed(moment: Moment) -> bytes | None:
    if moment == NEVER:
        return None
    offset = moment.offset
    minutes, seconds = (-1, 0) if offset is None else (int(offset / 60), offset - int(offset / 60) * 60)
    data = bytes([2 if seconds else 1])
    data += (moment.seconds + YEAR_ONE).to_bytes(8, "big", signed=True) + moment.nanos.to_bytes(4, "big")
    data += minutes.to_bytes(2, "big", signed=True) + (seconds.to_bytes(1, "big", signed=True) if seconds else b"")
    return gob.uint(len(data)) + data
