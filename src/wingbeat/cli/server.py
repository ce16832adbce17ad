"""The connection of a command to its server, and the options that select it."""

from __future__ import annotations

import contextlib
import functools
import json
import os
import re
import ssl
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlsplit

import click
import msgspec
from click.core import ParameterSource

from wingbeat import __version__
from wingbeat.auth.owner import owner_headers
from wingbeat.cli import client
from wingbeat.cli.elsewhere import refuse_if_elsewhere
from wingbeat.cli.errors import EXIT_NOT_RUNNING, CliError, command
from wingbeat.cli.flyte_config import read_key
from wingbeat.cli.options import setting_options
from wingbeat.cli.running import console_link, data_dir_option
from wingbeat.cli.selecting import select
from wingbeat.cli.target import find_target, is_local, refuse_unclear_target, serves
from wingbeat.cli.terminal import echo
from wingbeat.common.text import safe
from wingbeat.sdk.remote import errors as remote
from wingbeat.sdk.text.advice import adapted

TIMEOUT_SECONDS = 60.0
"""Seconds for an answer."""
VERSION_PATH = "/wingbeat/v1/version"

Json = Any
T = TypeVar("T")
Decorator = Callable[[Callable[..., None]], Callable[..., None]]


class Unreachable(CliError, remote.Unreachable):
    """The server did not respond, or cannot serve the request now."""


class NotFound(CliError, remote.NotFound):
    """The server has no such route, or no such object."""


class ServerTooOld(CliError):
    """A request failed, and the server is of an older release than this command."""


