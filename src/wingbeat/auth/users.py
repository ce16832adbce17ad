"""Built-in users, their roles and their keys."""

from __future__ import annotations

import datetime as dt
import hashlib
import re
import secrets
from collections.abc import Callable, Mapping
from typing import TypeVar

import msgspec

from wingbeat.auth.context import caller
from wingbeat.auth.principal import ALL_PROJECTS, Principal, Role
from wingbeat.database import Connection, Database
from wingbeat.database.times import from_micros, to_micros
from wingbeat.sdk.text import advice

KEY_PREFIX = "wbk_"
_NAME = re.compile(r"[A-Za-z0-9][-_.@+A-Za-z0-9]{0,127}")
_KEY_COLUMNS = "id, user_name, created_at, expires_at, revoked_at"
T = TypeVar("T")


class UserError(Exception):
    """The change was refused, and nothing was stored."""


class Key(msgspec.Struct, frozen=True):
    id: str
    user: str
    created_at: dt.datetime
    expires_at: dt.datetime | None
    revoked_at: dt.datetime | None

    @property
    def state(self) -> str:
        if self.revoked_at:
            return "revoked"
        return "expired" if self.expires_at and self.expires_at <= dt.datetime.now(dt.UTC) else "active"


class User(msgspec.Struct, frozen=True):
    name: str
    roles: dict[str, str]
    keys: list[Key]


def digest(key: str) -> str:
    """Keys have 256 random bits, so a slow password hash would add nothing."""
    return hashlib.sha256(key.encode()).hexdigest()


def key_id(key: str) -> str:
    """The public part of a key; empty if it is malformed."""
    match = re.fullmatch(KEY_PREFIX + r"([0-9a-f]{12})_[0-9a-f]{64}", key)
    return match[1] if match else ""


class Users:
    """The stored users. Methods that change something raise UserError.

    No change that one of these users makes leaves the server without an admin of all projects who has an active key.
    """

    def __init__(self, db: Database, why_one_person: str = "", why_no_boundary: str = "") -> None:
        """With `why_one_person`, only the owner's own login may run code: one user who is an admin of all projects.
        With `why_no_boundary`, nobody is made a runner of only some projects."""
        self._why_no_boundary = why_no_boundary
        self._db = db
        self._why_one_person = why_one_person

    async def check_runners(self) -> None:
        """For users that were added under other settings."""
        await self._db.read(self._check_runners)

    def _check_runners(self, c: Connection) -> None:
        if not self._why_one_person:
            return
        sql = "SELECT user_name, project, role FROM user_roles WHERE role <> ? ORDER BY user_name"
        roles = c.query(sql, (str(Role.VIEWER),))
        names = list(dict.fromkeys(name for name, _, _ in roles))
        if names[1:] or (names and (names[0], ALL_PROJECTS, str(Role.ADMIN)) not in map(tuple, roles)):
            raise UserError(
                f"only your own login, one admin of all projects, may run code here, but {', '.join(names)} could. "
                f"{self._why_one_person}"
            )

    def _check_limits(self, c: Connection, name: str, changed: Mapping[str, Role | None]) -> None:
        """Roles from before the rule can still be removed, one project at a time."""
        if not self._why_no_boundary:
            return
        sql = "SELECT project FROM user_roles WHERE user_name = ? AND role <> ? ORDER BY project"
        runs_in = [project for (project,) in c.query(sql, (name, str(Role.VIEWER)))]
        if runs_in and ALL_PROJECTS not in runs_in and not {ALL_PROJECTS, *runs_in}.isdisjoint(changed):
            raise UserError(
                f"{name} cannot be limited to running code in {', '.join(runs_in)}: {self._why_no_boundary}"
            )

    async def add(self, name: str, roles: Mapping[str, Role | None], expires_at: dt.datetime | None = None) -> str:
        """Create a user and return its first key."""
        if not _NAME.fullmatch(name):
            raise UserError(f"the user name {name[:130]!r} is not valid: use up to 128 letters, digits and -_.@+")

        def job(c: Connection) -> str:
            for (twin,) in c.query("SELECT name FROM users WHERE lower(name) = lower(?) AND name <> ?", (name, name)):
                raise UserError(f"the user name {name!r} differs from {twin!r} only in case; choose another")
            if c.query("SELECT 1 FROM app_keys WHERE lower(key_name) = lower(?)", (name,)):
                raise UserError(f"apps could not tell user {name!r} from the app key of that name; choose another name")
            if not c.execute("INSERT INTO users VALUES (?, ?) ON CONFLICT DO NOTHING", (name, _now())):
                raise UserError(f"user {name!r} already exists; {advice.ADD_KEY(user=name)}")
            _set_roles(c, name, roles)
            self._check_runners(c)
            self._check_limits(c, name, roles)
            return _add_key(c, name, expires_at)

        return await self._db.write(job)

    async def add_key(self, name: str, expires_at: dt.datetime | None = None) -> str:
        return await self._db.write(lambda c: _add_key(c, name, expires_at))

    async def set_roles(self, name: str, roles: Mapping[str, Role | None]) -> dict[str, str]:
        """None removes the role in a project. Other projects are unchanged. Returns all roles of the user."""

        def job(c: Connection) -> dict[str, str]:
            _set_roles(c, name, roles)
            self._check_runners(c)
            self._check_limits(c, name, roles)
            return dict(c.query("SELECT project, role FROM user_roles WHERE user_name = ? ORDER BY project", (name,)))

        return await self._keeping_an_admin(name, job)

    async def revoke(self, name: str, id: str = "") -> int:
        """Revoke one key of the user, or all. Returns how many were not revoked before."""
        return await self._keeping_an_admin(name, lambda c: _revoke(c, name, id))

    async def remove(self, name: str) -> None:
        def job(c: Connection) -> None:
            _revoke(c, name, "")
            c.execute("DELETE FROM user_roles WHERE user_name = ?", (name,))
            c.execute("DELETE FROM users WHERE name = ?", (name,))

        await self._keeping_an_admin(name, job)

    async def _keeping_an_admin(self, name: str, change: Callable[[Connection], T]) -> T:
        """Checks in the change's own transaction, so two admins cannot remove each other at once.

        The server's owner and the identity provider's users, whose names have a colon, stay admins whatever changes
        here. So they can revoke even the last admin's key."""
        actor = caller().name

        def job(c: Connection) -> T:
            result = change(c)
            if actor and ":" not in actor and not _has_admin(c):
                raise UserError(
                    f"{name} is the last admin of all projects, and must keep that role and an active key; "
                    "first make another user an admin of all projects, or add a key that replaces this one"
                )
            return result

        return await self._db.write(job)

    async def exists(self, name: str) -> bool:
        return bool(await self._db.read(lambda c: c.query("SELECT 1 FROM users WHERE name = ?", (name,))))

    async def all(self) -> list[User]:
        def job(c: Connection) -> list[User]:
            users = {name: User(name, {}, []) for (name,) in c.query("SELECT name FROM users ORDER BY name")}
            for name, project, role in c.query("SELECT user_name, project, role FROM user_roles ORDER BY project"):
                users[name].roles[project] = role
            for row in c.query(f"SELECT {_KEY_COLUMNS} FROM user_keys ORDER BY created_at"):
                if row[1] in users:
                    users[row[1]].keys.append(_key(*row))
            return list(users.values())

        return await self._db.read(job)

    async def find_key(self, id: str) -> tuple[Key, str, Principal] | None:
        """The key, its digest and its user, whatever the key's state."""

        def job(c: Connection) -> tuple[Key, str, Principal] | None:
            rows = c.query(f"SELECT digest, {_KEY_COLUMNS} FROM user_keys WHERE id = ?", (id,))
            if not rows:
                return None
            key = _key(*rows[0][1:])
            roles = c.query("SELECT project, role FROM user_roles WHERE user_name = ?", (key.user,))
            return key, rows[0][0], Principal(key.user, {project: Role[role.upper()] for project, role in roles})

        return await self._db.read(job)


