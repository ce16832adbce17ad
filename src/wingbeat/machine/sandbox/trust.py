"""The host's certificate authorities, where they lie outside the system's folders."""

from __future__ import annotations

import os

from . import layout

_STORES = (
    "/etc/ssl/certs",
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/pki/tls/cert.pem",
)
"""Where TLS libraries look. Other links in these folders may lead to private keys."""


def linked_stores() -> list[str]:
    """The real paths that a sandbox needs besides `layout.SYSTEM`. SUSE's are in /var/lib/ca-certificates."""
    found = {os.path.realpath(path) for path in _STORES if os.path.exists(path)}
    return sorted(path for path in found if not any(layout.is_below(path, folder) for folder in layout.SYSTEM))
