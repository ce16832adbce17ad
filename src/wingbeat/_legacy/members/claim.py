"""The booleans that released callers read from the claims of a budget."""

from __future__ import annotations

from wingbeat.scheduling.claim import Claim, Serves

for _name, _read in {
    "bodiless": lambda claim: not claim.kind.startup,
    "shared": lambda claim: claim.kind.serves is Serves.POOL,
    "service": lambda claim: claim.kind.serves is Serves.APP,
    "pausable": lambda claim: claim.kind.pause,
    "metered": lambda claim: claim.kind.rate,
}.items():
    setattr(Claim, _name, property(_read))
