"""Authenticates tasks and apps."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable

import msgspec

from wingbeat.auth.authenticator import Credentials
from wingbeat.auth.principal import Principal, Role, Unauthenticated
from wingbeat.execution.credentials import PREFIX, Workload, verify

IsRunning = Callable[[Workload], Awaitable[bool]]
CACHE_SECONDS = 1.0
"""A parent enqueues thousands of children a second with one token."""


class Workloads:
    """`checks` tell, by kind, whether a workload is still running. Kinds without a check are refused."""

    def __init__(self, key: bytes) -> None:
        self.key = key
        self.checks: dict[str, IsRunning] = {}
        self._cache: dict[str, Principal] = {}
        self._cache_expires = 0.0

    async def authenticate(self, credentials: Credentials) -> Principal | None:
        token = credentials.bearer
        if not token.startswith(PREFIX):
            return None
        if (now := time.monotonic()) > self._cache_expires:
            self._cache, self._cache_expires = {}, now + CACHE_SECONDS
        cache = self._cache
        if token not in cache:
            cache[token] = await self._verify(token)
        return cache[token]

    async def _verify(self, token: str) -> Principal:
        payload = verify(self.key, PREFIX, token)
        if payload is None:
            raise Unauthenticated("this task credential was not issued by this server; start the run again")
        workload = msgspec.json.decode(payload, type=Workload)
        is_app = workload.kind == "app" or workload.name.startswith("app:")
        name = (
            f"{'app' if is_app else 'task'}:{workload.project}/{workload.domain}/{workload.name.removeprefix('app:')}"
        )
        is_running = self.checks.get(workload.kind)
        if is_running is None or not await is_running(workload):
            ended = "has ended, or was restarted" if workload.kind == "app" else "has ended"
            raise Unauthenticated(f"the credential of {name} has expired, because its {workload.kind} {ended}")
        return Principal(name, {workload.project: Role.RUNNER}, workload=True)