def _now() -> int:
    return to_micros(dt.datetime.now(dt.UTC))


def _key(id: str, user: str, created: int, expires: int | None, revoked: int | None) -> Key:
    expires_at, revoked_at = (None if at is None else from_micros(at) for at in (expires, revoked))
    return Key(id, user, from_micros(created), expires_at, revoked_at)


def _check_user(c: Connection, name: str) -> None:
    if not c.query("SELECT 1 FROM users WHERE name = ?", (name,)):
        raise UserError(f"user {name[:130]!r} not found; {advice.LIST_USERS()}")


def _has_admin(c: Connection) -> bool:
    admins = "SELECT user_name FROM user_roles WHERE project = ? AND role = ?"
    keys = c.query(
        f"SELECT {_KEY_COLUMNS} FROM user_keys WHERE user_name IN ({admins})", (ALL_PROJECTS, str(Role.ADMIN))
    )
    return any(_key(*row).state == "active" for row in keys)


def _set_roles(c: Connection, name: str, roles: Mapping[str, Role | None]) -> None:
    _check_user(c, name)
    for project, role in roles.items():
        if project != ALL_PROJECTS and not c.query("SELECT 1 FROM projects WHERE id = ?", (project,)):
            raise UserError(f"project {project[:100]!r} not found; {advice.LIST_PROJECTS()}")
        c.execute("DELETE FROM user_roles WHERE user_name = ? AND project = ?", (name, project))
        if role is not None:
            c.execute("INSERT INTO user_roles VALUES (?, ?, ?)", (name, project, str(role)))
    for (wider,) in c.query("SELECT role FROM user_roles WHERE user_name = ? AND project = ?", (name, ALL_PROJECTS)):
        for project, role in roles.items():
            if role is None or role < Role[wider.upper()]:
                raise UserError(
                    f"{name} would still be {wider} in {project}, because the higher role counts; nothing was "
                    f"changed. Lower their role in all projects too, or make them {wider} in {project}"
                )


def _add_key(c: Connection, name: str, expires_at: dt.datetime | None) -> str:
    _check_user(c, name)
    id = secrets.token_hex(6)
    key = f"{KEY_PREFIX}{id}_{secrets.token_hex(32)}"
    expires = to_micros(expires_at) if expires_at else None
    c.execute("INSERT INTO user_keys VALUES (?, ?, ?, ?, ?, NULL)", (id, name, digest(key), _now(), expires))
    return key


def _revoke(c: Connection, name: str, id: str) -> int:
    _check_user(c, name)
    where, params = ("user_name = ? AND id = ?", [name, id]) if id else ("user_name = ?", [name])
    if id and not c.query(f"SELECT 1 FROM user_keys WHERE {where}", params):
        raise UserError(f"user {name!r} has no key with the ID {id[:12]!r}; {advice.LIST_USERS()}")
    return c.execute(f"UPDATE user_keys SET revoked_at = ? WHERE {where} AND revoked_at IS NULL", [_now(), *params])
