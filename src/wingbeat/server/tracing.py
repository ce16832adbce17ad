"""OpenTelemetry traces: one for each run, in it a span for each attempt and one for each reconcile.

The numbers of traces and spans are made of names, so that what belongs together finds together whatever was told first,
and however often the server was started meanwhile. This module alone needs the extra `tracing`.
"""

from __future__ import annotations

import asyncio
import datetime as dt
import hashlib
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import structlog
from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, SpanExporter
from opentelemetry.sdk.trace.id_generator import RandomIdGenerator
from opentelemetry.trace import NonRecordingSpan, SpanContext, Status, StatusCode, TraceFlags
from opentelemetry.util.types import AnyValue

from wingbeat import __version__
from wingbeat.database import RECORDS_TOPIC, Database, RecordChange, Records
from wingbeat.resources import (
    ActionEvent,
    ActionId,
    ActionPhase,
    ActionRecord,
    AttemptRecord,
    PhaseSpan,
    RunId,
    TaskAction,
)

log = structlog.get_logger("wingbeat.tracing")

LAST_SECONDS = 3.0
"""For what is not sent yet when the server stops."""
_GOOD = (ActionPhase.SUCCEEDED, ActionPhase.RECOVERED)


def trace_id(run: RunId) -> int:
    return int.from_bytes(hashlib.sha256(f"{run.org}/{run}".encode()).digest()[:16])


def span_id(id: ActionId, attempt: int) -> int:
    """That of an attempt."""
    return int.from_bytes(hashlib.sha256(f"{id.org}/{id}#{attempt}".encode()).digest()[:8])


class _Ids(RandomIdGenerator):
    """Random numbers, unless the next one is given."""

    trace = 0
    span = 0

    def generate_trace_id(self) -> int:
        given, self.trace = self.trace, 0
        return given or super().generate_trace_id()

    def generate_span_id(self) -> int:
        given, self.span = self.span, 0
        return given or super().generate_span_id()


class Tracing:
    """Sends what happens to a collector. All methods are called on the event loop."""

    def __init__(self, exporter: SpanExporter, database: Database | None) -> None:
        """Attempt spans come from the records in `database` or, without one, from calls of `event`."""
        self._ids = _Ids()
        resource = Resource.create({"service.name": "wingbeat", "service.version": __version__})
        self._provider = TracerProvider(id_generator=self._ids, resource=resource, shutdown_on_exit=False)
        self._provider.add_span_processor(BatchSpanProcessor(exporter))
        self._tracer = self._provider.get_tracer("wingbeat")
        self._open: dict[ActionId, list[PhaseSpan]] = {}
        self._told: dict[ActionId, int] = {}
        """Of actions that are not finished the last attempt that there is a span of."""
        self._tasks: set[asyncio.Task[None]] = set()
        self._unsubscribe: Callable[[], None] = lambda: None
        if database is not None:
            self._records = Records(database)
            self._unsubscribe = database.subscribe(RECORDS_TOPIC, self._changed)

    @classmethod
    def to(cls, endpoint: str, database: Database | None) -> Tracing:
        """`endpoint`: the base URL of a collector that takes OTLP over HTTP."""
        return cls(OTLPSpanExporter(endpoint=f"{endpoint.rstrip('/')}/v1/traces"), database)

    @contextmanager
    def reconcile(self, action: TaskAction) -> Iterator[None]:
        """A span for one reconcile of the action, below that of its attempt."""
        attributes = _attributes(action.id, action.attempt)
        above = _below(action.id.run_id, span_id(action.id, action.attempt))
        with self._tracer.start_as_current_span("reconcile", above, attributes=attributes):
            yield

    def event(self, event: ActionEvent, action: TaskAction | None) -> None:
        """Build attempt spans from events. After a failover, a span starts at the first event of the new leader."""
        phases = self._open.pop(event.id, [])
        if action is None:  # Redelivered at start-up; the previous leader traced it.
            return
        if not phases or phases[-1].phase is not event.phase:
            phases.append(PhaseSpan(phase=event.phase, start=event.occurred_at))
        if not event.phase.terminal:
            self._open[event.id] = phases
            return
        attempt = AttemptRecord(attempt=event.attempt, phase=event.phase, error=event.error, transitions=phases)
        self._span(
            event.id,
            action.spec.short_name,
            action.spec.parent_action_name or "",
            attempt,
            phases[0].start,
            event.occurred_at,
        )

    def _changed(self, change: RecordChange) -> None:
        if not isinstance(change, RecordChange) or change.row is None:
            return
        record = change.record()
        if record.phase.terminal or record.attempts > self._told.get(change.id, 0) + 1:
            task = asyncio.ensure_future(self._tell(record))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _tell(self, record: ActionRecord) -> None:
        try:
            attempts = await self._records.attempts(record.id)
        except Exception:
            log.warning("could not trace an action", run=record.id.run, action=record.id.action, exc_info=True)
            return
        told = self._told.get(record.id, 0)
        for attempt in attempts:
            if attempt.attempt > told and attempt.started_at and attempt.ended_at:
                self._span(record.id, record.name, record.parent, attempt, attempt.started_at, attempt.ended_at)
                told = attempt.attempt
        if record.phase.terminal:
            self._told.pop(record.id, None)
        else:
            self._told[record.id] = told

    def _span(
        self, id: ActionId, name: str, parent: str, attempt: AttemptRecord, start: dt.datetime, end: dt.datetime
    ) -> None:
        self._ids.trace, self._ids.span = trace_id(id.run_id), span_id(id, attempt.attempt)
        above = _below(id.run_id, span_id(id.run_id.action(parent), 1)) if parent else Context()
        attributes = _attributes(id, attempt.attempt) | {"wingbeat.phase": attempt.phase.name}
        span = self._tracer.start_span(name or id.action, above, attributes=attributes, start_time=_nanos(start))
        self._ids.trace = self._ids.span = 0
        for phase in attempt.transitions:
            span.add_event(phase.phase.name.lower(), timestamp=_nanos(phase.start))
        if attempt.phase not in _GOOD:
            error = attempt.error
            words = f"{error.code}: {error.message}" if error else attempt.phase.name.lower()
            span.set_status(Status(StatusCode.ERROR, words))
        span.end(_nanos(end))

    async def close(self) -> None:
        """Send what is left, as far as the collector takes it now."""
        self._unsubscribe()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        last = threading.Thread(target=self._provider.shutdown, daemon=True)
        last.start()
        await asyncio.to_thread(last.join, LAST_SECONDS)


def _attributes(id: ActionId, attempt: int) -> dict[str, AnyValue]:
    names: dict[str, AnyValue] = {
        "project": id.project,
        "domain": id.domain,
        "run": id.run,
        "action": id.action,
        "attempt": attempt,
    }
    return {f"wingbeat.{name}": value for name, value in names.items()}


def _below(run: RunId, span: int) -> Context:
    above = SpanContext(trace_id(run), span, is_remote=True, trace_flags=TraceFlags(TraceFlags.SAMPLED))
    return trace.set_span_in_context(NonRecordingSpan(above), Context())


def _nanos(at: dt.datetime) -> int:
    return int(at.timestamp() * 1e6) * 1000
