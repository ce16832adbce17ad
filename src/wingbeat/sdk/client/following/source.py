"""What the follower needs of a connection. Commands have one of their own, and scripts use the SDK's."""

from __future__ import annotations

from typing import Any, Protocol

from ...text.commands import Selection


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
