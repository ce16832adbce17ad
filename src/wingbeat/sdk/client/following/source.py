"""What the follower needs of a connection. Commands have one of their own, and scripts use the SDK's."""

from __future__ import annotations

import contextlib
import json
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:  # Pods get this file, and need none of that.
    from ...text.commands import Selection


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


class RunSource(Protocol):
    """One run on a server."""

    @property
    def name(self) -> str: ...

    @property
    def url(self) -> str: ...

    def get(self, resource: str, **query: object) -> Any:
        """The JSON of one of the run's routes below /wingbeat/v1. Raises RequestError."""

    def reconnect(self) -> None:
        """Called before each new try after a failed request."""

    def missing(self) -> Exception:
        """The reason for a response of 404."""

    @property
    def selection(self) -> Selection:
        """For commands about the run's server, project and domain."""
