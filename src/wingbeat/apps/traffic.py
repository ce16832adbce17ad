"""What can be said about who gets the requests of an app."""

from __future__ import annotations

from collections.abc import Collection, Sequence

import msgspec

from wingbeat.apps.backend import Share
from wingbeat.apps.names import MAX_LABEL, MAX_UNIQUE_LABEL, is_label, tag_label
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.execution.discovery import is_alias

MAX_TAG = MAX_LABEL - MAX_UNIQUE_LABEL - 1


def _tag_problem(tag: str, label: str) -> str:
    """Why the app with this label cannot have the tag, and what to do. Empty if it can."""
    tagged = tag_label(tag, label)
    if len(tagged) > MAX_LABEL:
        room = len(tag) - (len(tagged) - MAX_LABEL)
        remedy = f"use a tag of at most {room} characters, or " if room > 0 else ""
        return f"{tagged!r} exceeds the {MAX_LABEL} characters of a DNS label; {remedy}give the app a shorter name"
    if is_alias(tagged):
        return f"{tagged!r} has a form that is reserved for service discovery; use another tag"
    return ""


def without_unusable_tags(shares: Sequence[Share], label: str) -> tuple[Share, ...]:
    """Stored shares, with their percentages, but without tags that `check` refuses and earlier releases accepted.
    One such tag makes Knative reject the app's whole Route."""
    usable = [
        msgspec.structs.replace(share, tag="") if share.tag and _tag_problem(share.tag, label) else share
        for share in shares
    ]
    return tuple(share for share in usable if share.percent or share.tag)


def check(name: str, shares: Sequence[Share], kept: Collection[int], *, label: str = "") -> None:
    """Raises InvalidRequest for shares that the app called `name`, with these revisions and label, cannot have."""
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
        if share.tag and (problem := _tag_problem(share.tag, label)):
            raise InvalidRequest(f"the app {name!r} cannot have the tag {share.tag!r}: {problem}")
    total = sum(share.percent for share in shares)
    if total > 100:
        raise InvalidRequest(f"the traffic percentages add up to {total} %, more than 100")
    tags = [share.tag for share in shares if share.tag]
    if len(set(tags)) < len(tags):
        raise InvalidRequest("a tag cannot point to two revisions")
    parts = [share.revision for share in shares if share.percent]
    if len(set(parts)) < len(parts):
        raise InvalidRequest("a revision can appear only once in a traffic split")
