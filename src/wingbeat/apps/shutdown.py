"""How long a replica may take to shut down, on every back end.

Once it is out of the routing, its requests get the request timeout to finish. It then gets SIGTERM, and the request
timeout again to exit.
"""

from __future__ import annotations

from wingbeat.apps.backend import Timeouts

SHORT_SECONDS = 10.0
"""The least that it gets after SIGTERM, and all that it gets while something waits for it to end."""


def exit_seconds(timeouts: Timeouts, short: float = SHORT_SECONDS) -> float:
    """Between SIGTERM and SIGKILL."""
    return max(timeouts.request or Timeouts().request, short)


def out_of_time(seconds: float, urgency: str = "") -> str:
    """For the app's log. `urgency` says what cut the time short."""
    late = f"its shutdown timed out, {seconds:g} s after SIGTERM"
    if urgency:
        return f"{late}. It gets no longer because {urgency}"
    return f"{late}. If its background work needs longer, raise the request timeout: Timeouts(request=...)"
