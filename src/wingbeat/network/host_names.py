"""The host names at which a listener answers. It refuses others, because a web page can rebind its own name to us."""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Iterable
from urllib.parse import urlsplit

LOOPBACK = ("127.0.0.1", "localhost", "::1")
RELAY_HOST = "127.0.0.2"
"""Where a Slurm job's tasks find the API on their node, with the data port next to it. See slurm/node/relay.py."""
EVERYWHERE = ("", "0.0.0.0", "::")


def is_loopback(host: str) -> bool:
    """Whether `host` (a name or an address, as one would bind it) is reachable from this machine only."""
    if host == "localhost":
        return True
    address = _address(host)
    mapped = getattr(address, "ipv4_mapped", None)
    return bool(address and (address.is_loopback or (mapped and mapped.is_loopback)))


def host_name(text: str) -> str:
    """The host of a URL, `HOST:PORT` or `HOST`, in lower case and without brackets. Empty if there is none."""
    if _address(text):
        return text.strip("[]").lower()
    try:
        return urlsplit(text if "://" in text else f"//{text}").hostname or ""
    except ValueError:
        return ""


def origin_refusal(headers: Iterable[tuple[bytes, bytes]], host: str, method: str) -> str:
    """Why a request may come from a page of another origin, or "". A link to `host` may be followed from anywhere."""
    site = mode = b""
    for name, value in headers:
        if name == b"origin":
            origin = value.decode("latin-1").lower()
            if origin not in (f"http://{host}", f"https://{host}"):
                return f"cross-origin requests (from {origin[:200]!r}) are not allowed"
        elif name == b"sec-fetch-site":
            site = value
        elif name == b"sec-fetch-mode":
            mode = value
    if site in (b"cross-site", b"same-site") and not (mode == b"navigate" and method == "GET"):
        return "cross-site requests are not allowed"
    return ""


class HostNames:
    """A listener accepts the loopback names, the address that it `listens` on, and the hosts that the server has
    `advertised`. If other machines can reach it, it also accepts this machine's name and any IP address."""

    def __init__(self, listens: str, advertised: Iterable[str] = ()) -> None:
        remote = not is_loopback(listens)
        own = (*LOOPBACK, "" if listens in EVERYWHERE else listens, socket.gethostname() if remote else "")
        self.names = tuple(dict.fromkeys(filter(None, map(host_name, (*own, *advertised)))))
        self._remote = remote

    def accepts(self, name: str) -> bool:
        return name in self.names or self.accepts_at_any_port(name)

    def accepts_at_any_port(self, name: str) -> bool:
        """An address cannot be rebound, and port forwarding or a NodePort changes both it and the port."""
        return name == RELAY_HOST or (self._remote and (name == "localhost" or _address(name) is not None))


def _address(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(host.strip("[]"))
    except ValueError:
        return None
