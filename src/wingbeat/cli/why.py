"""`wingbeat why`."""

from __future__ import annotations

import contextlib
import shlex
from functools import partial
from typing import Any
from urllib.parse import quote, urlencode

import click
import msgspec
from click.core import ParameterSource

from wingbeat._aliases import forward_attributes
from wingbeat.cli.apps import NotFound, Server
from wingbeat.cli.errors import CliError, pasted
from wingbeat.cli.options import output_option, setting_options, settings_of
from wingbeat.server.config.settings import default_data_dir
from wingbeat.server.console.story import Story
from wingbeat.server.local.folder import DataFolder


@click.command()
@click.argument("action", metavar="RUN[/ACTION]")
@setting_options("data_dir", "project")
@click.option("--domain", default="", help="Domain of the run. Default: the server's first domain.")
@click.option(
    "--endpoint",
    metavar="URL",
    envvar="WINGBEAT_ENDPOINT",
    show_envvar=True,
    help="URL of a remote server, such as `wingbeat serve` on a cluster. Default: the data folder's server.",
)
@output_option
def why(action: str, domain: str, output: str, endpoint: str | None, **values: Any) -> None:
    """Explain a run or action: its timeline, and why it failed or what it is waiting for."""
    from_variable = click.get_current_context().get_parameter_source("endpoint") is not ParameterSource.COMMANDLINE
    if from_variable and values.get("data_dir"):
        endpoint = None
    server = Server({**values, "endpoint": endpoint})
    if endpoint:
        suggest = partial(_remote, server, "" if from_variable else server.endpoint)
    else:
        suggest = partial(_here, DataFolder(settings_of(values).data_dir))
    run, _, name = action.partition("/")
    try:
        story = _fetch(server, domain or server.domain, run, name or "a0")
    except CliError as error:
        raise CliError(error.message, suggest(error.next_command), error.exit_code) from None
    on_cluster = endpoint and story.next == "wingbeat status"  # which shows the budget of one machine
    next_command = f"flyte get action {run} {name or 'a0'}" if on_cluster else story.next
    story = msgspec.structs.replace(story, next=suggest(next_command))
    click.echo(msgspec.json.format(msgspec.json.encode(story)).decode() if output == "json" else _text(story))


def _remote(server: Server, endpoint: str, line: str) -> str:
    """A command line for a remote server. `flyte` has its own configuration, with the user's credentials."""
    if line == "wingbeat status":
        return server.look
    return pasted(line) + (f" {shlex.join(['--endpoint', endpoint])}" if endpoint and line[:9] == "wingbeat " else "")


def _here(folder: DataFolder, line: str) -> str:
    """A command line that asks the server of `folder`, whatever the shell and the client have been told before."""
    if line.startswith("flyte "):
        return pasted(line, "--config", folder.client_config)
    if folder.path == default_data_dir().resolve():
        return pasted(line)
    return f"{pasted(line)} {shlex.join(['--data-dir', str(folder.path)])}"


def _fetch(server: Server, domain: str, run: str, action: str) -> Story:
    scope = "/".join(quote(name, safe="") for name in (server.project, domain))
    try:
        with contextlib.suppress(NotFound):
            found = server.get(f"/wingbeat/v1/{scope}/story?{urlencode({'run': run, 'action': action})}")
            return msgspec.convert(found, Story)
        server.get("/wingbeat/v1/openapi.json")  # Servers have both routes or neither.
    except (NotFound, msgspec.ValidationError):
        message = f"the server at {server.endpoint} is older than this command, or is not Wingbeat"
        raise CliError(f"{message}; upgrade and restart it, or use the CLI of its version", "wingbeat status") from None
    except CliError as error:
        raise CliError(error.message, "wingbeat status") from None
    where = f"{server.project}/{domain}"
    if action == "a0":
        raise CliError(f"run {run!r} not found in {where}", "flyte get run")
    raise CliError(f"action {action!r} not found in run {run!r} of {where}", f"flyte get action {run}")


def _text(story: Story) -> str:
    rows = [f"{click.style(story.action, bold=True)}  {story.name}  {story.summary}"]
    if story.why:
        rows.append(f"{click.style('Why:', bold=True)} {story.why}")
    if story.job:
        rows.append(f"{click.style('Job:', bold=True)} {story.job}")
    if story.cache:
        rows.append(f"{click.style('Cache:', bold=True)} {story.cache}")
    rows.append("")
    many = len({line.attempt for line in story.lines}) > 2
    for line in story.lines:
        at = line.at.astimezone().strftime("%H:%M:%S.%f")[:-3]
        attempt = f"#{line.attempt}" if line.attempt and many else ""
        text = click.style(line.text, fg="yellow") if line.warning else line.text
        rows.append(f"  {at}  {attempt:<4}{text}" if many else f"  {at}  {text}")
    if story.children:
        rows += ["", f"{click.style('Children:', bold=True)} {story.children[0]}"]
        rows += [f"  {row}" for row in story.children[1:]]
    return "\n".join([*rows, "", f"{click.style('Next:', bold=True)} {story.next}"])


forward_attributes(__name__)
