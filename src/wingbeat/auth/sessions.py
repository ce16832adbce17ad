"""Login sessions of browsers and of single sign-on clients. They are stored, so that they can be revoked."""

from __future__ import annotations

import json
import secrets
import time
from collections.abc import Sequence

from wingbeat.auth.authenticator import Credentials
from wingbeat.auth.groups import GroupRoles
from wingbeat.auth.principal import Denied, Principal, Unauthenticated
from wingbeat.auth.users import Key, User, UserError, Users, digest
from wingbeat.database import Connection, Database
from wingbeat.database.times import from_micros
from wingbeat.sdk.text import advice

SESSION_PREFIX = "wbs_"
SESSION_COOKIE = "__Host-wingbeat-session"
"""With this prefix, browsers neither send it to subdomains nor accept it from them."""
LOGOUT_COOKIE = "__Host-wingbeat-logout"
"""The console sets it at a logout, since it cannot delete the session's cookie. If the server is down then, the
browser's next request ends the session."""
LOGGED_OUT = "this browser has logged out"


class Sessions:
    def __init__(self, db: Database, users: Users, roles: GroupRoles, seconds: float) -> None:
        self._db = db
        self._users = users
        self._roles = roles
        self.seconds = int(seconds)

    async def start(self, name: str, *, key: str = "", groups: Sequence[str] = ()) -> str:
        """A token for an authenticated user: a built-in one by its key's ID, or one with groups. Raises Denied."""
        if not key and not self._roles.of(groups):
            have = ", ".join(groups)[:500] or "none"
            raise Denied(f"{name} has no role; ask an admin to add one of its groups ({have}) to --oidc-roles")
        token, now = SESSION_PREFIX + secrets.token_hex(32), _now()
        row = digest(token), name, key, json.dumps(groups), now, now + self.seconds * 10**6

        def job(c: Connection) -> None:
            c.execute("DELETE FROM sessions WHERE expires_at <= ?", (now,))
            c.execute("INSERT INTO sessions VALUES (?, ?, ?, ?, ?, ?)", row)

        await self._db.write(job)
        return token

    async def authenticate(self, credentials: Credentials) -> Principal | None:
        token = credentials.bearer or credentials.cookies.get(SESSION_COOKIE, "")
        if token and not credentials.bearer and LOGOUT_COOKIE in credentials.cookies:
            await self.end(token)
            raise Unauthenticated(LOGGED_OUT)
        return await self.principal(digest(token)) if token.startswith(SESSION_PREFIX) else None

    async def principal(self, token_digest: str) -> Principal:
        """The session's user with its current roles. Raises Unauthenticated, which says why the session ended."""
        sql = "SELECT user_name, key_id, user_groups, expires_at FROM sessions WHERE digest = ?"
        rows = await self._db.read(lambda c: c.query(sql, (token_digest,)))
        if not rows:
            raise Unauthenticated("the session has expired or was revoked; log in again")
        name, key_id, groups, expires_at = rows[0]
        if expires_at <= _now():
            raise Unauthenticated("the session has expired; log in again")
        if roles := self._roles.of(json.loads(groups)):
            return Principal(name, roles)
        found = await self._users.find_key(key_id) if key_id else None
        if found is None:
            raise Unauthenticated(f"the groups of {name} no longer give a role; ask an admin for one")
        key, _, principal = found
        if key.state == "active":
            return principal
        if not await self._users.exists(name):
            raise Unauthenticated(f"the user {name} was removed; ask an admin if you still need access")
        raise Unauthenticated(
            f"the key {key.id} of {name} is {key.state}; log in with another, or ask an admin for one"
        )

    async def end(self, token: str) -> None:
        await self._db.write(lambda c: c.execute("DELETE FROM sessions WHERE digest = ?", (digest(token),)))

    async def revoke(self, name: str, id: str = "") -> int:
        """End one session of a user, or all. Raises UserError if there is none."""
        sql = "DELETE FROM sessions WHERE user_name = ? AND ? IN ('', substr(digest, 1, 12))"
        if count := await self._db.write(lambda c: c.execute(sql, (name, id))):
            return count
        raise UserError(f"{name[:130]!r} has no such session; {advice.LIST_USERS()}")

    async def external_users(self) -> list[User]:
        """The identity provider's users that are logged in, with their sessions in place of keys."""
        sql = (
            "SELECT digest, user_name, user_groups, created_at, expires_at FROM sessions "
            "WHERE key_id = '' AND expires_at > ? ORDER BY user_name, created_at"
        )
        users: dict[str, User] = {}
        for id, name, groups, created, expires in await self._db.read(lambda c: c.query(sql, (_now(),))):
            user = users.setdefault(name, User(name, {}, []))
            user.roles.update((project, str(role)) for project, role in self._roles.of(json.loads(groups)).items())
            user.keys.append(Key(id[:12], name, from_micros(created), from_micros(expires), None))
        return list(users.values())


def _now() -> int:
    return time.time_ns() // 1000
