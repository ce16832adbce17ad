"""Outputs that a task stored while it was terminated may be incomplete, and so may all that its callers make of them.

None of them is cached, and each has an `IncompleteOutputs` event, which keeps a recovery from reusing it.
"""

from __future__ import annotations

import contextlib
import datetime as dt

from msgspec.structs import replace

from wingbeat.engine.tracking import Tracker
from wingbeat.plugins import Transition
from wingbeat.resources import Reason, TaskAction
from wingbeat.resources.event_data import IncompleteOutputs
from wingbeat.stores import MetadataPatch, NotFound, Store

ANNOTATION_INCOMPLETE = "wingbeat.dev/incomplete-outputs"
"""`UID/ACTION`: the action with that UID has a terminated descendant. Children inherit annotations, hence the UID."""


async def pass_on(
    store: Store, tracker: Tracker, action: TaskAction, success: Transition, now: dt.datetime
) -> Transition:
    """`success`, with a warning if a descendant was terminated. Call it before the success is stored or cached: it
    marks the parent, which must not get the result first."""
    latest = tracker.informer.get(action.id) or action
    uid, _, terminated = latest.metadata.annotations.get(ANNOTATION_INCOMPLETE, "").partition("/")
    if terminated and uid == action.metadata.uid:
        message = (
            f"the outputs may be incomplete and are not cached, because action {terminated} below it was terminated "
            "and may have returned early"
        )
        warning = Reason(message, now, warning=True, data=IncompleteOutputs())
        success = replace(success, cacheable=False, reasons=(*success.reasons, warning))
    else:
        terminated = action.id.action
    if not success.cacheable and (parent := action.parent_id and tracker.informer.get(action.parent_id)):
        patch = MetadataPatch(annotations={ANNOTATION_INCOMPLETE: f"{parent.metadata.uid}/{terminated}"})
        with contextlib.suppress(NotFound):
            tracker.informer.observe(await store.patch(parent.id, patch))
    return success
