"""The SQL store, which keeps TaskActions in SQLite or PostgreSQL with the semantics of the Kubernetes API."""

from wingbeat.stores.sql.objects import TOPIC, Change, Objects
from wingbeat.stores.sql.store import SqlStore

__all__ = ["TOPIC", "Change", "Objects", "SqlStore"]
