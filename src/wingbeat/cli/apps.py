"""`wingbeat apps`."""

from __future__ import annotations

import datetime as dt
import json
import sys
import webbrowser
from collections.abc import Callable
from typing import Any

import click

from wingbeat.cli.app_logs import parse_since, print_logs
from wingbeat.cli.app_statistics import statistics_text
from wingbeat.cli.app_wait import Wait, deployment_result, is_changing, status_text
from wingbeat.cli.command_groups import CommandGroup
from wingbeat.cli.errors import EXIT_FAILED, EXIT_USAGE, CliError, command
from wingbeat.cli.options import output_option
from wingbeat.cli.server import Json as Json
from wingbeat.cli.server import Server as Server
from wingbeat.cli.server import chosen_server, domain_option, full_name, subcommand_on
from wingbeat.cli.server import server_options as server_options
from wingbeat.cli.terminal import echo, style
from wingbeat.sdk.text.words import rough_span
from wingbeat.settings.quantities import parse_seconds

WAIT_LIMIT = "10m"
"""How long commands wait for an app to start or stop."""
_COLOURS = {"running": "green", "idle": "green", "waking": "green", "failed": "red", "stopped": "bright_black"}


def _on_server(function: Callable[..., None]) -> Callable[..., None]:
    return domain_option(subcommand_on(chosen_server)(function))


@click.group(cls=CommandGroup, invoke_without_command=True)
@server_options
@domain_option
@output_option
@click.pass_context
def apps(context: click.Context, /, output: str, **values: Any) -> None:
    """List and manage apps.

    APP is PROJECT/DOMAIN/NAME, or a NAME in the project and domain that `flyte` uses in this folder."""
    context.obj = values
    if context.invoked_subcommand is None:
        _list(chosen_server(values), output)


@apps.command("list")
@output_option
@_on_server
def list_apps(server: Server, output: str) -> None:
    """List the apps of all projects. `wingbeat apps` does the same."""
    _list(server, output)


def _list(server: Server, output: str) -> None:
    found = server.ask("list")
    try:
        text = json.dumps(found, indent=2) if output == "json" else _table(server, found)
    except KeyError as missing:
        raise CliError(
            f"the running server is another version of Wingbeat and does not report {missing}; restart it with this "
            "version",
            server.stop,
        ) from None
    echo(text)


def _table(server: Server, found: list[Json], *, hint: bool = True) -> str:
    if not found:
        return "No apps yet. Serve one:\n  " + server.command("flyte", "serve", "FILE.py", "ENV")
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
            see = f"; see: {server.command('wingbeat', 'apps', 'show', row[0])}" if hint else ""
            lines.append(style(f"  {warning} in the last hour{see}", fg="yellow"))
        if app["browser_url"] != app["url"]:
            lines.append(f"  in a browser: {app['browser_url']}")
        lines += [f"  {line}" for line in server.adapted(app["note"]).splitlines()]
    return "\n".join(lines)


def _line(cells: tuple[str, ...], widths: list[int], *, bold: bool = False, fg: str | None = None) -> str:
    texts = [f"{cell:<{width}}" for cell, width in zip(cells, widths, strict=True)]
    if bold:
        return style("  ".join(texts).rstrip(), bold=True)
    texts[1] = style(texts[1], fg=fg)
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
    return f"{rough_span((dt.datetime.now(dt.UTC) - dt.datetime.fromisoformat(at)).total_seconds())} ago"


def _change(server: Server, verb: str, app: str, **fields: Any) -> Json:
    identity = server.identity(app)
    server.announce()
    return server.ask(verb, **identity, **fields)


def _check_not_overtaken(server: Server, changed: Json, app: Json) -> None:
    """`changed` is the server's reply to this command's own change, and `app` is the status now."""
    stopped = app["state"] == "stopped"
    if stopped != (changed["state"] == "stopped"):
        other = "stopped it" if stopped else "started it"
    elif not stopped and app["revision"] != changed["revision"]:
        other = f"deployed revision {app['revision']}"
    else:
        return
    name = full_name(app["app"])
    show = server.command("wingbeat", "apps", "show", name)
    raise CliError(f"the change of {name} did not finish, because another command has {other}", show, EXIT_FAILED)


