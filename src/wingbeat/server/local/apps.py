"""App serving on this computer, composed: ports that stay, names that resolve, replicas and their data plane."""

from __future__ import annotations

import asyncio
import math
import os
import socket
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import structlog
from msgspec.structs import replace

from wingbeat.apps import AppId
from wingbeat.apps.local import forward_auth
from wingbeat.apps.local.backend import LocalBackend, LocalSettings
from wingbeat.apps.local.batch import BatchScheduler
from wingbeat.apps.local.dataplane import Ingress, NodeAccess, NodeAddress, machine_names
from wingbeat.apps.local.launcher import LaunchSettings
from wingbeat.apps.local.planes import data_plane, left_in
from wingbeat.apps.local.ports import claim, free_port
from wingbeat.apps.service import AppServing
from wingbeat.apps.settings import Addresses, AppSettings
from wingbeat.auth.owner import TOKEN_FILE
from wingbeat.control import ControlPlane, Vault
from wingbeat.control.rpc.errors import Missing
from wingbeat.control.rpc.identity import process_user
from wingbeat.database import Database
from wingbeat.execution import Contract
from wingbeat.machine import BudgetSettings, Machine
from wingbeat.machine.system import socket_owners
from wingbeat.network.host_names import host_name
from wingbeat.plugins.process import Places
from wingbeat.scheduling.eviction import evictor_of
from wingbeat.server.local.bucket_access import task_storage_variables
from wingbeat.server.local.folder import AddressUnusable, DataFolder, port_is_free
from wingbeat.server.web.gate import is_loopback, seen_from_here
from wingbeat.settings.fields import DEFAULT_APPS_PORT
from wingbeat.settings.model import Settings

log = structlog.get_logger("wingbeat.apps")

PUBLIC_PORT, INTERNAL_PORT, NODES_PORT = "apps-port", "apps-internal-port", "apps-nodes-port"
REPLICAS = "apps/replicas"
"""Names in the data folder."""
RESOLVE_SECONDS = 1.0
"""What a resolver has to tell whether names below the base domain lead here."""


class AppSecrets:
    """Secrets as apps see them, which is as tasks do."""

    def __init__(self, vault: Vault) -> None:
        self._vault = vault

    async def value(self, app: AppId, group: str, key: str) -> bytes | None:
        try:
            return await self._vault.resolve(app.org, app.project, app.domain, key)
        except Missing:
            return None


def ingress(settings: Settings, folder: DataFolder, nodes: Path | None = None) -> Ingress:
    """Where apps answer: at the ports used before, since running apps, links and bookmarks know them.
    `nodes` is the `NodeAccess.certificate`, if there is a batch scheduler."""
    held = left_in(_data_plane_folder(folder.path))
    host = settings.apps_host or settings.host
    try:
        port_is_free(host, 0)
    except AddressUnusable as error:
        error.setting = "apps-host"
        raise
    public = settings.apps_port or _port(folder, PUBLIC_PORT, host, DEFAULT_APPS_PORT, held)
    internal = _port(folder, INTERNAL_PORT, "127.0.0.1", public + 1, held and not nodes, taken=public)
    folder.keep_port(public, PUBLIC_PORT)
    folder.keep_port(internal, INTERNAL_PORT)
    where = Ingress(
        host=host,
        port=public,
        internal_port=internal,
        base_domain=settings.apps_domain,
        namespace=settings.apps_namespace,
        names=tuple(seen_from_here(host_name(each)) for each in (host, *settings.allow_host)),
        certificate=_file(settings.apps_certificate) if settings.apps_certificate != "local" else None,
        key=_file(settings.apps_certificate_key),
        authority=settings.apps_certificate == "local",
        trusted_proxies=settings.apps_trusted_proxies,
        workers=settings.apps_workers or math.ceil(BudgetSettings.of_this_computer().cpus),
        owner_uid=os.geteuid() if socket_owners.can_tell() and not _is_shared(settings) else None,
        owner_name="" if settings.auth else process_user(),
        path_logins=settings.apps_path_logins,
    )
    if nodes:
        own = str(socket.getaddrinfo(settings.host.strip("[]"), None)[0][4][0])
        port = _port(folder, NODES_PORT, settings.host, max(public, internal) + 1, held, taken=internal)
        folder.keep_port(port, NODES_PORT)
        where = replace(where, nodes=NodeAccess(listener=NodeAddress(own, port), certificate=str(nodes)))
    return _with_logins(where, settings, folder) if settings.auth else where


