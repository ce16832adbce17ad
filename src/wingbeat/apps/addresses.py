"""Which app an address belongs to. One address has one owner, whoever came first; it is decided in the transaction that
writes the app, and kept for a while after the app's end, so that an old link or cookie does not get to somebody else.

An address is a label below the base domain (`web-shop-development`), a host name (`app.example.com`) or a path
(`/_app/shop/development/web`).
"""

from __future__ import annotations

from collections.abc import Iterable
from urllib.parse import urlsplit

from wingbeat.apps.backend import AppId
from wingbeat.apps.names import InternalName, labels, path_of
from wingbeat.control.rpc.errors import InvalidRequest, Taken
from wingbeat.database import Connection
from wingbeat.execution.discovery import is_alias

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


def claim_label(c: Connection, app: AppId, *, free_before: int, internal: InternalName | None = None) -> str:
    """A label for a new app, and its path. Raises Taken where another organisation has an app on that path, and Taken
    or InvalidRequest if its `internal` name would not lead to it."""
    if not claim(c, path_of(app), app, free_before=free_before):
        raise Taken(
            f"the address {path_of(app)} belongs to another app, or did until recently; choose another name for the "
            "app, and deploy it again"
        )
    candidates = list(labels(app)) if internal is None else _discoverable_labels(c, app, internal)
    for label in candidates:
        if claim(c, label, app, free_before=free_before):
            return label
    if internal is not None and not internal.alias:
        raise _internal_name_taken(app, internal)
    raise Taken(f"all host name labels for the app {app} are in use; choose another name for it")


def _discoverable_labels(c: Connection, app: AppId, internal: InternalName) -> list[str]:
    """Those under which service discovery reaches the app, and no other in its place. Raises Taken, InvalidRequest."""
    found = [label for label in labels(app) if internal.leads_to(label)]
    if not found:
        raise InvalidRequest(
            f"service discovery would look up the app {app.name!r} as {internal.name!r}, which no Kubernetes Service "
            "can be called; choose a name that begins with a letter and has no '--' after its second character, and "
            "deploy it again"
        )
    if any(map(is_alias, found)):
        raise InvalidRequest(
            f"the app name {app.name!r} has a form that is reserved for service discovery; choose one that does not "
            "begin with 'app-', and deploy it again"
        )
    if _has_twin(c, app):
        raise _internal_name_taken(app, internal)
    return found


def _has_twin(c: Connection, app: AppId) -> bool:
    """DNS ignores case, so twins have the same alias."""
    twins = "project = ? AND domain = ? AND lower(name) = ? AND NOT (org = ? AND name = ?)"
    values = (app.project, app.domain, app.name.lower(), app.org, app.name)
    return bool(c.query(f"SELECT 1 FROM apps WHERE {twins}", values))


def check_not_shadowed(c: Connection, app: AppId, internal: InternalName | None) -> None:
    """Raises Taken if service discovery may reach another app in its place, as it can for one that got its label under
    other settings."""
    if internal is None:
        return
    shadowed = _has_twin(c, app) if internal.alias else find_owner(c, internal.name, "") not in (None, app)
    if shadowed:
        raise _internal_name_taken(app, internal)


def _internal_name_taken(app: AppId, internal: InternalName) -> Taken:
    return Taken(
        f"service discovery would look up the app {app.name!r} as {internal.name!r}, but that name belongs to another "
        "app or its tag, or did until recently; choose another name for the app, and deploy it again"
    )


def discovery_warning(label: str, internal: InternalName | None) -> str:
    """For an app whose label `claim_label` would not grant today. Empty if service discovery reaches it."""
    if internal is None or internal.leads_to(label):
        return ""
    return (
        f"service discovery does not reach it: env.endpoint looks up {internal.name!r}, which is another app's name "
        "or nobody's. Deploy it under another name, or call it by its URL"
    )


def claim_more(c: Connection, app: AppId, label: str, addresses: Iterable[str], *, free_before: int, at: int) -> None:
    """Make these the app's only addresses beside its label and path. Raises Taken, without the owner's name."""
    wanted = list(addresses)
    for address in wanted:
        if not claim(c, address, app, free_before=free_before):
            raise Taken(
                f"the host name {address!r} belongs to another app, or did until recently; choose another one for the "
                f"app {app.name!r}, and deploy it again"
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
