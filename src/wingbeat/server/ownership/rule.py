"""Who may use a place. Pure. docs/operations/ownership.md describes the same cases for operators."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from msgspec.structs import replace

from wingbeat.server.ownership.record import UNKNOWN, Owner, Record


@dataclass(frozen=True, kw_only=True)
class Claim:
    """What an installation knows about itself and one place."""

    me: Owner
    place: str
    seen: Record | None = None
    """The record that it last saw there."""
    starting: bool = True
    """False once this process owns the place. It then never replaces another owner, or two would take turns."""
    take_over: str = ""
    private: bool = False
    """The place is inside its data folder."""
    shareable: bool = True
    """False for a database."""
    upgraded: bool = False
    """Its database is from before owner records, and has claimed nothing yet."""
    restored: bool = False
    """No server has run in its data folder."""
    is_gone: Callable[[Owner], bool] = lambda owner: False
    """Whether that owner certainly no longer exists."""


def first_record(claim: Claim, *, has_data: bool, new: bool) -> Record:
    """For a place without a record. A `new` installation cannot have written the data that is there."""
    if claim.private or not has_data:
        return Record(place=claim.place, owners=(claim.me,))
    return Record(place=claim.place, owners=(claim.me, UNKNOWN) if new else (claim.me,), verified=False)


def decide(claim: Claim, record: Record) -> Record | None:
    """The record with which the installation may use the place, or None if it may not."""
    me, seen = claim.me, claim.seen
    alone = Record(place=claim.place, owners=(me,), epoch=record.epoch + 1)
    if claim.starting and record.token in claim.take_over.split("-"):
        return alone
    if mine := record.entry(me.home):
        if claim.starting or mine.started < me.started:
            return _replacing(claim, record, mine)
        # File locks do not reach other hosts on every file system. Of two servers in one folder, the newer stays.
        return record if mine.started == me.started else None
    if claim.starting:
        copies = [owner for owner in record.owners if owner.installation == me.installation]
        came_along = claim.private and (seen is None or any(owner.folder == me.folder for owner in copies))
        if copies and (came_along or record.place != claim.place):
            return alone  # The record was copied with the data, and is about the original place.
        for owner in record.owners if claim.upgraded else copies:
            if claim.is_gone(owner):
                return replace(_replacing(claim, record, owner), epoch=record.epoch + 1)
    # Unless it was replaced, an earlier user of the place is missing only because the record is newer than its use.
    used_it = seen is not None and seen.entry(me.home) is not None and record.epoch <= seen.epoch
    if claim.shareable and (used_it or (claim.starting and claim.upgraded and not claim.restored)):
        owners = (*(owner for owner in record.owners if owner != UNKNOWN), me)
        return replace(record, owners=owners, epoch=max(record.epoch, seen.epoch if seen else 0), verified=False)
    return None


def _replacing(claim: Claim, record: Record, old: Owner) -> Record:
    owners = tuple(claim.me if owner == old else owner for owner in record.owners)
    return replace(record, place=claim.place, owners=owners)
