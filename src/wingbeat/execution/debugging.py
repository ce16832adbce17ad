"""The SDK's remote debuggers. Its editor is served through the app ingress; see docs/tasks/debugging.md."""

from __future__ import annotations

import hmac
from collections.abc import Mapping, Sequence

from wingbeat.resources import Reason, RunId
from wingbeat.resources.event_data import Editor, SystemFailure

EDITOR_VARIABLE, SSH_VARIABLE = "_F_E_VS", "_F_E_SSH"
DEBUG_VARIABLES = (EDITOR_VARIABLE, SSH_VARIABLE)
"""Start a web editor without a login, and an SSH server. Both listen on all of the host's addresses."""
DEBUG_REFUSED = (
    "under `wingbeat up` this debugger would offer a shell as the server's user to the whole network. Start a plain, "
    "non-reusable task with --debug, or debug in your own terminal with --tracked"
)
EDITOR_READY = "the debugger is ready; the task starts when you choose Resume Task in the editor"
_TRUE = ("1", "true", "t", "yes", "y", "on")


def debug_variable(variables: Mapping[str, str], among: Sequence[str] = DEBUG_VARIABLES) -> str:
    """The name of a variable that turns a debugger on; empty if none does."""
    return next((name for name in among if variables.get(name, "").strip().lower() in _TRUE), "")


def editor_password(key: bytes, run: RunId) -> str:
    """Only the ingress and the task know it, so the editor's own port is of no use to anyone else."""
    return hmac.digest(key, f"{run.org}/{run.project}/{run.domain}/{run.run}".encode(), "sha256").hex()


def editor_address(events: Sequence[Reason]) -> str:
    """From the events of a running attempt. Empty if its current launch has no editor."""
    last = next((each.data for each in reversed(events) if isinstance(each.data, Editor | SystemFailure)), None)
    return last.address if isinstance(last, Editor) else ""
