"""Everything that `--auth` adds to a server."""

from __future__ import annotations

import copy
import datetime as dt
import logging
import socket
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from flyteidl2.auth.auth_service_connect import AuthMetadataServiceASGIApplication

from wingbeat.apps.editors import Editors
from wingbeat.apps.local.certificates import CertificateError
from wingbeat.auth.audit import AuditLog
from wingbeat.auth.delegation import Delegation
from wingbeat.auth.groups import GroupRoles
from wingbeat.auth.keys import KeyLogin
from wingbeat.auth.locations import Locations
from wingbeat.auth.owner import TOKEN_FILE, OwnerLogin
from wingbeat.auth.rules import RPC_RULES
from wingbeat.auth.sessions import Sessions
from wingbeat.auth.throttle import Throttle
from wingbeat.auth.users import UserError, Users
from wingbeat.auth.workloads import Workloads
from wingbeat.concurrency.supervisor import supervise
from wingbeat.control import Vault
from wingbeat.control.rpc.codec import intercept, mount, paths_of
from wingbeat.control.rpc.errors import ErrorInterceptor
from wingbeat.control.rpc.identity import process_user
from wingbeat.database import Database
from wingbeat.network.host_names import RELAY_HOST, HostNames
from wingbeat.resources import DEFAULT_ORG
from wingbeat.server.access import app_login
from wingbeat.server.access.certificate import Certificate
from wingbeat.server.access.connection import current_client
from wingbeat.server.access.guard import Guard
from wingbeat.server.access.login import Login
from wingbeat.server.access.oauth import AuthMetadataApi, Tokens
from wingbeat.server.access.offboarding import Offboarded
from wingbeat.server.access.routes import APP_LOGIN, LOGIN, OAUTH, USERS
from wingbeat.server.access.rpc import RpcGuard
from wingbeat.server.access.user_verbs import ClientConfig, UserAdmin
from wingbeat.server.web.application import Application
from wingbeat.server.web.routing import Mounts
from wingbeat.server.web.steps import with_step_stream
from wingbeat.settings.model import Settings, SettingsError
from wingbeat.storage import DataServer, Signer


