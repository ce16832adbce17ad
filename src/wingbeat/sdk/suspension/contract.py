"""The variables and files through which the server and a task that may suspend itself communicate."""

AFTER_VARIABLE = "_WINGBEAT_SUSPEND_SECONDS"
REPLAY_VARIABLE = "_WINGBEAT_REPLAY"
"""Set if an earlier launch of this attempt was suspended."""
STATUS_FILE = "suspension.json"
"""Beside the attempt's outputs. The server removes it before each launch."""
HISTORY_FILE = "replay.json"
"""Beside the attempt's outputs. Only the task reads it."""
MAX_WAITS = 5000
"""A task that waits for more actions is not suspended, because their names are stored in its TaskAction."""
