"""The variable, file and message through which the server and a task's replay hooks communicate."""

LAUNCH_VARIABLE = "_WINGBEAT_LAUNCH"
"""Turns the hooks on. A JSON object with the fields of `Options` in past.py."""
STATUS_FILE = "suspension.json"
"""Beside the attempt's outputs: what a suspended task waits for. The server removes it before each launch."""
MAX_WAITS = 5000
"""A task that waits for more actions is not suspended, because their names are stored in its TaskAction."""
DIFFERENCE_KEY = "wingbeat.dev/replay-difference"
"""In the JSON state of `StateService.Put`: an object with the `attempt` and the `message` for an event."""