class Access:
    """`endpoint` is the server's URL for tasks. `why_no_boundary` is for `Users`. Raises SettingsError."""

    def __init__(
        self, settings: Settings, endpoint: str, database: Database, storage_root: str, why_no_boundary: str = ""
    ) -> None:
        groups = GroupRoles(settings.oidc_roles)
        if why_no_boundary and (limited := ", ".join(groups.limited_runners)):
            raise SettingsError(
                f"oidc_roles cannot limit {limited} to running code in some projects: {why_no_boundary}"
            )
        self.settings = settings
        self.vault = Vault(database, settings.data_dir / "secrets.key")
        self.users = Users(database, settings.why_one_person, why_no_boundary)
        self.image_builder = "remote"
        """For the client configurations that are handed out."""
        self.audit = AuditLog(database)
        self.throttle = Throttle()
        self.keys = KeyLogin(self.users, self.vault.derive("access tokens"), self.throttle, self.audit)
        self.workloads = Workloads(self.vault.derive("workload tokens"))
        self.locations = Locations(storage_root, settings.domains)
        self.sessions = Sessions(database, self.users, groups, settings.session_ttl)
        self.sso = None
        if settings.oidc_issuer:
            from wingbeat.server.access.sso import SingleSignOn

            self.sso = SingleSignOn(settings, self.sessions, self.throttle, self.audit)
        owner = OwnerLogin(settings.data_dir, process_user())
        self.guard = Guard(
            [self.workloads.authenticate, self.keys.authenticate, owner.authenticate, self.sessions.authenticate],
            self.audit,
            behind_proxy=settings.tls == "proxy",
            proxy_hops=settings.proxy_hops,
        )
        delegation = Delegation(self.users, self.keys, self.sessions, self.vault.derive("caller tokens"))
        self.guard.authenticators.append(delegation.authenticate)
        editors, key = Editors(database, self.vault, logins=True), self.vault.derive("app logins")
        self.apps = app_login.AppLogin(settings.client_url, self.guard, self.sessions, key, delegation, editors)
        self.host_names = HostNames(settings.host, (socket.gethostname(), *settings.advertised_hosts(endpoint))).names
        self.certificate = self._load_certificate()

    async def check_users(self) -> None:
        """Raises SettingsError if the stored roles are not allowed with these settings."""
        try:
            await self.users.check_runners()
        except UserError as error:
            raise SettingsError(str(error)) from None

    def _load_certificate(self) -> Certificate | None:
        folder = self.settings.data_dir / TOKEN_FILE.parent
        certificate = Certificate(folder, self.settings.tls_files, self.host_names)
        if self.settings.tls == "proxy":
            certificate.path.unlink(missing_ok=True)  # `wingbeat status` would report its expiry.
            return None
        try:
            certificate.refresh()
        except CertificateError as error:
            raise SettingsError(str(error)) from None
        return certificate

    @property
    def certificate_file(self) -> Path | None:
        return self.certificate.path if self.certificate else None

    @property
    def data_options(self) -> dict[str, Any]:
        """Arguments of `DataServer`."""
        return {"host": self.settings.host, "allow_hosts": self.host_names, "certificate": self.certificate_file}

    def links(self, data_server: DataServer) -> ClientLinks:
        return ClientLinks(self.settings, data_server)

    def application(
        self,
        services: list[Any],
        routes: Mounts,
        offboard: Callable[[str], Awaitable[Offboarded]] | None = None,
        make_room: Callable[[], None] = lambda: None,
    ) -> Application:
        """Add the login and user routes, put everything behind the guard, and start the background loops. `offboard`
        and `make_room` are for `UserAdmin`."""
        settings = self.settings
        metadata = AuthMetadataApi(settings.public_url if settings.tls == "proxy" else "", sso=self.sso is not None)
        services = [*services, mount(AuthMetadataServiceASGIApplication, metadata, (ErrorInterceptor(),))]
        for service in services:
            intercept(service, RpcGuard(self.locations, self.audit))
        defaults: ClientConfig = {
            "endpoint": settings.client_url,
            "authority": self.certificate.authority if self.certificate else "",
            "issuer": settings.oidc_issuer,
            "org": DEFAULT_ORG,
            "project": settings.project,
            "domain": settings.domains[0],
            "image_builder": self.image_builder,
        }
        key = self.vault.derive("pending logins")
        login = Login(settings.client_url, self.keys, self.sessions, self.sso, key, self.guard.recheck)
        self.guard.login_url = login.url_for
        users = UserAdmin(self.users, self.sessions, self.audit, defaults, self.guard.recheck, offboard, make_room)
        tokens = Tokens(self.keys, self.sso)
        routes = [*routes, *LOGIN.bind(login), *APP_LOGIN.bind(self.apps), *OAUTH.bind(tokens), *USERS.bind(users)]
        if missing := [path for service in services for path in paths_of(service) if path not in RPC_RULES]:
            logging.getLogger(__name__).warning("refusing RPCs that have no access rule: %s", ", ".join(missing))
        supervise("stream authentication", self.guard.watch)
        supervise("audit retention", lambda: self.audit.keep_pruning(settings.keep_audit), leader_only=True)
        if self.certificate:
            supervise("certificate renewal", self.certificate.keep_current)
        return Application(with_step_stream(services), routes, admit=self.guard.admit)


class ClientLinks:
    """Signed URLs at the address where the current caller reaches the data process."""

    def __init__(self, settings: Settings, data_server: DataServer) -> None:
        self._external = settings.data_endpoint.rstrip("/") or (settings.public_url if settings.tls == "proxy" else "")
        self._server = data_server

    def signer(self) -> Signer:
        client, signer = current_client.get(), copy.copy(self._server.signer)
        called = urlsplit(f"//{client.host}")
        host = called.hostname or ""
        port = (called.port or 0) + 1 if host == RELAY_HOST and client.internal else self._server.port
        address = f"{f'[{host}]' if ':' in host else host}:{port}"
        signer.base_url = f"http://{address}" if client.internal else self._external or f"https://{address}"
        return signer

    def upload_url(self, uri: str, md5: bytes, expires: dt.timedelta) -> str:
        return self.signer().upload_url(uri, md5, expires)

    def download_url(self, uri: str, expires: dt.timedelta) -> str:
        return self.signer().download_url(uri, expires)
