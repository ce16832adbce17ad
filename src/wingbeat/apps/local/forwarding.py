"""Request headers that apps trust, and that both proxies therefore remove from what a client sends.

The patterns match whole lowercase names, in Python and in Envoy. WSGI and CGI servers read `_` as `-`.
"""

from __future__ import annotations

RESERVED = "x-flyte-user|x-forwarded-prefix|x-script-name".replace("-", "[-_]")
"""Set by Wingbeat alone."""

FORWARDING = (
    "(x-)?forwarded(-.*)?|x-original-(forwarded-for|host)|x-real-ip|(x-|x-cluster-|true-)?client-ip|cf-connecting-ip"
    "|x-(url-)?scheme|front-end-https"
).replace("-", "[-_]")
"""The client's address, host and scheme. A trusted reverse proxy may set them."""


def stripped_headers(*, trusted: bool) -> str:
    """The pattern of the headers to remove from a peer's requests."""
    return RESERVED if trusted else f"{RESERVED}|{FORWARDING}"