class Server:
    """The server that `find_target` selects. Credentials go only to the server that they are for, and are read again
    when it refuses them, because a restart replaces the owner's token. Apps are named `NAME` or `PROJECT/DOMAIN/NAME`.

    `client` selects the same server for the SDK, and `selection` composes commands for it."""

    def __init__(self, values: dict[str, Any], *, follow_flyte: bool = False) -> None:
        self._target = target = find_target(values, follow_flyte=follow_flyte)
        self.project, self.domain = target.project, target.domain
        folder, config, info = target.folder, target.config, target.folder.server()
        self._owner = not target.endpoint or bool(target.configured and info and info.endpoint == target.endpoint)
        self._logged_in = False
        self.key_file = "" if self._owner else os.environ.get("WINGBEAT_KEY_FILE", "")
        """The file whose key takes precedence over the configuration's login, if any."""
        if target.endpoint:
            self.endpoint = target.endpoint
        elif info:
            self.endpoint = info.endpoint
        else:
            refuse_if_elsewhere(folder, values)
            start = command("wingbeat", "up", "--detach", "--data-dir", folder.path)
            raise Unreachable(f"no server is running for the data folder {folder.path}", start, EXIT_NOT_RUNNING)
        is_here = self._owner or (target.configured and serves(folder, self.endpoint))
        self.selection = select(target, values, follows_flyte=follow_flyte, is_here=is_here)
        self.client = tuple(self.selection.flyte)
        self._version = info.version if info and is_here else None
        """None until the server was asked. Empty if it does not say."""
        if is_here:
            self.look = command("wingbeat", "status", "--data-dir", folder.path)
            self.stop = command("wingbeat", "stop", "--data-dir", folder.path)
        else:
            self.look, self.stop = command("curl", f"{self.endpoint}/readyz"), ""
        self._source = f" (from {config.origin})" if target.configured else ""
        self._tls = self._tls_context()
        try:
            self.headers = self._credentials()
        except CliError:
            if target.configured:  # The owner's token does not exist until the server has started.
                self.headers = {}
                self._send("/readyz", None, TIMEOUT_SECONDS)
            raise

    def console_link(self, url: str) -> str:
        """The URL of one of its pages, for a browser."""
        return console_link(self._target.folder, url)

    def _credentials(self) -> dict[str, str]:
        folder, local = self._target.folder, is_local(self.endpoint)
        if self._owner:
            return owner_headers(folder.path)
        if self.key_file:
            if not local and not self.endpoint.startswith("https:"):
                message = f"refusing to send the key to {self.endpoint} unencrypted"
                raise CliError(f"{message}; use https:// or unset WINGBEAT_KEY_FILE", "")
            return _bearer(read_key(Path(self.key_file), "WINGBEAT_KEY_FILE"))
        if self._has_config and (token := self._target.config.token()):
            return _bearer(token)
        beside_serve = local and not self._target.configured and folder.server() is None
        return owner_headers(folder.path) if beside_serve else {}

    @property
    def _has_config(self) -> bool:
        """Whether the login and the certificates of the configuration apply."""
        config = self._target.config
        return (
            self.endpoint.startswith("https:")
            and bool(config.path or self._target.configured)
            and bool(config.endpoint)
        )

    def _tls_context(self) -> ssl.SSLContext | None:
        config = self._target.config
        if self._has_config and (authority := config.text("admin.caCertFilePath")):
            with contextlib.suppress(OSError):  # The request fails then, unless the system trusts the server.
                return ssl.create_default_context(cafile=authority)
        elif self._has_config and config.get("admin.insecureSkipVerify"):
            context = ssl.create_default_context()
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            return context
        return None

    def authority(self) -> bytes | None:
        """The certificates to trust instead of the system's, for the RPC client."""
        if self._tls is None:
            return None
        if file := self._target.config.text("admin.caCertFilePath"):
            return Path(file).read_bytes()
        url = urlsplit(self.endpoint)
        return ssl.get_server_certificate((url.hostname or "", url.port or 443)).encode()

    def command(self, *words: str | Path) -> str:
        """A `flyte` or `wingbeat` command for this server, project and domain."""
        return self.selection.command(*words)

    def adapted(self, message: str) -> str:
        """A message of this server, with commands that work in this shell."""
        return adapted(message, self.selection)

    def announce(self) -> None:
        """For a command that changes something. Standard output stays as scripts know it."""
        echo(safe(f"Server: {self.endpoint}{self._source}"), err=True)

    def unset_other_login(self) -> None:
        """Before the SDK runs in this process with `client`: it prefers these variables to the data folder's file."""
        target = self._target
        if not (target.endpoint or serves(target.folder, target.config.endpoint)):
            for name in list(os.environ):
                if name == "FLYTE_API_KEY" or name.startswith(("FLYTE_ADMIN_", "FLYTE_AUTH_")):
                    del os.environ[name]

    def with_scope_origin(self, message: str) -> str:
        """A message about something missing from the project, and a line that says what chose that project."""
        project, domain = self._target.scope_origins
        if project and project == domain:
            return f"{message}\n{safe(f'The project and domain are set in {project}.')}"
        origins = {"project": project, "domain": domain}
        lines = [safe(f"The {name} is set in {origin}.") for name, origin in origins.items() if origin]
        return "\n".join([message, *lines])

    def none_found(self, things: str) -> str:
        """The heading of an empty list."""
        return self.with_scope_origin(safe(f"No {things} in {self.project}/{self.domain}."))

    def identity(self, name: str) -> dict[str, str]:
        parts = name.split("/")
        if len(parts) not in (1, 3) or not all(parts):
            raise CliError(
                f"invalid app name {name!r}: use NAME or PROJECT/DOMAIN/NAME", self.command("wingbeat", "apps")
            )
        project, domain, name = parts if len(parts) == 3 else (self.project, self.domain, name)
        return {"project": project, "domain": domain, "name": name}

    def name(self, app: dict[str, str]) -> str:
        """As `identity` reads it."""
        return app["name"] if (app["project"], app["domain"]) == (self.project, self.domain) else full_name(app)

    def ask(self, verb: str, **ask: Any) -> Json:
        return self.post(f"/wingbeat/apps/{verb}", ask)

    def post(self, path: str, ask: Json, patience: float | None = TIMEOUT_SECONDS) -> Json:
        """What the server answers. Raises CliError with its own words."""
        return self._request(path, json.dumps(ask).encode(), patience)

    def get(self, path: str) -> Json:
        return self._request(urlsplit(self.endpoint).path + path, None, TIMEOUT_SECONDS)

    def convert(self, response: Json, kind: type[T]) -> T:
        """The response as `kind`. Raises ServerTooOld if that is why it does not fit."""
        try:
            return msgspec.convert(response, kind)
        except msgspec.ValidationError as error:
            self._refuse_if_older(str(error))
            raise

    def _refuse_if_older(self, failure: str) -> None:
        """Called only after a `failure`, so that a request that works costs nothing more. Raises ServerTooOld."""
        if self._version is None:
            self._version = self._fetch_version()
        if _release(self._version) >= _release(__version__):
            return
        theirs = self._version or "0.5.0 or older, or is neither `wingbeat up` nor `wingbeat serve`"
        raise ServerTooOld(
            safe(
                f"this command is Wingbeat {__version__}, but the server at {self.endpoint}{self._source} is {theirs}. "
                f"Upgrade and restart it, or use the CLI of its version. The request failed with: {failure}"
            ),
            self.look,
        )

    def _fetch_version(self) -> str:
        """Empty for a server without the route. Raises Unreachable."""
        status, content = self._send(urlsplit(self.endpoint).path + VERSION_PATH, None, TIMEOUT_SECONDS)
        if status == 404:
            return ""
        try:
            return msgspec.json.decode(content, type=_Version).version
        except msgspec.MsgspecError:
            message = f"request to {self.endpoint}{self._source} failed: {client.describe(status, content)}"
            raise Unreachable(message, self.look) from None

    def _request(self, path: str, body: bytes | None, patience: float | None) -> Json:
        status, content = self._send(path, body, patience)
        for renew in (self._read_again, self._log_in, self._log_in):  # A cached login may have expired.
            if status == 401 and renew():
                status, content = self._send(path, body, patience)
        if status == 200:
            with contextlib.suppress(ValueError):
                return json.loads(content)
        if status == 404:
            self._refuse_if_older(client.server_message(content) or client.describe(status, content))
        if message := client.server_message(content):
            if status == 404 and self.project in message:
                message = self.with_scope_origin(message)
            raise {404: NotFound, 503: Unreachable}.get(status, CliError)(self.adapted(message), "")
        message = f"request to {self.endpoint}{self._source} failed: {client.describe(status, content)}"
        raise (NotFound if status == 404 else Unreachable)(message, self.look)

    def _send(self, path: str, body: bytes | None, patience: float | None) -> tuple[int, bytes]:
        try:
            return client.request(self.endpoint, path, body, headers=self.headers, timeout=patience, tls=self._tls)
        except (*client.FAILURES, ValueError) as error:
            raise self._failure(error) from None

    def _failure(self, error: Exception) -> Unreachable:
        if isinstance(error, ssl.SSLCertVerificationError):
            message = f"the certificate of {self.endpoint}{self._source} is not trusted: {error.verify_message}"
            remedy = "For a private authority, set admin.caCertFilePath in flyte's configuration, or SSL_CERT_FILE"
            return Unreachable(f"{message.rstrip('.')}. {remedy}", self.look)
        if not isinstance(error, ConnectionRefusedError):
            return Unreachable(f"request to {self.endpoint}{self._source} failed: {error!r}", self.look)
        folder, advice = self._target.folder, self.look
        if self._target.configured and is_local(self.endpoint) and not self._owner:
            if folder.server():  # It has moved to another port.
                advice = command("wingbeat", "init", "--force", *data_dir_option(folder))
            else:
                advice = command("wingbeat", "up", "--detach", *data_dir_option(folder))
        message = f"no server is running at {self.endpoint}{self._source}"
        return Unreachable(message, advice, EXIT_NOT_RUNNING)

    def _read_again(self) -> bool:
        if self._logged_in:
            return False
        refused, self.headers = self.headers, self._credentials()
        return self.headers != refused

    def _log_in(self) -> bool:
        """Single sign-on, by the SDK and with its cached tokens."""
        if not self._has_config or (self.headers and not self._logged_in):
            return False
        from wingbeat.sdk.client.login import access_token

        try:
            token = access_token(self._target.config.path, renew=self._logged_in)
        except Exception as error:
            raise CliError(
                safe(f"the login to {self.endpoint} failed: {error}"), self.command("flyte", "whoami")
            ) from None
        self.headers, self._logged_in = _bearer(token), True
        return True


