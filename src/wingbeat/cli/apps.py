"""`wingbeat apps`."""

from __future__ import annotations

import contextlib
import datetime as dt
import functools
import json
import os
import sys
import time
import webbrowser
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import click
from click.core import ParameterSource

from wingbeat._aliases import forward_attributes
from wingbeat.auth.owner import owner_headers
from wingbeat.cli import client
from wingbeat.cli.app_logs import parse_since, print_logs
from wingbeat.cli.app_statistics import statistics_text
from wingbeat.cli.command_groups import CommandGroup
from wingbeat.cli.elsewhere import refuse_if_elsewhere
from wingbeat.cli.errors import EXIT_FAILED, CliError, command
from wingbeat.cli.options import output_option, setting_options, settings_of
from wingbeat.cli.running import wait_until
from wingbeat.cli.user_config import client_defaults
from wingbeat.server.local.folder import DataFolder
from wingbeat.server.web.gate import is_loopback
from wingbeat.text import read_text

TIMEOUT_SECONDS = 60.0
"""Seconds for an answer."""
_COLOURS = {"running": "green", "idle": "green", "waking": "green", "failed": "red", "stopped": "bright_black"}

Json = Any


class Unreachable(CliError):
    """The server did not respond, or cannot serve the request now."""


class NotFound(CliError):
    """The server has no such route, or no such object."""


class Server:
    """The running server of a data folder, or one elsewhere, as this command asks it. Apps are named `NAME`, or
    `PROJECT/DOMAIN/NAME`."""

    def __init__(self, values: dict[str, Any]) -> None:
        settings = settings_of(values)
        self.project, self.domain = settings.project, settings.domains[0]
        elsewhere = (values.get("endpoint") or "").rstrip("/")
        if elsewhere:
            if urlsplit(elsewhere).scheme not in ("http", "https") or not urlsplit(elsewhere).hostname:
                raise CliError(
                    f"{elsewhere!r} is not a server URL; expected one such as http://wingbeat:8090",
                    "wingbeat apps --help",
                )
            self.endpoint = elsewhere
            chosen = client_defaults(elsewhere)
            if settings.origins["project"] == "default":
                self.project = chosen.get("project", self.project)
            if settings.origins["domains"] == "default":
                self.domain = chosen.get("domain", self.domain)
            self.headers = _remote_headers(elsewhere, settings.data_dir)
            insecure = ("--insecure",) if elsewhere.startswith("http:") else ()
            self.client: tuple[str | Path, ...] = ("--endpoint", elsewhere, *insecure)
            self.look, self.stop = command("curl", f"{elsewhere}/readyz"), ""
            return
        folder = DataFolder(settings.data_dir)
        info = folder.server()
        if info is None:
            refuse_if_elsewhere(folder, values, EXIT_FAILED)
            raise CliError(
                f"no server is running for the data folder {folder.path}",
                command("wingbeat", "up", "--detach", "--data-dir", folder.path),
            )
        self.endpoint = info.endpoint
        self.headers = owner_headers(folder.path)
        self.client = ("--config", folder.client_config)
        self.look, self.stop = (command("wingbeat", verb, "--data-dir", folder.path) for verb in ("status", "stop"))

    def identity(self, name: str) -> dict[str, str]:
        parts = name.split("/")
        if len(parts) not in (1, 3) or not all(parts):
            raise CliError(f"invalid app name {name!r}: use NAME or PROJECT/DOMAIN/NAME", "wingbeat apps")
        project, domain, name = parts if len(parts) == 3 else (self.project, self.domain, name)
        return {"project": project, "domain": domain, "name": name}

    def name(self, app: dict[str, str]) -> str:
        """As `identity` reads it."""
        own = (app["project"], app["domain"]) == (self.project, self.domain)
        return app["name"] if own else "/".join((app["project"], app["domain"], app["name"]))

    def ask(self, verb: str, **ask: Any) -> Json:
        return self.post(f"/wingbeat/apps/{verb}", ask)

    def post(self, path: str, ask: Json, patience: float | None = TIMEOUT_SECONDS) -> Json:
        """What the server answers. Raises CliError with its own words."""
        return self._request(path, json.dumps(ask).encode(), patience)

    def get(self, path: str) -> Json:
        return self._request(urlsplit(self.endpoint).path + path, None, TIMEOUT_SECONDS)

    def _request(self, path: str, body: bytes | None, patience: float | None) -> Json:
        try:
            status, content = client.request(self.endpoint, path, body, headers=self.headers, timeout=patience)
        except (*client.FAILURES, ValueError) as error:
            raise Unreachable(f"request to {self.endpoint} failed: {error!r}", self.look) from None
        if status == 200:
            with contextlib.suppress(ValueError):
                return json.loads(content)
        if message := client.server_message(content):
            raise {404: NotFound, 503: Unreachable}.get(status, CliError)(message, "")
        message = f"request to {self.endpoint} failed: {client.describe(status, content)}"
        raise (NotFound if status == 404 else Unreachable)(message, self.look)


