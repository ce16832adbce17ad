"""Who may call: decided before any handler runs, from the connection and the request's headers alone.

This server runs code for whoever reaches it, so on a laptop four doors are shut. A web page cannot reach it through
a rebound name (the Host header must be a name of ours) nor from its own origin (a foreign Origin is refused). Another
user of the same machine cannot (on Linux the kernel says whose the other end of a loopback connection is). And it
does not listen elsewhere than on loopback unless that was asked for in so many words.

On WSL the kernel cannot say who is behind a connection from Windows. Each of its requests needs the token of `wsl.py`.
"""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Iterable, MutableMapping
from typing import Any

from wingbeat.machine.system.accounts import other_users
from wingbeat.machine.system.socket_owners import TCP_TABLES, peer_uid
from wingbeat.network.host_names import HostNames, origin_refusal
from wingbeat.network.host_names import is_loopback as is_loopback
from wingbeat.server.web import wsl
from wingbeat.server.web.own_connections import OwnConnections

Scope = MutableMapping[str, Any]

HEALTH_PATHS = ("/healthz", "/readyz")
NEEDS_TOKEN = (
    "this server runs in WSL, and cannot tell whose connection from Windows this is. Open the Web UI link that "
    "`wingbeat status` prints there, which admits this browser"
)
"""The one refusal of a connection that a request can overcome."""


class ListenRefused(Exception):
    """The address is not a loopback one, and nobody said that this is meant."""


def seen_from_here(host: str) -> str:
    """How URLs for programs of this computer name the address that something listens on."""
    return {"0.0.0.0": "127.0.0.1", "::": "[::1]", "": "127.0.0.1"}.get(host, f"[{host}]" if ":" in host else host)


class Gate:
    """The rules for one server. `extra_hosts` are more names to answer to: `name:port`, or `name` for the server's own
    port and for none, as a proxy in front of it has it."""

    def __init__(
        self,
        *,
        extra_hosts: Iterable[str] = (),
        allow_other_users: bool = False,
        allow_remote: bool = False,
        uid: int | None = None,
    ) -> None:
        self._extra = tuple(name.lower() for name in extra_hosts)
        self._allow_other_users = allow_other_users
        self._allow_remote = allow_remote
        self._uid = uid if uid is not None else (os.getuid() if hasattr(os, "getuid") else -1)
        self._hosts: frozenset[str] = frozenset()
        self._names = HostNames("127.0.0.1")
        self._port = 0
        self._local_only = True
        self._knows_owners = False
        self._own_connections: OwnConnections | None = None
        self._token: wsl.BrowserToken | None = None

    def open(self, host: str, port: int) -> None:
        """Learn where the server listens (after binding, when the port is known)."""
        self._port = port
        self._local_only = is_loopback(host)
        self._names = HostNames(host)
        self._hosts = frozenset(
            [
                *(accepted for name in self._names.names for accepted in self._with_port(name)),
                *self._extra,
                *(f"{name}:{port}" for name in self._extra if ":" not in name.rpartition("]")[2]),
            ]
        )
        self._knows_owners = hasattr(socket, "AF_NETLINK") and any(path.exists() for path in TCP_TABLES)
        if not self._knows_owners and other_users():
            self._own_connections = OwnConnections()
        if self._local_only and (token := wsl.browser_token()):
            self._token = wsl.BrowserToken(token)

    def _with_port(self, name: str) -> tuple[str, ...]:
        name = f"[{name}]" if ":" in name else name
        return (f"{name}:{self._port}", name) if self._port in (80, 443) else (f"{name}:{self._port}",)

    def check_host(self, host: str) -> None:
        """Raises ListenRefused for an address that others can reach, unless that is allowed."""
        if not is_loopback(host) and not self._allow_remote:
            raise ListenRefused(
                f"refusing to listen on {host}: there is no authentication, so anyone who can reach it could run code "
                "as you. Listen on 127.0.0.1, pass --auth, or pass --allow-remote if the network restricts access"
            )

    def refuse_connection(self, peer: Any, local: Any) -> str:
        """Why this connection may not be used, or "". Looked up once a connection."""
        if self._allow_other_users or not (self._knows_owners or self._own_connections):
            return ""
        if self._allow_remote and not self._local_only:
            return ""  # a proxy beside the server, or `kubectl port-forward`; others come by the network anyway
        if not (isinstance(peer, tuple) and isinstance(local, tuple)):
            return ""
        if not is_loopback(peer[0]):
            return "" if self._allow_remote else "only connections from this machine are accepted"
        ends = (peer[0], peer[1]), (local[0], local[1])
        if self._own_connections is None:
            owner = peer_uid(*ends)
        else:
            owner = self._uid if self._own_connections.has(*ends) else None
        if owner == self._uid:
            return ""
        if self._token and owner in (0, None):
            return NEEDS_TOKEN
        who = "of an unknown user" if owner is None else f"of uid {owner}"
        return (
            f"this server belongs to uid {self._uid} and runs code as that user; a process {who} may not use it. Start "
            "your own server, or start this one with --allow-other-users"
        )

    def refuse_request(self, scope: Scope) -> str:
        """Why this request may not be served, or ""."""
        refused = scope.get("state", {}).get("refused", "")
        if refused and not (refused == NEEDS_TOKEN and self._has_token(scope)):
            return str(refused)
        if not self._local_only and scope.get("path") in HEALTH_PATHS:
            return ""  # Load balancers probe with host names of their own.
        hosts = [value for name, value in scope["headers"] if name == b"host"]
        if len(hosts) != 1:
            return f"a request needs exactly one Host header, this one has {len(hosts)}"
        host = hosts[0].decode("latin-1").lower()
        if host not in self._hosts and not self._names.accepts_at_any_port(re.sub(r":[0-9]+\Z", "", host)):
            return (
                f"the host name {host[:200]!r} is not allowed. Use 127.0.0.1:{self._port}, or add the name "
                "with --allow-host"
            )
        return origin_refusal(scope["headers"], host, scope.get("method", ""))

    def _has_token(self, scope: Scope) -> bool:
        return self._token is not None and (self._token.is_in_cookie(scope) or self._token.is_in_link(scope))

    def redirect(self, scope: Scope) -> list[tuple[bytes, bytes]]:
        """The headers of the redirect that answers an admitted request in place of its handler; usually none."""
        if self._token is not None and self._token.is_in_link(scope):
            return self._token.exchange(scope)
        return []
