"""What the follower needs of a connection. Commands have one of their own, and scripts use the SDK's."""

from __future__ import annotations

import contextlib
import json
import re
from typing import Any, Protocol

_SUGGESTED_FLYTE = re.compile(
    r"(?:(?<=: )|(?<=then ))flyte(?= (?:abort|create|delete|deploy|get|rerun|run|serve|signal|update) )"
)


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

    def flyte(self, *words: str) -> str:
        """A `flyte` command for the run's server and project."""

    @property
    def flyte_command(self) -> str:
        """The program, with the options that select the run's server."""


def with_server(message: str, flyte_command: str) -> str:
    """Makes the `flyte` commands that a message of the server suggests work here, where `flyte` may have no
    configuration. The server cannot know that, so it writes them without options, after a colon or "then"."""
    return _SUGGESTED_FLYTE.sub(lambda _: flyte_command, message)