class _Version(msgspec.Struct):
    version: str


def _release(version: str) -> tuple[int, ...]:
    """The major and minor number."""
    return tuple(int(number) for number in re.findall(r"[0-9]+", version)[:2])


def _bearer(token: str) -> dict[str, str]:
    return {"authorization": f"Bearer {token}"}


def full_name(app: dict[str, str]) -> str:
    return "/".join((app["project"], app["domain"], app["name"]))


def server_options(function: Callable[..., Any]) -> Callable[..., Any]:
    elsewhere = click.option(
        "--endpoint",
        metavar="URL",
        envvar="WINGBEAT_ENDPOINT",
        show_envvar=True,
        help="URL of a remote server, such as `wingbeat serve` on a cluster.",
    )
    return setting_options("data_dir", "project")(elsewhere(function))


domain_option = click.option("--domain", default="", help="Domain. Default: flyte's, or the server's first domain.")


def chosen_values(values: dict[str, Any]) -> dict[str, Any]:
    """--data-dir wins over WINGBEAT_ENDPOINT."""
    context: click.Context | None = click.get_current_context()
    while context and context.get_parameter_source("endpoint") is not ParameterSource.COMMANDLINE:
        context = context.parent
    return {**values, "endpoint": None} if context is None and values.get("data_dir") else values


def chosen_server(values: dict[str, Any]) -> Server:
    """For the commands about runs, triggers and apps, which follow the configuration of `flyte`."""
    return Server(chosen_values(values), follow_flyte=True)


def subcommand_on(connect: Callable[[dict[str, Any]], Server]) -> Decorator:
    """Gives a subcommand its server. The options that select it are taken before and after the subcommand's name."""

    def decorate(function: Callable[..., None]) -> Callable[..., None]:
        @server_options
        @click.pass_context
        @functools.wraps(function)
        def with_server(context: click.Context, /, **values: Any) -> None:
            own = {name: values.pop(name, None) for name in ("data_dir", "project", "domain", "config", "endpoint")}
            given = {name for name in own if context.get_parameter_source(name) is ParameterSource.COMMANDLINE}
            context.obj = {**own, **(context.obj or {}), **{name: own[name] for name in given}}
            if context.invoked_subcommand is None:
                function(connect(context.obj), **values)

        return with_server

    return decorate


def managed_server(values: dict[str, Any]) -> Server:
    """For the commands about users, which do not follow the configuration of `flyte`."""
    return Server(chosen_values(values))


def _unambiguous_server(values: dict[str, Any]) -> Server:
    refuse_unclear_target(chosen_values(values), takes_endpoint=True)
    return managed_server(values)


on_server = subcommand_on(managed_server)
on_unambiguous_server = subcommand_on(_unambiguous_server)
"""For a subcommand that deletes."""
