"""The released `wingbeat.scheduling.claims`, in which booleans said what a claim is charged for."""

from __future__ import annotations

import msgspec

from wingbeat.scheduling import claim
from wingbeat.scheduling.claim import RESOURCES as RESOURCES
from wingbeat.scheduling.claim import Admission as Admission
from wingbeat.scheduling.claim import Amount as Amount
from wingbeat.scheduling.claim import Capacity as Capacity
from wingbeat.scheduling.claim import Kind, Serves
from wingbeat.scheduling.claim import Shortage as Shortage


class Claim(claim.Claim, frozen=True, kw_only=True):
    """A claim whose `kind` follows from the released fields."""

    kind: Kind = claim.SERVER_PROCESS
    bodiless: bool = False
    shared: bool = False
    service: bool = False
    pausable: bool = False
    metered: bool = True

    def __post_init__(self) -> None:
        serves = Serves.POOL if self.shared else Serves.ACTION
        kind = Kind(
            "released",
            Serves.APP if self.service else serves,
            startup=not self.bodiless,
            slots=not self.shared,
            rate=self.metered and not (self.shared or self.service),
            pause=self.pausable,
        )
        msgspec.structs.force_setattr(self, "kind", kind)
