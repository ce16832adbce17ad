"""Environments of images in the server: how one is built, and the care for those that are there."""

from __future__ import annotations

import asyncio
import datetime as dt
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

import structlog

from wingbeat.images import EnvironmentStore

log = structlog.get_logger("wingbeat.images")

COLLECT_SECONDS = 300.0
"""Between two looks for environments that nothing has used for long."""
_PRIVATE = re.compile(
    r"(UV|PIP|GIT|SSL|POETRY|NETRC)(_.*)?|(REQUESTS|CURL)_CA_BUNDLE|((https?|all|no)_proxy)|XDG_CACHE_HOME|TMPDIR|"
    r"XDG_RUNTIME_DIR|(DOCKER|CONTAINERS?)_.*|REGISTRY_AUTH_FILE",
    re.IGNORECASE,
)


def build_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """What builds take from the server's own environment: indexes, proxies, certificates, the place of uv's cache.
    Some of it may be secret, so it is written down nowhere."""
    return {name: value for name, value in environment.items() if _PRIVATE.fullmatch(name)}


async def care_for(
    store: EnvironmentStore,
    *,
    ttl: float,
    most: int,
    live: Callable[[], Awaitable[Sequence[str]]],
    warn: Callable[..., Any],
) -> None:
    """Clear what an earlier server left half built, then remove now and then what nothing has used for `ttl` seconds,
    and the least recently used beyond `most` bytes. Never ends."""
    try:
        for problem in await asyncio.to_thread(store.verify):
            warn("an environment was removed; it will be rebuilt on demand", problem=problem)
    except OSError as error:
        warn("could not scan environments", error=str(error))
    while True:
        try:
            await asyncio.to_thread(store.settle)
            removed = await asyncio.to_thread(
                store.prune, older_than=dt.timedelta(seconds=ttl), keep_bytes=most, live_tokens=await live()
            )
        except OSError as error:
            warn("could not garbage-collect environments", error=str(error))
        else:
            for environment in removed:
                log.info("environment removed", digest=environment.digest, layers=environment.layers)
        await asyncio.sleep(COLLECT_SECONDS)