def _is_shared(settings: Settings) -> bool:
    """Whether the API takes every user of this machine for the owner."""
    return settings.allow_other_users and not settings.auth


def _with_logins(where: Ingress, settings: Settings, folder: DataFolder) -> Ingress:
    """Apps share the server's users, host name and CA and, if other machines reach them, default to its TLS."""
    if not (where.tls or is_loopback(where.host) or settings.tls == "proxy" or where.trusted_proxies):
        certificate, key, *_ = *(path.absolute() for path in settings.tls_files), None, None
        where = replace(where, certificate=certificate, key=key, authority=certificate is None)
    return replace(
        where,
        names=(*where.names, _public_host(settings)),
        auth_socket=str(folder.runtime_dir / forward_auth.SOCKET),
        authority_folder=str(folder.path / TOKEN_FILE.parent),
    )


def _public_host(settings: Settings) -> str:
    return seen_from_here(urlsplit(settings.client_url).hostname or "")


def _file(path: str) -> Path | None:
    return Path(path).expanduser().resolve() if path else None


def _port(folder: DataFolder, name: str, host: str, preferred: int, held: bool, taken: int = 0) -> int:
    kept = folder.kept_port(name)
    if kept is not None and kept != taken and held:
        return kept
    nearby = list(range(preferred, min(preferred + 100, 65536)))
    for port in nearby if kept is None else [kept, *nearby]:
        if port != taken and claim(port, partial(port_is_free, host)):
            return port
    return free_port({taken})


def _data_plane_folder(data: Path) -> Path:
    return data / "apps" / "data-plane"


async def resolves(domain: str) -> bool:
    """Whether programs on this computer find the names below `domain`. Browsers and curl always do for `localhost`,
    the resolver of many systems does not."""
    look = asyncio.to_thread(socket.getaddrinfo, f"app.{domain}", 80)
    try:
        return bool(await asyncio.wait_for(look, RESOLVE_SECONDS)) if domain else False
    except (OSError, UnicodeError, TimeoutError):
        return False


def addresses(where: Ingress, *, by_host: bool) -> Addresses:
    """What the URLs of apps are made of. `by_host`: programs find the names below the base domain."""
    return Addresses(
        base_domain=where.base_domain,
        scheme="https" if where.tls else "http",
        port=where.port,
        host=seen_from_here(where.host),
        by_host=by_host,
    )


def app_serving(
    settings: Settings,
    folder: DataFolder,
    where: Ingress,
    contract: Contract,
    database: Database,
    control: ControlPlane,
    machine: Machine,
    places: Places,
    raw_data_prefix: str,
    *,
    by_host: bool,
    batch: BatchScheduler | None = None,
) -> AppServing:
    """Everything that serves apps, not started. `by_host`: programs find the names below the base domain."""
    data = folder.path
    plane = data_plane(
        where,
        folder=_data_plane_folder(data),
        runtime_dir=folder.runtime_dir,
        marker=folder.id,
        logger=log,
    )
    launch = LaunchSettings(
        interpreter=str(settings.python),
        places=places,
        storage_access=task_storage_variables(settings),
        log_limit=settings.log_limit,
        open_ports=settings.apps_open_ports or _is_shared(settings),
    )
    local = LocalSettings(root=data / REPLICAS, launch=launch)
    backend = LocalBackend(machine, plane, AppSecrets(control.vault), local, batch)
    shown, remote = addresses(where, by_host=by_host), not is_loopback(where.host)
    domain = "" if where.base_domain == "localhost" else where.base_domain
    if settings.tls == "proxy" and domain:
        shown = Addresses.below(f"https://{domain}:{urlsplit(settings.public_url).port or 443}")
    elif settings.auth and remote:
        shown = replace(shown, host=_public_host(settings), base_domain=domain)
    return AppServing(
        database,
        backend,
        control.projects,
        control.vault,
        AppSettings(
            contract=contract,
            addresses=shown,
            raw_data_prefix=raw_data_prefix,
            user=process_user(),
            own_names=tuple(sorted(machine_names(where))),
            custom_domains=tuple(domain.lower().strip(".") for domain in settings.apps_own_domains),
            requires_auth=True,
            gpus=lambda project: evictor_of(machine).budget.total(project).gpus,
            place=batch.place if batch else None,
        ),
        grants=control.grants,
    )
