"""The database layer: connections, group commit through one writer, migrations, and action records."""

from wingbeat.database.errors import CorruptDatabase, NewerDatabase, RecordNotFound
from wingbeat.database.factory import open_database
from wingbeat.database.group import RESYNC
from wingbeat.database.memo import Memo
from wingbeat.database.protocol import Connection, Database, DatabaseUnavailable
from wingbeat.database.queries import COLUMNS, BadQuery, Filter, FilterFunction, Order, RecordQuery
from wingbeat.database.records import (
    TOPIC,
    RecordChange,
    Records,
    add_remark,
    apply_events,
    artifacts_due,
    describe_record,
    get_blob,
    get_record,
    insert_record,
    list_attempts,
    list_records,
    put_blob,
    remove_record,
    renew_record,
    set_abort,
    set_artifacts_done,
    set_heard,
    set_wait_reason,
)
from wingbeat.database.removals import pending, remove_run, remove_unused_blobs, removed, run_ends

RECORDS_TOPIC = TOPIC

__all__ = [
    "COLUMNS",
    "RECORDS_TOPIC",
    "RESYNC",
    "BadQuery",
    "Connection",
    "CorruptDatabase",
    "Database",
    "DatabaseUnavailable",
    "Filter",
    "FilterFunction",
    "Memo",
    "NewerDatabase",
    "Order",
    "RecordChange",
    "RecordNotFound",
    "RecordQuery",
    "Records",
    "add_remark",
    "apply_events",
    "artifacts_due",
    "describe_record",
    "get_blob",
    "get_record",
    "insert_record",
    "list_attempts",
    "list_records",
    "open_database",
    "pending",
    "put_blob",
    "remove_record",
    "remove_run",
    "remove_unused_blobs",
    "removed",
    "renew_record",
    "run_ends",
    "set_abort",
    "set_artifacts_done",
    "set_heard",
    "set_wait_reason",
]
