"""How a revision is reached: what of it may change while it runs, and the route to it."""

from __future__ import annotations

from collections.abc import Container

import msgspec

from wingbeat.apps.backend import Revision
from wingbeat.apps.local.dataplane import Route


def reached_like(old: Revision, new: Revision) -> Revision:
    """What runs of the old one, with the reach of the new, and the addresses that it knows."""
    return msgspec.structs.replace(
        old,
        env=new.env,
        grant=new.grant,
        label=new.label,
        hosts=new.hosts,
        public=new.public,
        requires_auth=new.requires_auth,
        keys=new.keys,
        sticky=new.sticky,
        preflights=new.preflights,
        scale=new.scale,
        timeouts=new.timeouts,
        shares=new.shares,
        others=new.others,
        fallback=new.fallback,
        restart=new.restart,
    )


def parts(main: int, wanted: Revision | None) -> dict[int, int]:
    """The revisions that requests go to beside `main`, and the percentage of each; 0 is by a tag alone."""
    result: dict[int, int] = {}
    for share in wanted.shares if wanted else ():
        if share.revision != main:
            result[share.revision] = result.get(share.revision, 0) + share.percent
    return result


def tagged(main: int, wanted: Revision | None) -> set[int]:
    """The revisions beside `main` that have a URL of their own, where no other may respond for them."""
    return {share.revision for share in (wanted.shares if wanted else ()) if share.tag} - {main}


def route_of(revision: Revision, *, stopped: bool, wanted: Revision | None = None, down: Container[int] = ()) -> Route:
    """The route to the revision that serves. `wanted` is the newest one, which says who else gets requests. Those that
    are `down` keep only their tags."""
    shares = [
        msgspec.structs.replace(share, percent=0)
        if share.revision == revision.number or share.revision in down
        else share
        for share in (wanted or revision).shares
    ]
    return Route(
        app=revision.app,
        label=revision.label,
        revision=revision.number,
        shares=tuple(share for share in shares if share.percent or share.tag),
        hosts=revision.hosts,
        public=revision.public,
        requires_auth=revision.requires_auth,
        keys=revision.keys,
        sticky=revision.sticky,
        stopped=stopped,
        h2c=revision.h2c,
        timeouts=revision.timeouts,
        max_concurrency=revision.scale.limit,
        act_as_caller=revision.act_as_caller,
        preflights=revision.preflights,
    )
