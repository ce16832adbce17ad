"""TaskActions as the API server has them: names, labels, bodies, patches. Pure.

The object name is Flyte's `<run>-<action>`, which is ambiguous (and the same for runs of one name in two projects).
So a name belongs to whoever took it first, which its spec tells; the next identity gets one with a hash of its own.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Sequence
from typing import Any

import msgspec

from wingbeat.kubernetes import Resource
from wingbeat.resources import ActionEvent, ActionId, ObjectMeta, TaskAction, TaskActionStatus
from wingbeat.resources.crd import GROUP, PLURAL, VERSION
from wingbeat.resources.taskaction import (
    API_VERSION,
    KIND,
    LABEL_ACTION,
    LABEL_DOMAIN,
    LABEL_ORG,
    LABEL_PROJECT,
    LABEL_RUN,
)
from wingbeat.resources.unknown_fields import note_unknown_fields
from wingbeat.stores.protocol import MetadataPatch, Selector
from wingbeat.stores.selection import owner_uid_of

TASKACTIONS = Resource(GROUP, VERSION, PLURAL)
LABEL_OWNER = "wingbeat.dev/owner"
"""The uid of the parent's object, so that the API server finds the children of one parent."""
MESSAGE_LIMIT = 32768
"""Characters that a condition's message may have."""

_NAME = re.compile(r"[a-z0-9]([-a-z0-9.]*[a-z0-9])?")
_NOT_NAME = re.compile(r"[^a-z0-9]+")
_LABEL = re.compile(r"([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?")
_LONGEST_HASHED = 61
"""So that a pod's name, which adds the attempt, still fits into a label and a host name."""


def object_names(id: ActionId) -> tuple[str, ...]:
    """The names that the object of `id` may have, in the order in which they are tried."""
    place = "\0".join((id.org, id.project, id.domain, id.run, id.action))
    digest = hashlib.sha256(place.encode()).hexdigest()[:8]
    plain = id.object_name
    readable = _NOT_NAME.sub("-", plain.lower()).strip("-")[: _LONGEST_HASHED - 9].rstrip("-")
    hashed = f"{readable}-{digest}" if readable else digest
    return (plain, hashed) if len(plain) <= 253 and _NAME.fullmatch(plain) else (hashed,)


# -- bodies ----------------------------------------------------------------------------------------------------------


def creation(action: TaskAction, name: str, namespace: str) -> bytes:
    """The body that creates `action`. What the API server sets is left out; a status begins empty."""
    given, id = action.metadata, action.id
    places = {LABEL_PROJECT: id.project, LABEL_DOMAIN: id.domain, LABEL_RUN: id.run, LABEL_ACTION: id.action}
    labels = {label: value for label, value in places.items() if _LABEL.fullmatch(value)}
    labels |= {LABEL_ORG: id.org, **given.labels}
    labels.pop(LABEL_OWNER, None)
    if owner := owner_uid_of(action):
        labels[LABEL_OWNER] = owner
    metadata: dict[str, Any] = {
        "name": name,
        "namespace": namespace,
        "labels": labels,
        "annotations": given.annotations,
        "finalizers": given.finalizers,
        "ownerReferences": [
            {"apiVersion": each.api_version, "kind": each.kind, **msgspec.to_builtins(each)}
            for each in given.owner_references
        ],
    }
    return msgspec.json.encode(
        {"apiVersion": API_VERSION, "kind": KIND, "metadata": metadata, "spec": msgspec.to_builtins(action.spec)}
    )


def metadata_patch(
    patch: MetadataPatch, version: str, old: ObjectMeta | None = None, new: ObjectMeta | None = None
) -> bytes:
    """The merge patch for a change of metadata of the object at `version`. Finalizers are replaced as a whole: `old`
    and `new` are needed where they change."""
    body: dict[str, Any] = {"resourceVersion": version}
    if patch.labels:
        body["labels"] = patch.labels
    if patch.annotations:
        body["annotations"] = patch.annotations
    if old is not None and new is not None and old.finalizers != new.finalizers:
        body["finalizers"] = new.finalizers
    return msgspec.json.encode({"metadata": body})


_STATUS_FIELDS = {field.encode_name: None for field in msgspec.structs.fields(TaskActionStatus)}


def status_patch(status: TaskActionStatus, version: str, undelivered: Sequence[ActionEvent]) -> bytes:
    """The merge patch that replaces the whole status if the object is still at `version`."""
    body: dict[str, Any] = {**_STATUS_FIELDS, **msgspec.to_builtins(status)}
    for condition in body["conditions"] or ():
        # Required by the custom resource, and left out by our encoder where they are empty.
        condition["reason"] = condition.get("reason", "")
        condition["message"] = condition.get("message", "")[:MESSAGE_LIMIT]
    if status.error_state is not None:
        body["errorState"] = {"code": None, "kind": None, "message": None, **body["errorState"]}
    if undelivered:
        body["stateJson"] = with_events(status.state_json, undelivered)
    # An object without a status is another one than an object with an empty one.
    told = body if any(value is not None for value in body.values()) else None
    return msgspec.json.encode({"metadata": {"resourceVersion": version}, "status": told})


# -- undelivered events ----------------------------------------------------------------------------------------------
# They are the last member of the JSON object in `status.stateJson`, a text that Flyte's executor never reads.

_MEMBER = '"undelivered":'
_TEXT = '{"text":'
_events_decoder = msgspec.json.Decoder(list[ActionEvent])


def _is_object(text: str) -> bool:
    try:
        msgspec.json.decode(text, type=dict[str, msgspec.Raw])
    except ValueError:
        return False
    return text.startswith("{") and text.endswith("}")


def with_events(text: str, events: Sequence[ActionEvent]) -> str:
    if not _is_object(text):
        text = f"{_TEXT}{msgspec.json.encode(text).decode()}}}"
    begin = text[:-1]
    comma = "" if begin == "{" else ","
    return f"{begin}{comma}{_MEMBER}{msgspec.json.encode(events).decode()}}}"


def without_events(text: str) -> tuple[str, list[ActionEvent]]:
    """The text as it was, and the events that were put into it."""
    at = text.rfind(_MEMBER)
    if at < 0:
        return text, []
    try:
        events = _events_decoder.decode(text[at + len(_MEMBER) : -1])
    except msgspec.MsgspecError:
        return text, []
    begin = text[:at].removesuffix(",")
    if begin.startswith(_TEXT):
        return msgspec.json.decode(begin[len(_TEXT) :], type=str), events
    return begin + "}", events


_decoder = msgspec.json.Decoder(TaskAction)


def decode(data: bytes | msgspec.Raw) -> tuple[TaskAction, list[ActionEvent]]:
    """An object of the API server, and the events that its status carries."""
    action = _decoder.decode(data)
    note_unknown_fields(action, data)
    text, events = without_events(action.status.state_json)
    if events:
        action.status.state_json = text
    return action, events


# -- selection -------------------------------------------------------------------------------------------------------


def label_selector(selector: Selector) -> str:
    """The part of a selector that the API server can decide; `matches_place` decides the rest. Every object has the
    labels of its place, ours and those that Flyte's own services made."""
    parts = [f"{label}={value}" for label, value in selector.labels]
    parts.extend(selector.has_labels)
    run = selector.run or (selector.parent.run_id if selector.parent else None)
    if run is not None:
        places = ((LABEL_PROJECT, run.project), (LABEL_DOMAIN, run.domain), (LABEL_RUN, run.run))
        parts.extend(f"{label}={value}" for label, value in places if value and _LABEL.fullmatch(value))
    return ",".join(parts)