def _say(server: Server, changed: Json) -> None:
    """What has become of an app. One that starts or stops is waited for; Ctrl-C leaves it to itself."""
    app = Wait(server, changed["app"], seconds=parse_seconds(WAIT_LIMIT)).until_settled()
    _check_not_overtaken(server, changed, app)
    if is_changing(app):
        name = full_name(app["app"])
        logs = server.command("wingbeat", "apps", "logs", name)
        status = server.adapted(status_text(app))
        raise CliError(f"{name} has not finished after {WAIT_LIMIT}: {status}", logs, EXIT_FAILED)
    more = f": {server.adapted(app['note'])}" if app["note"] else ""
    failed = app["state"] == "failed"
    state = "has failed" if failed else f"is {app['state']}"
    echo(f"{full_name(app['app'])} {state} at revision {app['revision']}{more}")
    if failed:
        raise SystemExit(1)


@apps.command()
@click.argument("app")
@click.option("--timeout", default="10m", metavar="DURATION", help="How long to wait. 0 is no limit. Default: 10m.")
@click.option("--json", "as_json", is_flag=True, help="Print only the result on standard output, as JSON.")
@_on_server
def wait(server: Server, app: str, timeout: str, as_json: bool) -> None:
    """Wait for an app's deployment, show its status as it changes, and end with its URL.

    The exit code is 0 only if the newest revision is ready. A failed rollout is a failure, although the old revision
    keeps serving."""
    try:
        seconds = parse_seconds(timeout)
    except ValueError as error:
        raise CliError(f"--timeout: {error}", command("wingbeat", "apps", "wait", "--help"), EXIT_USAGE) from None
    result = deployment_result(server, server.identity(app), seconds or None)
    name = result["app"]
    if as_json:
        echo(json.dumps(result, indent=2))
    elif result["succeeded"]:
        echo(f"{name} is {result['state']} at revision {result['revision']}: {result['url']}")
    if not result["succeeded"]:
        todo = server.command("wingbeat", "apps", "logs", name)
        if result["state"] == "stopped":
            todo = server.command("wingbeat", "apps", "start", name)
        raise CliError(result["error"], todo, EXIT_FAILED)


@apps.command()
@click.argument("app")
@_on_server
def stop(server: Server, app: str) -> None:
    """Stop an app. It has no replicas and serves no requests until it is started.

    Waits until its last replica has ended, for up to 10 minutes."""
    _say(server, _change(server, "stop", app))


@apps.command()
@click.argument("app")
@_on_server
def start(server: Server, app: str) -> None:
    """Start a stopped or failed app, with the revisions, traffic and tags that it had.

    Waits for up to 10 minutes. The exit code is 0 only if the newest revision is ready."""
    _say(server, _change(server, "start", app))


@apps.command()
@click.argument("app")
@_on_server
def restart(server: Server, app: str) -> None:
    """Replace an app's replicas without downtime, for example after rotating a secret.

    Waits for the new replicas. If they fail to start, the old ones keep serving and the command exits with 1."""
    changed = _change(server, "restart", app)
    found = Wait(server, changed["app"], seconds=None).until_settled()
    _check_not_overtaken(server, changed, found)
    name, kept = full_name(found["app"]), ", so the old ones keep serving" if found["replicas"] else ""
    if failure := found["restart_failure"]:
        logs = server.command("wingbeat", "apps", "logs", name)
        raise CliError(f"the new replicas of {name} did not start{kept}: {server.adapted(failure)}", logs)
    if found["state"] == "failed" and found["replicas"]:
        echo(f"{name} was restarted at revision {found['serving']}; revision {found['revision']} has failed")
    else:
        _say(server, found)


@apps.command()
@click.argument("app")
@click.option(
    "--to", "revision", type=int, default=0, help="Revision to roll back to. Default: the last one that served traffic."
)
@_on_server
def rollback(server: Server, app: str, revision: int) -> None:
    """Roll back: deploy an earlier revision as a new revision."""
    _say(server, _change(server, "rollback", app, revision=revision))


@apps.command()
@click.argument("app")
@click.argument("parts", nargs=-1, metavar="[latest | REVISION=PERCENT ...]")
@click.option(
    "--tag", "tags", multiple=True, metavar="TAG=REVISION", help="Tag a revision, which gives it its own URL."
)
@_on_server
def traffic(server: Server, app: str, parts: tuple[str, ...], tags: tuple[str, ...]) -> None:
    """Show or set how an app's traffic is split between revisions.

    3=90 sends 90 % of the requests to revision 3 and the rest to the latest revision. Each call replaces the previous
    split; `latest` alone sends all traffic to the latest revision."""
    if not parts and not tags:
        found = server.ask("show", **server.identity(app))
    else:
        shares = [_numbers(part, "REVISION=PERCENT, like 3=90") for part in parts if part != "latest"]
        named = [(tag.rpartition("=")[0], *_numbers(f"{tag.rpartition('=')[2]}=0", "TAG=REVISION")) for tag in tags]
        found = _change(
            server,
            "traffic",
            app,
            shares=[
                *({"revision": revision, "percent": percent} for revision, percent in shares),
                *({"revision": revision, "tag": tag} for tag, revision, _ in named),
            ],
        )
        echo(f"Changed the traffic of {full_name(found['app'])}.", err=True)
    for part in found["traffic"]:
        echo(f"revision {part['revision']}  {part['percent']:>3} %")
        for tag, url in part["tags"].items():
            echo(f"  {tag}  {url or 'has no URL on this server'}")
    if found["state"] == "failed":
        logs = server.command("wingbeat", "apps", "logs", app)
        echo(f"Warning: revision {found['revision']} has failed; see: {logs}", err=True)
    elif found["state"] in ("waiting", "starting") and found["serving"] not in (0, found["revision"]):
        echo(f"Revision {found['revision']} is {found['state']}, and gets its share once it is ready.", err=True)