def _remote_headers(endpoint: str, data_dir: Path) -> dict[str, str]:
    """The key in WINGBEAT_KEY_FILE. Without one, the owner's token if this runs beside `wingbeat serve`."""
    local = is_loopback(urlsplit(endpoint).hostname or "")
    file = os.environ.get("WINGBEAT_KEY_FILE")
    if not file:
        return owner_headers(data_dir) if local and DataFolder(data_dir).server() is None else {}
    if not local and not endpoint.startswith("https:"):
        raise CliError(
            f"refusing to send the key to {endpoint} unencrypted; use https:// or unset WINGBEAT_KEY_FILE", ""
        )
    try:
        key = read_text(Path(file), errors="replace").strip()
    except OSError as error:
        raise CliError(f"cannot read the key {file} (WINGBEAT_KEY_FILE): {error.strerror}", "") from None
    if not (key and key.isascii() and key.isprintable()):
        raise CliError(f"{file} (WINGBEAT_KEY_FILE) must contain one key and nothing else", "")
    return {"authorization": f"Bearer {key}"}


def server_options(function: Callable[..., Any]) -> Callable[..., Any]:
    elsewhere = click.option(
        "--endpoint",
        metavar="URL",
        envvar="WINGBEAT_ENDPOINT",
        show_envvar=True,
        help="URL of a remote server, such as `wingbeat serve` on a cluster. Default: the data folder's server.",
    )
    return setting_options("data_dir", "project")(elsewhere(function))


domain_option = click.option("--domain", default="", help="Domain. Default: the server's first domain.")


def chosen_server(values: dict[str, Any]) -> Server:
    """The server that `server_options` name. --data-dir wins over WINGBEAT_ENDPOINT."""
    from_variable = click.get_current_context().get_parameter_source("endpoint") is not ParameterSource.COMMANDLINE
    return Server({**values, "endpoint": None} if from_variable and values.get("data_dir") else values)


def on_server(function: Callable[..., None]) -> Callable[..., None]:
    """Give `function` the server that the options name; they are taken before and after the name of the command."""

    @server_options
    @click.pass_context
    @functools.wraps(function)
    def with_server(context: click.Context, /, **values: Any) -> None:
        own = {name: values.pop(name) for name in ("data_dir", "project", "config", "endpoint")}
        context.obj = {**(context.obj or {}), **{name: value for name, value in own.items() if value is not None}}
        if context.invoked_subcommand is not None:
            return  # which may have options of its own
        function(Server(context.obj), **values)

    return with_server


@click.group(cls=CommandGroup, invoke_without_command=True)
@server_options
@output_option
@click.pass_context
def apps(context: click.Context, /, output: str, **values: Any) -> None:
    """List and manage apps."""
    context.obj = values
    if context.invoked_subcommand is not None:
        return
    server = Server(values)
    found = server.ask("list")
    try:
        text = json.dumps(found, indent=2) if output == "json" else _table(server, found)
    except KeyError as missing:
        raise CliError(
            f"the running server is another version of Wingbeat and does not report {missing}; restart it with this "
            "version",
            server.stop,
        ) from None
    click.echo(text)


def _table(server: Server, found: list[Json], *, hint: bool = True) -> str:
    if not found:
        return "No apps yet. Serve one:\n  " + command("flyte", *server.client, "serve", "FILE.py", "ENV")
    head = ("APP", "STATE", "REPLICAS", "REVISION", "REQUESTS", "LAST WAKE", "URL")
    rows = [
        (
            server.name(app["app"]),
            app["state"],
            str(app["replicas"]),
            _revision(app),
            *((f"{app['requests']:,}", _ago(app["last_wake"])) if app.get("counts_requests", True) else ("n/a", "n/a")),
            app["url"],
        )
        for app in found
    ]
    widths = [max(len(row[i]) for row in (head, *rows)) for i in range(len(head))]
    lines = [_line(head, widths, bold=True)]
    for app, row in zip(found, rows, strict=True):
        warning = app.get("warning")
        lines.append(
            _line(row, widths, fg="yellow" if warning and app["state"] != "failed" else _COLOURS.get(app["state"]))
        )
        if warning:
            see = f"; see: wingbeat apps show {row[0]}" if hint else ""
            lines.append(click.style(f"  {warning} in the last hour{see}", fg="yellow"))
        if app["browser_url"] != app["url"]:
            lines.append(f"  in a browser: {app['browser_url']}")
        lines += [f"  {line}" for line in app["note"].splitlines()]
    if any(app["wants_auth"] and not app["asks_for_key"] for app in found):
        lines += [
            "",
            "Authentication is not enforced: apps with requires_auth are open to anyone who can reach their address.",
            "To require API keys on one machine: wingbeat up --apps-auth on",
        ]
    return "\n".join(lines)


