"""What can be said about who gets the requests of an app."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from wingbeat.apps.backend import Share
from wingbeat.apps.names import MAX_LABEL, MAX_UNIQUE_LABEL, is_label
from wingbeat.control.rpc.errors import InvalidRequest

MAX_TAG = MAX_LABEL - MAX_UNIQUE_LABEL - 1


def check(name: str, shares: Sequence[Share], kept: Collection[int]) -> None:
    """Raises InvalidRequest for shares that the app called `name`, with these revisions, cannot have."""
    there = ", ".join(map(str, sorted(kept)))
    for share in shares:
        if share.revision not in kept:
            raise InvalidRequest(f"the app {name!r} has no revision {share.revision}; available: {there}")
        if not 0 <= share.percent <= 100 or not (share.percent or share.tag):
            raise InvalidRequest(f"revision {share.revision} would get {share.percent} %; give it 1 to 100, or a tag")
        if share.tag and (len(share.tag) > MAX_TAG or not is_label(share.tag)):
            raise InvalidRequest(
                f"{share.tag[:40]!r} is not a valid tag: use up to {MAX_TAG} lowercase letters, digits and '-', "
                "beginning with a letter, as in --tag preview=4"
            )
    total = sum(share.percent for share in shares)
    if total > 100:
        raise InvalidRequest(f"the traffic percentages add up to {total} %, more than 100")
    tags = [share.tag for share in shares if share.tag]
    if len(set(tags)) < len(tags):
        raise InvalidRequest("a tag cannot point to two revisions")
    parts = [share.revision for share in shares if share.percent]
    if len(set(parts)) < len(parts):
        raise InvalidRequest("a revision can appear only once in a traffic split")
