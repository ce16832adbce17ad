"""The editors of debug sessions. The ingress serves each like an app, under a name that no app can have."""

from __future__ import annotations

import hashlib

import msgspec

from wingbeat.apps.backend import AppId
from wingbeat.auth import Denied, Principal
from wingbeat.control import Vault
from wingbeat.control.workflow.prompts import authorize_debugging
from wingbeat.database import Database, RecordNotFound, Records
from wingbeat.execution.debugging import editor_address, editor_password
from wingbeat.resources import DEFAULT_ORG, ActionId, ActionPhase, PodRecord, RunId

NAME_PREFIX, LABEL_PREFIX = "debug.", "debug--"
ENDED = "This run has no debug session, or it has ended. To get one, start a run with --debug."


class Session(msgspec.Struct, frozen=True):
    run: RunId
    owner: str
    address: str
    """IP:PORT of the editor."""
    password: str
    keys: dict[str, str]
    """The app keys that open it. With `--auth` there are none, so every request is checked against its user."""
    pod: PodRecord | None

    @property
    def app(self) -> AppId:
        return AppId(self.run.org, self.run.project, self.run.domain, NAME_PREFIX + self.run.run)

    @property
    def label(self) -> str:
        return LABEL_PREFIX + hashlib.sha256(str(self.app).encode()).hexdigest()[:24]

    @property
    def cookie(self) -> str:
        """The ingress adds it to the requests that it admits."""
        return f"code-server-session={self.password}"

    def authorize(self, principal: Principal) -> None:
        """Raises Denied."""
        authorize_debugging(principal, self.run, self.owner)


def editor_key(vault: Vault) -> bytes:
    return vault.derive("debug sessions")


def run_of(app: str) -> RunId | None:
    """The run whose editor is PROJECT/DOMAIN/NAME; None for an app."""
    match app.split("/"):
        case [project, domain, name] if name.startswith(NAME_PREFIX):
            return RunId(DEFAULT_ORG, project, domain, name.removeprefix(NAME_PREFIX))
    return None


class Editors:
    """Reads only the database, so every replica knows every session."""

    def __init__(self, db: Database, vault: Vault, *, logins: bool) -> None:
        self._records, self._vault, self._logins = Records(db), vault, logins

    async def find(self, run: RunId) -> Session | None:
        id = ActionId(run.org, run.project, run.domain, run.run, "a0")
        try:
            record, attempts = await self._records.get(id), await self._records.attempts(id)
        except RecordNotFound:
            return None
        if record.phase is not ActionPhase.RUNNING or not attempts:
            return None
        if not (address := editor_address(attempts[-1].reasons)):
            return None
        password = editor_password(editor_key(self._vault), run)
        keys = {} if self._logins else {password: "debugger"}
        return Session(run, record.created_by, address, password, keys, attempts[-1].pod)

    async def authorize(self, app: str, principal: Principal) -> None:
        """Raises Denied, if PROJECT/DOMAIN/NAME is an editor."""
        if run := run_of(app):
            if (session := await self.find(run)) is None:
                raise Denied(ENDED)
            session.authorize(principal)
