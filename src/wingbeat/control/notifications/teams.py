"""Microsoft Teams Workflows webhooks accept any JSON, but post only Adaptive Cards."""

from __future__ import annotations

import json
import re

_WORKFLOW_URL = re.compile(r"/workflows/[^/]+/triggers/manual/paths/invoke")


def for_receiver(url: str, body: bytes) -> bytes:
    """Add a card to a plain message for a Workflows URL. Its own fields stay, since a custom flow may read them."""
    if not _WORKFLOW_URL.search(url):
        return body
    try:
        message = json.loads(body)
    except ValueError:
        return body
    if not isinstance(message, dict) or set(message) - {"title"} != {"text"}:
        return body
    lines = [message.get("title"), *str(message["text"]).splitlines()]
    blocks = [{"type": "TextBlock", "text": line, "wrap": True} for line in lines if line]
    card = {"type": "AdaptiveCard", "version": "1.2", "body": blocks}
    attachment = {"contentType": "application/vnd.microsoft.card.adaptive", "content": card}
    return json.dumps({**message, "type": "message", "attachments": [attachment]}).encode()
