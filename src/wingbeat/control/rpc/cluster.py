"""Which cluster to talk to: there is one, this server."""

from __future__ import annotations

from typing import Any

import structlog
from flyteidl2.cluster.payload_pb2 import SelectClusterResponse
from flyteidl2.cluster.service_connect import ClusterService

from wingbeat.control.rpc.admission import admit
from wingbeat.execution.fields import Mode

log = structlog.get_logger("wingbeat.control")


class ClusterApi(ClusterService):  # type: ignore[misc]
    def __init__(self, mode: Mode = Mode.MACHINE) -> None:
        self._mode = mode

    async def select_cluster(self, request: Any, ctx: Any) -> Any:
        """Always this server: an empty endpoint makes clients stay on the connection that they have."""
        # A secret command names its pool only here. It has no run, and the response has no field for a warning.
        for warning in admit(request.cluster_pool_id, self._mode):
            log.warning(warning)
        return SelectClusterResponse()
