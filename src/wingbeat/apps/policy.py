"""Enforces the stored setting `app.disallow_anonymous`."""

from __future__ import annotations

from wingbeat.apps import records, specs
from wingbeat.apps.backend import AppId
from wingbeat.apps.settings import AppSettings
from wingbeat.control.rpc.errors import InvalidRequest
from wingbeat.control.tenancy.setting_values import values_of
from wingbeat.control.tenancy.stored_settings import settings_of
from wingbeat.database import Connection

SETTING = "app.disallow_anonymous"


def violation(c: Connection, app: AppId, spec: bytes, settings: AppSettings) -> str:
    """Why the app may not run with this serialized spec, or an empty string."""
    parsed = specs.parse(spec)
    if parsed.ingress.private or (settings.requires_auth and not parsed.security_context.allow_anonymous):
        return ""
    if not values_of(settings_of(c, app.org, app.domain, app.project)).get(SETTING):
        return ""
    fix = (
        "deploy it with requires_auth=True"
        if settings.requires_auth
        else "this server does not enforce requires_auth, so set WINGBEAT_PRIVATE=1 in the app's env_vars or "
        "restart the server with --apps-auth on"
    )
    return f"{SETTING} forbids anonymous access to the app {app.name!r} in {app.project}/{app.domain}; {fix}"


def admit(c: Connection, app: AppId, spec: bytes, settings: AppSettings) -> None:
    """Raises InvalidRequest if the app may not run."""
    if message := violation(c, app, spec, settings):
        raise InvalidRequest(message)


def violations(c: Connection, settings: AppSettings) -> list[str]:
    """Those of all running apps."""
    found = (violation(c, app.id, app.spec, settings) for app in records.select(c, "1 = 1", ()) if app.running)
    return [f"{message}, or stop the app first" for message in found if message]
