"""Calls to addresses that users name."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any

import pyqwest

WEBHOOK_SECONDS = 10.0


class WebhookFailed(Exception):
    """In words for people."""


async def call_webhook(url: str, headers: Mapping[str, str], body: bytes, method: str = "POST") -> None:
    """One try. Raises WebhookFailed."""
    if not url.startswith(("http://", "https://")):
        raise WebhookFailed("not an http(s) URL")
    try:
        async with asyncio.timeout(WEBHOOK_SECONDS):
            answer = await pyqwest.Client().execute(method, url, headers, body)
    except TimeoutError:
        raise WebhookFailed(f"no response within {WEBHOOK_SECONDS:g} s") from None
    except Exception as error:
        # The client tells the whole chain of causes; the last one is what helps.
        raise WebhookFailed(str(error).rpartition("error: ")[2] or type(error).__name__) from error
    if answer.status >= 300:
        raise WebhookFailed(f"it returned status {answer.status}")


def with_texts(value: Any, change: Callable[[str], str]) -> Any:
    """JSON with `change` made to every text in it. Whole numbers stay whole: a protobuf struct has only floats."""
    if isinstance(value, str):
        return change(value)
    if isinstance(value, dict):
        return {key: with_texts(each, change) for key, each in value.items()}
    if isinstance(value, list):
        return [with_texts(each, change) for each in value]
    if isinstance(value, float) and value.is_integer():
        return int(value)
    return value