def _numbers(text: str, form: str) -> tuple[int, int]:
    revision, _, percent = text.partition("=")
    if not (revision.isdecimal() and percent.isdecimal()):
        raise CliError(f"invalid argument {text!r}: expected {form}", command("wingbeat", "apps", "traffic", "--help"))
    return int(revision), int(percent)


@apps.command()
@click.argument("app")
@output_option
@_on_server
def show(server: Server, app: str, output: str) -> None:
    """Show an app's status codes, latency, cold starts, memory and restarts in the last hour, by revision."""
    found = server.ask("show", **server.identity(app))
    if output == "json":
        echo(json.dumps(found, indent=2))
    else:
        echo(f"{_table(server, [found], hint=False)}\n\n{statistics_text(found)}")


@apps.command("open")
@click.argument("app")
@_on_server
def open_app(server: Server, app: str) -> None:
    """Open an app in the browser."""
    url = server.ask("show", **server.identity(app))["browser_url"]
    echo(url)
    webbrowser.open(url)


@apps.command()
@click.argument("app")
@click.option("--follow", "-f", is_flag=True, help="Stream new lines until Ctrl-C.")
@click.option("--replica", default="", help="Show only this replica's logs.")
@click.option("--since", default="", metavar="TIME", help="Skip older lines, as in 10m or 2026-05-01T14:30.")
@click.option("--tail", type=click.IntRange(0, 100_000), metavar="N", help="Start with the last N lines.")
@click.option("--timestamps/--no-timestamps", "-t", default=None, help="Show each line's time. Default: on a terminal.")
@_on_server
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
    server.ask("show", **identity)  # It also logs in, and reports a server that is down.
    times = sys.stdout.isatty() if timestamps is None else timestamps
    print_logs(server, identity, replica, follow=follow, timestamps=times, since=start, tail=tail)


@apps.group(invoke_without_command=True)
@_on_server
def keys(server: Server) -> None:
    """List, add or remove API keys for apps that require authentication."""
    found = server.ask("keys")
    if not found:
        add = server.command("wingbeat", "apps", "keys", "add", "NAME")
        echo(f"No API keys yet. Create one for all apps:\n  {add}")
    for key in found:
        opens = server.name({**key, "name": key["app"]}) if key["app"] else "every app"
        echo(f"{key['name']}  valid for {opens}, created by {key['created_by']}, {_ago(key['created_at'])}")


for_app = click.option("--app", default="", help="Restrict the key to this app. Default: all apps.")


@keys.command()
@click.argument("name")
@for_app
@_on_server
def add(server: Server, name: str, app: str) -> None:
    """Create an API key and print it. It is shown only once."""
    key = server.ask("add-key", key=name, **(server.identity(app) if app else {}))["key"]
    echo(key)
    server.announce()
    echo(f"Created the API key {name} for {_scope(server, app)}.", err=True)
    echo(f"Use it: curl -H 'Authorization: Bearer {key}' URL", err=True)


@keys.command()
@click.argument("name")
@for_app
@_on_server
def remove(server: Server, name: str, app: str) -> None:
    """Revoke an API key. --app is needed only if several keys have that name."""
    server.announce()
    scopes = [] if app else [key for key in server.ask("keys") if key["name"] == name]
    if scopes and all(key["app"] for key in scopes):
        app, *others = ("/".join((key["project"], key["domain"], key["app"])) for key in scopes)
        if others:
            raise click.UsageError(f"{', '.join((app, *others))} each have a key {name}; choose one with --app")
    server.ask("remove-key", key=name, **(server.identity(app) if app else {}))
    echo(f"Revoked the API key {name} for {_scope(server, app)}.")


def _scope(server: Server, app: str) -> str:
    return full_name(server.identity(app)) if app else "every app"
