"""Artifacts: named, versioned values that tasks and users publish. A new version can trigger runs."""

from wingbeat.control.artifacts.api import ArtifactApi
from wingbeat.control.artifacts.publisher import Publisher

__all__ = ["ArtifactApi", "Publisher"]
