"""The holders of GPUs that may be evicted, as app replicas and reusable workers report them."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Protocol

import msgspec


class Holder(msgspec.Struct, frozen=True, kw_only=True):
    """Launches that hold GPUs and may be stopped together. Times are monotonic."""

    tokens: frozenset[str]
    last_used: float
    busy: bool = False
    serving_since: float = 0.0
    """It is not evicted before this time, which is infinite while it starts."""
    start_seconds: float = 0.0
    stopping: bool = False
    needed_by: str = ""
    """The `Claim.run` whose claims must not evict it."""


class HolderSource(Protocol):
    def holders(self) -> Iterable[Holder]: ...

    async def refresh(self) -> None:
        """Bring `busy` and `last_used` up to date."""

    def evict(self, tokens: Collection[str]) -> None:
        """Drain and stop these launches, and resume any other that is still draining. Unknown tokens are ignored."""
