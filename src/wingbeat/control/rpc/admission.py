"""Refuses requests whose fields are too long or cannot be ignored, and words the warnings for the rest."""

from __future__ import annotations

from google.protobuf.message import Message

from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.control.rpc.lengths import check_lengths
from wingbeat.execution.fields import Mode, review


def admit(request: Message, mode: Mode, *stored: Message) -> list[str]:
    """The warnings for `request` and for the `stored` messages that it uses. Raises InvalidRequest, but never for what
    is stored: an earlier release accepted that, and it must keep running."""
    check_lengths(request, *stored)
    accepted = [finding for message in stored for finding in review(message, mode)]
    asked = review(request, mode)
    if refusals := [finding.refusal for finding in asked if finding.refused and finding not in accepted]:
        raise InvalidRequest(". ".join(refusals[:5]))
    return list(dict.fromkeys(finding.warning for finding in (*asked, *accepted)))
