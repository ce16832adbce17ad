"""The SDK's remote debuggers, which listen on all of the host's addresses and so cannot run on one machine."""

from __future__ import annotations

from collections.abc import Mapping

DEBUG_VARIABLES = ("_F_E_VS", "_F_E_SSH")
"""Start a web editor without a login, and an SSH server."""
DEBUG_REFUSED = (
    "under `wingbeat up` the debugger would offer a shell as the server's user to the whole network. "
    "Debug in your own terminal instead: flyte run --tracked ..."
)
_TRUE = ("1", "true", "t", "yes", "y", "on")


def debug_variable(variables: Mapping[str, str]) -> str:
    """The name of a variable that turns a debugger on; empty if none does."""
    return next((name for name in DEBUG_VARIABLES if variables.get(name, "").strip().lower() in _TRUE), "")
