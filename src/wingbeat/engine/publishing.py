"""The artifacts of a success are published before it is cached or persisted, so that nobody uses outputs whose
artifact was refused."""

from __future__ import annotations

from typing import Protocol

from msgspec.structs import replace

from wingbeat.plugins import Transition
from wingbeat.resources import ErrorInfo, ErrorKind, PluginPhase, TaskAction


class NotPublished(Exception):
    """None of the action's artifacts was published, and a retry would not change that."""


class Publish(Protocol):
    async def __call__(self, action: TaskAction, output_uri: str, *, cached: bool) -> None:
        """Publish the artifacts among the outputs below `output_uri`. It is called again after a crash.
        Raises NotPublished; after any other exception, the reconcile is retried."""


async def published(publish: Publish, action: TaskAction, success: Transition, *, cached: bool = False) -> Transition:
    """`success`, or a failure that is not retried."""
    try:
        await publish(action, success.output_uri, cached=cached)
    except NotPublished as error:
        refusal = ErrorInfo(message=str(error), code="ArtifactNotPublished", kind=ErrorKind.USER)
        return replace(success, phase=PluginPhase.PERMANENT_FAILURE, error=refusal, output_uri="")
    return success
