"""Which app an address belongs to. One address has one owner, whoever came first; it is decided in the transaction that
writes the app, and kept for a while after the app's end, so that an old link or cookie does not get to somebody else.

An address is a label below the base domain (`web-shop-development`), a host name (`app.example.com`) or a path
(`/_app/shop/development/web`).
"""

from __future__ import annotations

from collections.abc import Iterable
from urllib.parse import urlsplit

from wingbeat.apps.backend import AppId
from wingbeat.apps.names import labels, path_of
from wingbeat.control.rpc.errors import Taken
from wingbeat.database import Connection

_OWNER = "org = ? AND project = ? AND domain = ? AND name = ?"


def key(app: AppId) -> tuple[str, str, str, str]:
    return app.org, app.project, app.domain, app.name


def claim(c: Connection, address: str, app: AppId, *, free_before: int) -> bool:
    """Whether the address is the app's from now on. `free_before`: what was released until then (microseconds since
    1970) may be taken over by others."""
    return bool(
        c.execute(
            "INSERT INTO app_addresses (address, org, project, domain, name, released_at) VALUES (?, ?, ?, ?, ?, NULL) "
            "ON CONFLICT (address) DO UPDATE SET org = excluded.org, project = excluded.project, "
            "domain = excluded.domain, name = excluded.name, released_at = NULL "
            "WHERE app_addresses.released_at <= ? OR (app_addresses.org = excluded.org AND "
            "app_addresses.project = excluded.project AND app_addresses.domain = excluded.domain AND "
            "app_addresses.name = excluded.name)",
            (address, *key(app), free_before),
        )
    )


def claim_label(c: Connection, app: AppId, *, free_before: int) -> str:
    """A label for a new app, and its path. Raises Taken where another organisation has an app on that path."""
    if not claim(c, path_of(app), app, free_before=free_before):
        raise Taken(
            f"the address {path_of(app)} belongs to another app, or did until recently; choose another name for the "
            "app, and deploy it again: flyte deploy ..."
        )
    for label in labels(app):
        if claim(c, label, app, free_before=free_before):
            return label
    raise Taken(f"all host name labels for the app {app} are in use; choose another name for it: flyte deploy ...")


def claim_more(c: Connection, app: AppId, label: str, addresses: Iterable[str], *, free_before: int, at: int) -> None:
    """Make these the app's only addresses beside its label and path. Raises Taken, without the owner's name."""
    wanted = list(addresses)
    for address in wanted:
        if not claim(c, address, app, free_before=free_before):
            raise Taken(
                f"the host name {address!r} belongs to another app, or did until recently; choose another one for the "
                f"app {app.name!r}, and deploy it again: flyte deploy ..."
            )
    kept = [label, path_of(app), *wanted]
    marks = ", ".join("?" * len(kept))
    c.execute(
        f"UPDATE app_addresses SET released_at = ? WHERE {_OWNER} AND released_at IS NULL AND address NOT IN ({marks})",
        (at, *key(app), *kept),
    )


def find_owner(c: Connection, url: str, base_domain: str) -> AppId | None:
    """The app that a URL leads to."""
    try:
        parts = urlsplit(url if "://" in url else f"//{url}")
    except ValueError:
        return None
    host = (parts.hostname or "").removesuffix(f".{base_domain}")
    path = "/".join(parts.path.split("/")[:5])
    for address in (path, host):
        where = "address = ? AND released_at IS NULL"
        if rows := c.query(f"SELECT org, project, domain, name FROM app_addresses WHERE {where}", (address,)):
            return AppId(*rows[0])
    return None


def release(c: Connection, app: AppId, at: int) -> None:
    """The app is gone. Others may have its addresses when they have been free for long enough."""
    c.execute(f"UPDATE app_addresses SET released_at = ? WHERE {_OWNER} AND released_at IS NULL", (at, *key(app)))
