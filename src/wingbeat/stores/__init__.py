"""TaskAction stores: the protocol, and a subpackage for each implementation."""

from wingbeat.stores.cache import Informer
from wingbeat.stores.protocol import (
    AlreadyExists,
    Conflict,
    Expired,
    ListPage,
    MetadataPatch,
    NotFound,
    Selector,
    Store,
    StoreError,
    Unavailable,
    WatchEvent,
    WatchType,
)
from wingbeat.stores.selection import EVERYTHING
from wingbeat.stores.sql import SqlStore
from wingbeat.stores.workqueue import Clock, Priority, QueueClosed, WorkQueue

__all__ = [
    "EVERYTHING",
    "AlreadyExists",
    "Clock",
    "Conflict",
    "Expired",
    "Informer",
    "ListPage",
    "MetadataPatch",
    "NotFound",
    "Priority",
    "QueueClosed",
    "Selector",
    "SqlStore",
    "Store",
    "StoreError",
    "Unavailable",
    "WatchEvent",
    "WatchType",
    "WorkQueue",
]
