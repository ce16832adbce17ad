"""Which local callers need no key: the owner's processes, and the sandboxes of the app's project.

The kernel knows the user of a connection. A sandbox's is the owner's too, and its source address names its project.
"""

from __future__ import annotations

import hashlib
import re

from wingbeat.machine.system.socket_owners import peer_uid
from wingbeat.network.host_names import is_loopback
from wingbeat.sdk.text import advice

SANDBOXED = r"127\.(12[89]|1[3-9][0-9]|2[0-9][0-9])\.[0-9.]+"
"""Matches the addresses in 127.128.0.0/9."""
CALLER_HEADER = "x-wingbeat-caller"
"""Carries the source address from Envoy's internal listener to its routes, which cannot match on it otherwise."""
CONNECTION_HEADER = "x-wingbeat-connection"
"""Inside Envoy: the connection's id and a semicolon. More follows if the request has passed a reverse proxy."""
PROXY_HEADERS = ("x-forwarded-for", "forwarded")
"""They reveal a reverse proxy that is not a trusted one."""
OTHER_PROJECT = (
    "This app belongs to another project. Its internal address admits only tasks and apps of that project. "
    f"{advice.ADD_APP_KEY()}\n"
)


def caller_address(project: str) -> str:
    """The source address of a project's sandboxes, in 127.128.0.0/9. Running sandboxes rely on it staying the same."""
    number = int.from_bytes(hashlib.sha256(project.encode()).digest()[:8], "big")
    network, last = divmod(number, 254)
    return f"127.{128 + network // 256 % 128}.{network % 256}.{last + 1}"


def is_owners(uid: int | None, peer: tuple[str, int], local: tuple[str, int]) -> bool:
    """Whether a connection is the owner's. `uid` is `Ingress.owner_uid`."""
    return is_loopback(peer[0]) and (uid is None or peer_uid(peer, local) == uid)


def is_admitted(source: str, project: str) -> bool:
    """Whether a connection from the address `source` may reach an app of `project`."""
    return not re.fullmatch(SANDBOXED, source) or source == caller_address(project)
