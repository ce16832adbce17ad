"""`wingbeat users`."""

from __future__ import annotations

import contextlib
import json
import re
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
import msgspec

from wingbeat.auth.users import User, key_id
from wingbeat.cli.command_groups import CommandGroup
from wingbeat.cli.errors import CliError
from wingbeat.cli.exposure import warn_of_keys
from wingbeat.cli.flyte_config import project_files
from wingbeat.cli.options import output_option
from wingbeat.cli.server import Server, managed_server, on_server, on_unambiguous_server, server_options
from wingbeat.cli.terminal import echo
from wingbeat.cli.user_config import write_user_config
from wingbeat.common.privacy import make_folder
from wingbeat.sdk.text.commands import command, command_line
from wingbeat.settings.quantities import parse_seconds


def _ask(server: Server, verb: str, **request: Any) -> Any:
    try:
        return server.post(f"/wingbeat/users/{verb}", request)
    except CliError as error:
        if error.message.startswith("path not found"):
            message = f"the server at {server.endpoint} has no users, because it was started without --auth"
            raise CliError(message, command("wingbeat", "up", "--help")) from None
        raise


def _roles(context: click.Context, parameter: click.Parameter, values: tuple[str, ...]) -> dict[str, str]:
    roles = {}
    for value in values:
        match = re.fullmatch(r"(?:([^=]+)=)?(viewer|runner|admin|none)", value)
        if match is None:
            raise click.BadParameter(f"{value!r}: expected [PROJECT=]ROLE, where ROLE is viewer, runner, admin or none")
        roles[match[1] or "*"] = match[2]
    return roles


def _lifetime(context: click.Context, parameter: click.Parameter, value: str | None) -> float | None:
    if value is None:
        return None
    with contextlib.suppress(ValueError):
        if 0 < (seconds := float(parse_seconds(value))) <= 100 * 365 * 86400:
            return seconds
    raise click.BadParameter(f"{value!r}: expected a positive duration such as 12h or 90d, of at most 100 years")


def _key_options(function: Callable[..., Any]) -> Callable[..., Any]:
    expires = click.option(
        "--expires", metavar="DURATION", callback=_lifetime, help="Lifetime of the key, e.g. 90d. Default: unlimited."
    )
    folder = click.option(
        "--folder", type=click.Path(path_type=Path), help="New folder for the configuration. Default: ./wingbeat-NAME."
    )
    return expires(folder(function))


def _describe(roles: dict[str, str]) -> str:
    return ", ".join(f"{role} in {'all projects' if p == '*' else p}" for p, role in roles.items()) or "no roles"


@click.group(cls=CommandGroup, invoke_without_command=True)
@server_options
@output_option
@click.pass_context
def users(context: click.Context, /, output: str, **values: Any) -> None:
    """List and manage the users of a server started with --auth."""
    context.obj = values
    if context.invoked_subcommand is None:
        _list(managed_server(values), output)


@users.command("list")
@output_option
@on_server
def list_users(server: Server, output: str) -> None:
    """List users with their roles and keys."""
    _list(server, output)


def _list(server: Server, output: str) -> None:
    found = _ask(server, "list")
    if output == "json":
        echo(json.dumps(found, indent=2))
        return
    if not found:
        echo(f"No users yet. Add one: {server.command('wingbeat', 'users', 'add', 'NAME')}")
    for user in msgspec.convert(found, list[User]):
        echo(f"{user.name}: {_describe(user.roles)}")
        for key in user.keys:
            expiry = f"{key.expires_at:%Y-%m-%d %H:%M} UTC" if key.expires_at else "never"
            kind = "session" if ":" in user.name else "key"
            echo(f"  {kind} {key.id}  {key.state:<7}  created {key.created_at:%Y-%m-%d}  expires {expiry}")


@users.command()
@click.argument("name")
@click.option(
    "--role",
    "roles",
    multiple=True,
    metavar="[PROJECT=]ROLE",
    callback=_roles,
    help="viewer, runner or admin; without PROJECT, in all projects. Repeatable. Default: runner in the default "
    "project.",
)
@_key_options
@on_server
def add(server: Server, name: str, roles: dict[str, str], expires: float | None, folder: Path | None) -> None:
    """Create a user, and write a client configuration with its first key."""
    if not roles and (project := click.get_current_context().obj.get("project")):
        roles = {project: "runner"}
    _issue(server, "add", name, folder, roles=roles, expires_in=expires)


@users.command("add-key")
@click.argument("name")
@_key_options
@on_server
def add_key(server: Server, name: str, expires: float | None, folder: Path | None) -> None:
    """Write a client configuration with another key. Earlier keys stay valid."""
    _issue(server, "add-key", name, folder, expires_in=expires)


