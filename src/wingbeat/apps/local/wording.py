"""What whoever asks for an app is told in place of its answer, by any data plane."""

from __future__ import annotations

from pathlib import Path

from wingbeat.apps.backend import AppId
from wingbeat.sdk.text import advice

NOBODY = f"There is no app at this address; {advice.LIST_ALL_APPS()}\n"
KEY_NEEDED = "This app requires an API key. Send the header `Authorization: Bearer <key>`.\n"
KEY_PAGE = Path(__file__).with_name("key.html").read_text()
"""For browsers: asks for the key, and has it kept in a cookie."""
KEY_COOKIE = "wingbeat-app-key"
KEY_HEADER = "x-wingbeat-key"
"""For a Wingbeat key beside the app's own `Authorization`."""
OTHER_ORIGIN = "A page of another origin needs an API key for this app.\n"
NOT_BY_PATH = (
    "Browsers can open this app only at its own host name, because by path all apps share one origin. The server needs "
    "apps_domain for that, or apps_path_logins if all projects trust each other. Programs can send an API key here.\n"
)
OTHER_USER = "This port belongs to another user.\n"
READABLE_ANYWHERE = {"access-control-allow-origin": "*"}
"""Lets a page of another origin see why it was refused. Browsers do not honour `*` for requests with cookies."""


def stopped_text(app: AppId) -> str:
    return f"The app {app} is stopped; {advice.START_APP(app, app=app.name)}\n"


def port_taken(port: int) -> str:
    return (
        f"Apps cannot be served on port {port}: it is in use by another program. Choose another with the server "
        "option --apps-port PORT"
    )
