"""The task cache: outputs of earlier executions, by cache key and scope."""

from wingbeat.catalog.outputs import OutputCatalog

__all__ = ["OutputCatalog"]
