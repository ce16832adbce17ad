"""Connector servers (the SDK's `c0`, or any that speaks `AsyncConnectorService`): which there are, what they serve."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from typing import Any

import msgspec
import structlog
from connectrpc.code import Code
from connectrpc.errors import ConnectError
from connectrpc.protocol import ProtocolType
from flyteidl2.connector.connector_pb2 import ListConnectorsRequest
from flyteidl2.connector.service_connect import AsyncConnectorServiceClient, ConnectorMetadataServiceClient
from pyqwest import Client, HTTPTransport, HTTPVersion

REFRESH_SECONDS = 10.0
"""Between two questions for what a server serves."""
CALL_MILLISECONDS = 30_000
UNAVAILABLE_CODES = frozenset({Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED})
"""The server cannot be reached now; it said nothing about the job."""

log = structlog.get_logger("wingbeat.connectors")


class Connector(msgspec.Struct, frozen=True):
    address: str
    name: str
    client: Any
    """An `AsyncConnectorServiceClient`."""


class Connectors:
    """All servers, and by task type and version who serves it."""

    def __init__(self, addresses: Sequence[str]) -> None:
        """`addresses`: URLs such as `http://127.0.0.1:8000`."""
        http = Client(HTTPTransport(http_version=HTTPVersion.HTTP2, tls_include_system_certs=True))
        options: dict[str, Any] = {"protocol": ProtocolType.GRPC, "http_client": http, "timeout_ms": CALL_MILLISECONDS}
        self._metadata = {address: ConnectorMetadataServiceClient(address, **options) for address in addresses}
        self._clients = {address: AsyncConnectorServiceClient(address, **options) for address in addresses}
        self._served: dict[str, dict[tuple[str, int], Connector]] = {}
        """By address, of those that have answered."""
        self._unavailable: set[str] = set()
        """Addresses that did not answer when they were last asked."""
        self._asked = 0.0
        self._asking: asyncio.Task[None] | None = None

    @property
    def task_types(self) -> tuple[str, ...]:
        return tuple(sorted({name for served in self._served.values() for name, _ in served}))

    @property
    def silent(self) -> list[str]:
        """Servers that have not said yet what they serve."""
        return [address for address in self._metadata if address not in self._served]

    def find(self, task_type: str, version: int) -> Connector | None:
        """Who serves it: in this version, else in version 0."""
        for wanted in ((task_type, version), (task_type, 0)):
            for served in self._served.values():
                if wanted in served:
                    return served[wanted]
        return None

    async def refresh(self) -> None:
        """Ask all servers what they serve, unless that was just done."""
        if time.monotonic() - self._asked < (1.0 if self.silent else REFRESH_SECONDS) and self._asked:
            return
        if self._asking is None or self._asking.done():
            self._asking = asyncio.create_task(self._ask(), name="connectors")
        await asyncio.shield(self._asking)

    async def _ask(self) -> None:
        await asyncio.gather(*(self._ask_one(address) for address in self._metadata))
        self._asked = time.monotonic()

    async def _ask_one(self, address: str) -> None:
        try:
            answer = await self._metadata[address].list_connectors(ListConnectorsRequest(), timeout_ms=5_000)
        except ConnectError as error:
            if address not in self._unavailable:
                log.warning("connector server is not responding", address=address, error=error.message)
            self._unavailable.add(address)
            return
        served = {
            (category.name, category.version): Connector(address, connector.name, self._clients[address])
            for connector in answer.connectors
            for category in connector.supported_task_categories
        }
        if served.keys() != self._served.get(address, {}).keys() or address in self._unavailable:
            log.info("connector server", address=address, task_types=sorted({name for name, _ in served}))
        self._unavailable.discard(address)
        self._served[address] = served

    async def keep_fresh(self) -> None:
        """Ask again now and then, for ever."""
        while True:
            await self.refresh()
            await asyncio.sleep(1.0 if self.silent else REFRESH_SECONDS)
