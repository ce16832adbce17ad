"""The JSON routes behind `wingbeat users`. Not for other programs: they change with the command."""

from __future__ import annotations

import datetime as dt
from collections.abc import Awaitable, Callable, Mapping
from typing import Annotated, Any, Literal

import msgspec

from wingbeat.auth import Role
from wingbeat.auth.audit import AuditLog
from wingbeat.auth.sessions import Sessions
from wingbeat.auth.users import User, UserError, Users, key_id
from wingbeat.database import DatabaseUnavailable
from wingbeat.server.web.app_verbs import read_body, send_json
from wingbeat.server.web.asgi import ASGIApp, Receive, Scope, Send

PREFIX = "/wingbeat/users"
Text = Annotated[str, msgspec.Meta(pattern=r"^[^\x00]*$")]


class Request(msgspec.Struct, forbid_unknown_fields=True):
    name: Text = ""
    roles: dict[Text, Literal["viewer", "runner", "admin", "none"]] = {}
    expires_in: Annotated[float, msgspec.Meta(gt=0, le=100 * 365 * 86400)] | None = None
    key: Text = ""
    project: Text = ""
    limit: Annotated[int, msgspec.Meta(ge=1, le=100_000)] = 100

    @property
    def granted(self) -> dict[str, Role | None]:
        return {project: Role.__members__.get(role.upper()) for project, role in self.roles.items()}

    @property
    def expires_at(self) -> dt.datetime | None:
        return dt.datetime.now(dt.UTC) + dt.timedelta(seconds=self.expires_in) if self.expires_in else None


def user_verbs(
    users: Users, sessions: Sessions, audit: AuditLog, defaults: Mapping[str, str], changed: Callable[[], None]
) -> list[tuple[str, ASGIApp]]:
    """`defaults` are the endpoint, authority, org, project and domain of a client configuration."""

    async def issued(new: Awaitable[str]) -> dict[str, Any]:
        key = await new
        found = await users.find_key(key_id(key))
        assert found is not None
        principal, project = found[2], defaults["project"]
        if not principal.may(Role.RUNNER, project):
            own = sorted(set(principal.roles) - {"*"})
            project = max(own, key=principal.roles.__getitem__, default=project)
        roles = {project: str(role) for project, role in principal.roles.items()}
        return {**defaults, "project": project, "key": key, "id": key_id(key), "roles": roles}

    async def everyone(request: Request) -> list[User]:
        return [*await users.all(), *await sessions.external_users()]

    async def sso_config(request: Request) -> Mapping[str, str]:
        if not defaults["issuer"]:
            raise UserError("this server has no single sign-on; start it with --oidc-issuer")
        return defaults

    verbs: dict[str, Callable[[Request], Awaitable[Any]]] = {
        "list": everyone,
        "sso-config": sso_config,
        "add": lambda r: issued(users.add(r.name, r.granted or {defaults["project"]: Role.RUNNER}, r.expires_at)),
        "add-key": lambda r: issued(users.add_key(r.name, r.expires_at)),
        "set-role": lambda r: users.set_roles(r.name, r.granted),
        "revoke": lambda r: (sessions if ":" in r.name else users).revoke(r.name, r.key),
        "remove": lambda r: users.remove(r.name),
        "audit": lambda r: audit.entries(actor=r.name, project=r.project, limit=r.limit),
    }

    async def answer(scope: Scope, receive: Receive, send: Send) -> None:
        verb = verbs.get(scope["path"].removeprefix(PREFIX).strip("/"))
        if verb is None or scope["method"] != "POST":
            message = "unknown operation; check that the CLI and the server have the same version"
            return await send_json(send, 404, {"error": message})
        try:
            request = msgspec.json.decode(await read_body(receive) or b"{}", type=Request)
        except (msgspec.MsgspecError, ValueError) as error:
            return await send_json(send, 400, {"error": f"invalid request: {error}"})
        try:
            result = await verb(request)
        except (UserError, DatabaseUnavailable) as error:
            return await send_json(send, 409 if isinstance(error, UserError) else 503, {"error": str(error)})
        changed()
        return await send_json(send, 200, result)

    return [(PREFIX, answer)]