def _issue(server: Server, verb: str, name: str, folder: Path | None, **request: Any) -> None:
    folder = (folder or Path(f"wingbeat-{name.replace('/', '_')}")).absolute()
    try:
        make_folder(folder.parent)
        folder.mkdir(mode=0o700)  # First, because a key is shown only once.
    except OSError as error:
        raise CliError(f"cannot create {folder}: {error.strerror}; name a new folder with --folder", "") from None
    try:
        issued = _ask(server, verb, name=name, **request)
    except CliError:
        folder.rmdir()
        raise
    try:
        write_user_config(folder, name, issued)
    except OSError as error:
        _ask(server, "revoke", name=name, key=issued["id"])
        message = f"cannot write to {folder}: {error.strerror}; the new key was revoked"
        raise CliError(message, server.command("wingbeat", "users", "add-key", name, "--folder", "FOLDER")) from None
    echo(
        f"Issued key {issued['id']} to {name} ({_describe(issued['roles'])}) for {issued['endpoint']}.\n"
        f"Send the folder {folder} to {name} over a private channel. To use it:\n"
        f"  source {shlex.quote(str(folder / 'activate'))}\n  {command_line('flyte', *_config(folder), 'get', 'run')}"
    )
    warn_of_keys(folder, f"Send it, then delete it: rm -r {shlex.quote(str(folder))}")


def _config(folder: Path) -> tuple[str | Path, ...]:
    """The option that `flyte` needs here to read that folder's configuration, after `activate`."""
    return ("--config", folder / "config.yaml") if any(project_files()) else ()


@users.command("sso-config")
@click.option("--folder", type=click.Path(path_type=Path), default="wingbeat-sso", help="New folder for it.")
@on_server
def sso_config(server: Server, folder: Path) -> None:
    """Write the client configuration for everyone who uses single sign-on."""
    defaults = _ask(server, "sso-config")
    try:
        folder.mkdir(0o755, parents=True)  # Everyone may read it, but nobody else may change what they source.
        write_user_config(folder.absolute(), "", defaults)
    except OSError as error:
        raise CliError(f"cannot create {folder}: {error.strerror}; name a new folder with --folder", "") from None
    activate = shlex.quote(str(folder / "activate"))
    login = command_line("flyte", *_config(folder), "whoami")
    echo(f"Share the folder {folder}; it holds no secret. To log in:\n  source {activate}\n  {login}")


@users.command("set-role")
@click.argument("name")
@click.argument("roles", nargs=-1, required=True, metavar="[PROJECT=]ROLE...", callback=_roles)
@on_unambiguous_server
def set_role(server: Server, name: str, roles: dict[str, str]) -> None:
    """Set a user's role in a project, or in all projects. The role `none` removes it."""
    held = _ask(server, "set-role", name=name, roles=roles)
    echo(f"{name}: {_describe(held)}")


@users.command()
@click.argument("name")
@click.argument("key", required=False, metavar="[KEY_ID]")
@on_unambiguous_server
def revoke(server: Server, name: str, key: str | None) -> None:
    """Revoke one key or SSO session of a user, or all of them. Their open streams end; their runs continue."""
    if key == "":
        raise click.UsageError("KEY_ID is empty. Name a key, or omit it to revoke all keys")
    key = key or ""
    count = _ask(server, "revoke", name=name, key=key_id(key) or key)
    echo(f"Revoked {count} {'session' if ':' in name else 'key'}{'s' * (count != 1)} of {name}.")


@users.command()
@click.argument("name")
@on_unambiguous_server
def remove(server: Server, name: str) -> None:
    """Remove a user, and revoke their keys and the app keys that they created. List their work that continues."""
    result = _ask(server, "remove", name=name) or {}
    echo(f"Removed {name}.")
    for title, field in (("Revoked the app keys that they created", "app_keys"), ("Still active", "continuing")):
        if result.get(field):
            echo("\n  ".join([f"\n{title}:", *result[field]]))
    if result.get("continuing"):
        echo("\n  ".join(["\nThese continue, and this list is not shown again. To stop one:", *_stop_commands(server)]))


def _stop_commands(server: Server) -> list[str]:
    scope = ("--project", "PROJECT", "--domain", "DOMAIN")
    return [
        server.command("flyte", "update", "trigger", "NAME", "TASK", "--deactivate", *scope),
        server.command("wingbeat", "apps", "stop", "NAME", *scope),
        server.command("wingbeat", "backfill", "--cancel", "ID", *scope),
        server.command("flyte", "abort", "run", "NAME", *scope),
    ]


@users.command()
@click.argument("name", default="")
@click.option("--limit", type=click.IntRange(1, 100_000), default=100, help="Number of entries. Default: 100.")
@output_option
@on_server
def audit(server: Server, name: str, limit: int, output: str) -> None:
    """Show the newest entries of the audit log, optionally of one user or one --project."""
    project = click.get_current_context().obj.get("project") or ""
    entries = _ask(server, "audit", name=name, project=project, limit=limit)
    if output == "json":
        echo(json.dumps(entries, indent=2))
        return
    for entry in entries:
        fields = (entry[field] or "-" for field in ("outcome", "actor", "address", "operation", "target"))
        echo("  ".join([entry["time"][:19] + "Z", *fields]))
