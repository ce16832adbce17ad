"""One app's part in sharing GPUs: which replicas it can give up, and how many it may have."""

from __future__ import annotations

import math
import time
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping

from wingbeat.apps.backend import Revision
from wingbeat.apps.local.dataplane import Load
from wingbeat.apps.local.launcher import action_of, token_of
from wingbeat.apps.local.replica import Replica
from wingbeat.apps.local.state import AppState
from wingbeat.scheduling.budget import Budget
from wingbeat.scheduling.eviction import Holder


class AppGpus:
    """A `HolderSource`. `state` and `replicas` are the supervisor's, and `load` samples the data plane anew."""

    def __init__(
        self, state: AppState, replicas: Mapping[str, Replica], budget: Budget, load: Callable[[], Awaitable[Load]]
    ) -> None:
        self._state, self._replicas, self._budget, self._sample = state, replicas, budget, load
        self._load = Load()
        self._last_used = 0.0

    def record(self, load: Load) -> None:
        if load.in_flight or load.held or self._load.in_flight or load.requests != self._load.requests:
            self._last_used = time.monotonic()
        self._load = load

    async def refresh(self) -> None:
        if any(replica.instance.ready for replica in self._holding()):
            self.record(await self._sample())

    def waiting(self) -> list[Replica]:
        """The replicas that are queued for GPUs."""
        return [x for x in self._replicas.values() if x.revision.gpus and self._budget.is_queued(token_of(x.name))]

    def affordable(self, wanted: Revision, count: int) -> int:
        """Scaling out uses only free GPUs: apps that evicted each other to grow would do little but load models."""
        if not wanted.gpus or wanted.queue:
            return count
        numbers = {wanted.number, *(other.number for other in wanted.others)}
        # One that is being launched is not in the budget yet. If it then has to wait, the next call drops it.
        own = sum(x.revision.number in numbers and not x.leaving for x in self._holding())
        return min(
            count, max(1, wanted.scale.minimum, own + self._budget.spare_gpus(wanted.app.project) // wanted.gpus)
        )

    def holders(self) -> Iterator[Holder]:
        wanted, serving, holding = self._state.wanted, self._state.serving, self._holding()
        yield from (self._holder([replica]) for replica in holding if replica.leaving)
        if wanted is None or serving is None:
            return
        rollout, split = wanted.number != serving.number, {other.number for other in wanted.others}
        staying = [x for x in holding if not x.leaving and not (rollout and x.revision.number == wanted.number)]
        if rollout and any(replica.revision.number == wanted.number for replica in self.waiting()):
            yield from (self._holder([x]) for x in staying if x.revision.number not in split)
            staying = [x for x in staying if x.revision.number in split]
        restarted = {x.revision.number for x in self.waiting()}
        old = [x for x in staying if x.revision.number in restarted and self._state.predates_restart(x.instance)]
        yield from (self._holder([replica]) for replica in old)
        staying = [x for x in staying if x not in old]
        own = str(action_of(wanted.app, "").run_id)
        if not split:
            yield from (self._holder([replica], own) for replica in staying[serving.scale.minimum :])
        elif staying and not wanted.scale.minimum:
            yield self._holder(staying, own)  # The revisions of a traffic split scale to zero together.

    def evict(self, tokens: Collection[str]) -> None:
        for replica in self._replicas.values():
            replica.cordon(token_of(replica.name) in tokens)

    def _holding(self) -> list[Replica]:
        return [x for x in self._replicas.values() if x.revision.gpus and self._budget.is_admitted(token_of(x.name))]

    def _holder(self, replicas: list[Replica], needed_by: str = "") -> Holder:
        since = max(x.serving_since if x.instance.ready else math.inf for x in replicas)
        return Holder(
            tokens=frozenset(token_of(x.name) for x in replicas),
            last_used=max(self._last_used, since),
            busy=bool(self._load.in_flight or self._load.held),
            serving_since=since,
            start_seconds=max(x.start_seconds for x in replicas),
            stopping=all(x.leaving for x in replicas),
            needed_by=needed_by,
        )
