"""Reading logs, wherever they are: one line type, and one interface over files, pods and archives.

| Module | Content |
|---|---|
| `base` | `LogLine`, and `Log` with `read`, `follow` and `page` |
| `files`, `seek`, `folder` | The files of one machine |
| `pods`, `shared` | A container's log, and one action's part of a shared one. `pods` needs `wingbeat[kubernetes]`. |
| `archive` | Copies in the storage |
| `launches`, `replicas` | Several logs as one: an attempt's launches in order, an app's replicas by time |
"""

from wingbeat.logs.base import Cursor, Log, LogLine, LogUnavailable, Page, PageRequest
from wingbeat.logs.sources import AttemptLogs, LogSource, NoLogs, open_log

__all__ = [
    "AttemptLogs",
    "Cursor",
    "Log",
    "LogLine",
    "LogSource",
    "LogUnavailable",
    "NoLogs",
    "Page",
    "PageRequest",
    "open_log",
]
