"""What a failed request to an object store means: an outage, which passes by itself, or a refusal. Pure.

obstore has types only for some statuses, and for none in a listing, so the text of its errors decides.
"""

from __future__ import annotations

import re
from typing import NamedTuple

_STATUS = re.compile(r"status code: ([0-9]{3})\b ?([A-Za-z ]*)")
_ERROR_CODE = re.compile(r"<Code>(\w+)</Code>")
_PASSING_STATUSES = (408, 429)
_NOT_IMPLEMENTED = 501
_PASSING_CODES = ("RequestTimeout", "Throttling", "IDPCommunicationError", "InternalError", "SlowDown")
"""S3 sends the first with status 400, and STS the next two when credentials are renewed. S3 sends the last two also
with 200, after it has begun to answer a copy."""
_URL = re.compile(r"\w+://\S+")
_NO_RESPONSE = (
    ("connection refused", re.compile(r"connection ?refused", re.IGNORECASE)),
    ("unknown host", re.compile(r"dns error")),
    ("timed out", re.compile(r"timed ?out|kind: Timeout|(read|connect) timeout", re.IGNORECASE)),
    ("connection failed", re.compile(r"HTTP error|error sending request|response body|connect", re.IGNORECASE)),
)
"""The first match decides."""


class StoreAnswer(NamedTuple):
    """How a request failed."""

    passes: bool
    """Whether the same request is likely to succeed later without anyone's help."""
    brief: str
    """Such as `503 SlowDown`. It has no times or request ids, so it is the same for each try."""


def classify(error: Exception) -> StoreAnswer:
    """Only timeouts, connection errors and the statuses 408, 429 and 5xx other than 501 pass."""
    text = str(error)
    if is_odd_key(error):  # Its text has the key, which may hold any words.
        return StoreAnswer(False, "a key that cannot be listed")
    code = found[1] if (found := _ERROR_CODE.search(text)) else ""
    if found := _STATUS.search(text):
        status = int(found[1])
        is_server_error = status >= 500 and status != _NOT_IMPLEMENTED
        passes = is_server_error or status in _PASSING_STATUSES or code in _PASSING_CODES
        return StoreAnswer(passes, f"{status} {code or found[2]}".strip())
    if code:
        return StoreAnswer(code in _PASSING_CODES, code)
    without_urls = _URL.sub("", text)
    for brief, pattern in _NO_RESPONSE:
        if pattern.search(without_urls):
            return StoreAnswer(True, brief)
    return StoreAnswer(isinstance(error, TimeoutError | ConnectionError), type(error).__name__)


def is_odd_key(error: Exception) -> bool:
    """Whether a listing met a key that S3 allows and obstore does not: one with a control character, or with an
    element that is empty, `.` or `..`. The whole listing then fails."""
    return "Encountered object with invalid path" in str(error)
