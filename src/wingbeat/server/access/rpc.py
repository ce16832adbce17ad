"""Applies the RPC rules and writes changes to the audit log."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

from wingbeat.auth import Denied, Unauthenticated, caller
from wingbeat.auth.audit import AuditLog
from wingbeat.auth.locations import Locations
from wingbeat.auth.rules import RPC_RULES, Rule, describe, project_of
from wingbeat.server.access.connection import current_client

_BULK = frozenset({"CreateUploadLocation", "UploadInputs", "ReportActions"})
_BULK_OF_TASKS = _BULK | {"Enqueue", "EnqueueAction", "Update", "Put"}
"""Audited only when denied: there is one per file or action, and the run that they belong to is audited."""
_LARGE_BYTES = 64 * 1024


class RpcGuard:
    """A Connect interceptor."""

    def __init__(self, locations: Locations, audit: AuditLog) -> None:
        self._locations = locations
        self._audit = audit

    async def intercept_unary(self, call_next: Callable[[Any, Any], Awaitable[Any]], request: Any, ctx: Any) -> Any:
        method, principal = ctx.method(), caller()
        rule = _rule(method)
        outcome = "failed"
        response: Any = None
        try:
            rule.check(principal, request, method.name)
            if rule.changes and request.ByteSize() > _LARGE_BYTES:
                await asyncio.to_thread(self._locations.check, principal, request)
            elif rule.changes:
                self._locations.check(principal, request)
            response = await call_next(request, ctx)
            outcome = "ok"
            return response
        except Denied:
            outcome = "denied"
            raise
        finally:
            bulk = method.name in (_BULK_OF_TASKS if principal.workload else _BULK)
            if rule.changes and (outcome == "denied" or not bulk):
                created = method.name == "CreateRun" and response is not None
                await self._record(method, [response.run.action.id.run] if created else rule.targets(request), outcome)

    async def _record(self, method: Any, targets: list[Any], outcome: str) -> None:
        await self._audit.record(
            caller().name,
            current_client.get().credentials.address,
            f"{method.service_name.rpartition('.')[2]}/{method.name}",
            outcome,
            project=project_of(targets[0]) if targets else "",
            target=", ".join(map(describe, targets)),
        )

    async def intercept_server_stream(
        self, call_next: Callable[[Any, Any], Any], request: Any, ctx: Any
    ) -> AsyncIterator[Any]:
        method, client = ctx.method(), current_client.get()
        _rule(method).check(caller(), request, method.name)
        stream = call_next(request, ctx)
        try:
            async for message in stream:
                yield message
        except asyncio.CancelledError:
            if client.ended is None:
                raise
            raise Unauthenticated(str(client.ended)) from None
        finally:
            await stream.aclose()


def _rule(method: Any) -> Rule:
    return RPC_RULES[f"/{method.service_name}/{method.name}"]