def _line(cells: tuple[str, ...], widths: list[int], *, bold: bool = False, fg: str | None = None) -> str:
    texts = [f"{cell:<{width}}" for cell, width in zip(cells, widths, strict=True)]
    if bold:
        return click.style("  ".join(texts).rstrip(), bold=True)
    texts[1] = click.style(texts[1], fg=fg)
    return "  ".join(texts).rstrip()


def _revision(app: Json) -> str:
    """The newest; behind it who gets the requests, where that is another."""
    parts = [part for part in app["traffic"] if part["percent"]]
    if [part["revision"] for part in parts] != [app["revision"]]:
        shown = ", ".join("{revision}={percent}".format(**part) for part in parts)
        return f"{app['revision']} ({shown})"
    serving = app["serving"]
    return f"{app['revision']} (serving {serving})" if serving not in (0, app["revision"]) else str(app["revision"])


def _ago(at: str | None) -> str:
    if not at:
        return "-"
    seconds = int((dt.datetime.now(dt.UTC) - dt.datetime.fromisoformat(at)).total_seconds())
    for size, unit in ((86400, "d"), (3600, "h"), (60, "min")):
        if seconds >= size:
            return f"{seconds // size} {unit} ago"
    return f"{max(seconds, 0)} s ago"


def _say(server: Server, app: Json) -> None:
    """What has become of an app. One that starts is waited for; Ctrl-C leaves it to itself."""
    identity = {part: app["app"][part] for part in ("project", "domain", "name")}

    def settled() -> bool:
        nonlocal app
        app = server.ask("show", **identity)
        return app["state"] not in ("waiting", "starting")

    wait_until(settled, TIMEOUT_SECONDS)
    more = f": {app['note']}" if app["note"] else ""
    failed = app["state"] == "failed"
    state = "has failed" if failed else f"is {app['state']}"
    click.echo(f"{server.name(app['app'])} {state} at revision {app['revision']}{more}")
    if failed:
        raise SystemExit(1)


@apps.command()
@click.argument("app")
@on_server
def stop(server: Server, app: str) -> None:
    """Stop an app. It has no replicas and serves no requests until it is started."""
    _say(server, server.ask("stop", **server.identity(app)))


@apps.command()
@click.argument("app")
@on_server
def start(server: Server, app: str) -> None:
    """Start a stopped or failed app."""
    _say(server, server.ask("start", **server.identity(app)))


@apps.command()
@click.argument("app")
@on_server
def restart(server: Server, app: str) -> None:
    """Replace an app's replicas without downtime, for example after rotating a secret.

    Waits for the new replicas. If they fail to start, the old ones keep serving and the command exits with 1."""
    identity = server.identity(app)
    found, answered, note = server.ask("restart", **identity), time.monotonic(), ""
    while found["restarting"] or found["state"] in ("waiting", "starting"):
        if found["note"] and found["note"] != note:
            click.echo(note := found["note"], err=True)
        time.sleep(0.25)
        try:
            found, answered = server.ask("show", **identity), time.monotonic()
        except Unreachable:  # The next server continues the restart.
            if time.monotonic() - answered > TIMEOUT_SECONDS:
                raise
    name, kept = server.name(found["app"]), ", so the old ones keep serving" if found["replicas"] else ""
    if failure := found["restart_failure"]:
        raise CliError(f"the new replicas of {name} did not start{kept}: {failure}", f"wingbeat apps logs {name}")
    if found["state"] == "failed" and found["replicas"]:
        click.echo(f"{name} was restarted at revision {found['serving']}; revision {found['revision']} has failed")
    else:
        _say(server, found)


@apps.command()
@click.argument("app")
@click.option(
    "--to", "revision", type=int, default=0, help="Revision to roll back to. Default: the last one that served traffic."
)
@on_server
def rollback(server: Server, app: str, revision: int) -> None:
    """Roll back: deploy an earlier revision as a new revision."""
    _say(server, server.ask("rollback", revision=revision, **server.identity(app)))


