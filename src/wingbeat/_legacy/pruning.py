"""The released entry point of /wingbeat/prune."""

from __future__ import annotations

from wingbeat.control import Retention
from wingbeat.server.console.routes import PRUNE, PruneRequest
from wingbeat.server.web.routing import Mounts

PATH = PRUNE.prefix
Ask = PruneRequest


def pruning(retention: Retention) -> Mounts:
    return PRUNE.bind(retention)
