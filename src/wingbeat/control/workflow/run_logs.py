"""RunLogsService: the data proxy's logs, for clients that ask the older service."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Any

from flyteidl2.dataproxy.dataproxy_service_connect import DataProxyService
from flyteidl2.workflow.run_logs_service_connect import RunLogsService
from flyteidl2.workflow.run_logs_service_pb2 import TailLogsResponse


class RunLogsApi(RunLogsService):  # type: ignore[misc]
    def __init__(self, data: DataProxyService) -> None:
        self._data = data

    async def tail_logs(self, request: Any, ctx: Any) -> AsyncIterator[Any]:
        async with aclosing(self._data.tail_logs(request, ctx)) as responses:
            async for response in responses:
                yield TailLogsResponse(logs=[{"lines": batch.lines} for batch in response.logs])
