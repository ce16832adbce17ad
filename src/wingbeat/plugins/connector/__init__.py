"""Tasks that an external service runs, reached through Flyte's connector servers."""

from wingbeat.plugins.connector.client import Connectors
from wingbeat.plugins.connector.plugin import ConnectorPlugin

__all__ = ["ConnectorPlugin", "Connectors"]
