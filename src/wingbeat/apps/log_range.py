"""`--since` and `--tail` of an app's log, on top of any back end. Flyte's request has no fields for them."""

from __future__ import annotations

import datetime as dt
from collections import Counter
from collections.abc import AsyncGenerator, Mapping

import msgspec

from wingbeat.apps.backend import AppBackend, AppId, ReplicaLogLine
from wingbeat.control.rpc.errors import InvalidRequest

SINCE_HEADER, TAIL_HEADER = "x-wingbeat-since", "x-wingbeat-tail"
FIRST_LINES, MAX_LINES = 1000, 100_000
"""Read from each replica."""


class LogRange(msgspec.Struct, frozen=True):
    """Of the existing lines of all replicas, the last `tail` that are not older than `since`."""

    since: dt.datetime | None = None
    tail: int | None = None

    @classmethod
    def of(cls, headers: Mapping[str, str]) -> LogRange | None:
        """Raises InvalidRequest."""
        since, tail = headers.get(SINCE_HEADER), headers.get(TAIL_HEADER)
        try:
            found = cls(dt.datetime.fromisoformat(since) if since else None, int(tail) if tail else None)
            valid = 0 <= (found.tail or 0) <= MAX_LINES and (found.since is None or found.since.tzinfo is not None)
        except ValueError:
            valid = False
        if not valid:
            raise InvalidRequest(
                f"{SINCE_HEADER} must be an ISO 8601 time with an offset, and {TAIL_HEADER} from 0 to {MAX_LINES}"
            )
        return found if since or tail else None

    async def lines(
        self, backend: AppBackend, app: AppId, replica: str, *, follow: bool
    ) -> AsyncGenerator[ReplicaLogLine, None]:
        existing, cut = await self._read(backend, app, replica)
        chosen = [line for line in existing if self._includes(line)]
        for line in cut:
            text = f"earlier lines are not shown: the limit is {MAX_LINES:,} for each replica"
            yield ReplicaLogLine(line.replica, chosen[0].at, text, system=True)
        for line in chosen if self.tail is None else chosen[max(0, len(chosen) - self.tail) :]:
            yield line
        if not follow:
            return
        # Following starts with lines that were read above. Several may have the time of the last one.
        newest = {line.replica: line.at for line in existing}
        repeats = Counter(line.replica for line in existing if line.at == newest[line.replica])
        del existing, chosen
        async for line in backend.logs(app, replica=replica, follow=True, tail=FIRST_LINES):
            last = newest.get(line.replica)
            if line.at == last and repeats[line.replica]:
                repeats[line.replica] -= 1
            elif (last is None or line.at >= last) and self._includes(line):
                yield line

    async def _read(
        self, backend: AppBackend, app: AppId, replica: str
    ) -> tuple[list[ReplicaLogLine], list[ReplicaLogLine]]:
        """Enough lines, and the first one of each replica for which the limit was not enough."""
        count = max(FIRST_LINES, self.tail or 0)
        while True:
            lines = [line async for line in backend.logs(app, replica=replica, tail=count)]
            counts, first = Counter(line.replica for line in lines), {line.replica: line for line in reversed(lines)}
            cut = [line for name, line in first.items() if counts[name] >= count and self._includes(line)]
            if self.tail is not None or not cut:
                return lines, []
            if count >= MAX_LINES:
                return lines, cut
            count = min(count * 10, MAX_LINES)

    def _includes(self, line: ReplicaLogLine) -> bool:
        return self.since is None or line.at >= self.since
