"""The failures of a request to Wingbeat's own routes."""

from __future__ import annotations

import contextlib
import json


class RequestError(Exception):
    """A failure in words for the user."""

    def __init__(self, message: str) -> None:
        super().__init__(message)
        self.message = message

    @property
    def advice(self) -> str:
        """The command to run next, if there is one."""
        return ""


class Unreachable(RequestError):
    """The server did not respond, or cannot serve the request now."""


class NotFound(RequestError):
    """The server has no such route, or no such object."""


def server_message(body: bytes) -> str:
    """The message of an error in one of Wingbeat's JSON formats; empty for any other body."""
    with contextlib.suppress(ValueError, RecursionError):
        match json.loads(body):
            case {"error": str(message)} | {"message": str(message)}:
                return message
    return ""