@apps.command()
@click.argument("app")
@click.argument("parts", nargs=-1, metavar="[latest | REVISION=PERCENT ...]")
@click.option(
    "--tag", "tags", multiple=True, metavar="TAG=REVISION", help="Tag a revision, which gives it its own URL."
)
@on_server
def traffic(server: Server, app: str, parts: tuple[str, ...], tags: tuple[str, ...]) -> None:
    """Show or set how an app's traffic is split between revisions.

    3=90 sends 90 % of the requests to revision 3 and the rest to the latest revision. Each call replaces the previous
    split; `latest` alone sends all traffic to the latest revision."""
    if not parts and not tags:
        found = server.ask("show", **server.identity(app))
    else:
        shares = [_numbers(part, "REVISION=PERCENT, like 3=90") for part in parts if part != "latest"]
        named = [(tag.rpartition("=")[0], *_numbers(f"{tag.rpartition('=')[2]}=0", "TAG=REVISION")) for tag in tags]
        found = server.ask(
            "traffic",
            **server.identity(app),
            shares=[
                *({"revision": revision, "percent": percent} for revision, percent in shares),
                *({"revision": revision, "tag": tag} for tag, revision, _ in named),
            ],
        )
    for part in found["traffic"]:
        click.echo(f"revision {part['revision']}  {part['percent']:>3} %")
        for tag, url in part["tags"].items():
            click.echo(f"  {tag}  {url or 'has no URL on this server'}")
    if found["state"] == "failed":
        click.echo(f"Warning: revision {found['revision']} has failed; see: wingbeat apps logs {app}", err=True)


def _numbers(text: str, form: str) -> tuple[int, int]:
    revision, _, percent = text.partition("=")
    if not (revision.isdecimal() and percent.isdecimal()):
        raise CliError(f"invalid argument {text!r}: expected {form}", "wingbeat apps traffic --help")
    return int(revision), int(percent)


@apps.command()
@click.argument("app")
@output_option
@on_server
def show(server: Server, app: str, output: str) -> None:
    """Show an app's status codes, latency, cold starts, memory and restarts in the last hour, by revision."""
    found = server.ask("show", **server.identity(app))
    if output == "json":
        click.echo(json.dumps(found, indent=2))
    else:
        click.echo(f"{_table(server, [found], hint=False)}\n\n{statistics_text(found)}")


@apps.command("open")
@click.argument("app")
@on_server
def open_app(server: Server, app: str) -> None:
    """Open an app in the browser."""
    url = server.ask("show", **server.identity(app))["browser_url"]
    click.echo(url)
    webbrowser.open(url)


@apps.command()
@click.argument("app")
@click.option("--follow", "-f", is_flag=True, help="Stream new lines until Ctrl-C.")
@click.option("--replica", default="", help="Show only this replica's logs.")
@click.option("--since", default="", metavar="TIME", help="Skip older lines, as in 10m or 2026-05-01T14:30.")
@click.option("--tail", type=click.IntRange(0, 100_000), metavar="N", help="Start with the last N lines.")
@click.option("--timestamps/--no-timestamps", "-t", default=None, help="Show each line's time. Default: on a terminal.")
@on_server
def logs(
    server: Server,
    app: str,
    follow: bool,
    replica: str,
    since: str = "",
    tail: int | None = None,
    timestamps: bool | None = None,
) -> None:
    """Print an app's logs, including those of terminated replicas.

    Without --since or --tail, it starts with the last 1,000 lines of each replica."""
    identity, start = server.identity(app), parse_since(since) if since else None
    if (start or tail is not None) and "statistics" not in server.ask("show", **identity):
        raise CliError("the running server is too old for --since and --tail; upgrade and restart it", server.stop)
    times = sys.stdout.isatty() if timestamps is None else timestamps
    print_logs(
        server.endpoint, server.headers, identity, replica, follow=follow, timestamps=times, since=start, tail=tail
    )


@apps.group(invoke_without_command=True)
@on_server
def keys(server: Server) -> None:
    """List, add or remove API keys for apps that require authentication."""
    found = server.ask("keys")
    if not found:
        click.echo("No API keys yet. Create one for all apps:\n  wingbeat apps keys add NAME")
    for key in found:
        opens = server.name({**key, "name": key["app"]}) if key["app"] else "every app"
        click.echo(f"{key['name']}  valid for {opens}, created by {key['created_by']}, {_ago(key['created_at'])}")


for_app = click.option("--app", default="", help="Restrict the key to this app. Default: all apps.")


@keys.command()
@click.argument("name")
@for_app
@on_server
def add(server: Server, name: str, app: str) -> None:
    """Create an API key and print it. It is shown only once."""
    key = server.ask("add-key", key=name, **(server.identity(app) if app else {}))["key"]
    click.echo(key)
    click.echo(f"Use it: curl -H 'Authorization: Bearer {key}' URL", err=True)


@keys.command()
@click.argument("name")
@for_app
@on_server
def remove(server: Server, name: str, app: str) -> None:
    """Revoke an API key."""
    server.ask("remove-key", key=name, **(server.identity(app) if app else {}))
    click.echo(f"Revoked the API key {name}.")


forward_attributes(__name__)
