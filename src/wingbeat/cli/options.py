"""Command line options, made of the settings: each setting is described in one place only."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any, get_origin

import click

from wingbeat.cli.errors import EXIT_USAGE, CliError, explained
from wingbeat.cli.settings_help import help_text, placeholder
from wingbeat.server.local.folder import DataFolder
from wingbeat.settings.fields import NAMES
from wingbeat.settings.model import Settings, default_data_dir, find_data_dir, flag, load_settings
from wingbeat.settings.slurm import TABLES, TEXTS

Decorator = Callable[[Callable[..., Any]], Callable[..., Any]]
_CREDENTIAL = re.compile(r"://[^/,]*:[^/]*@|https?://[^/,]*@|[?&]\w*(password|secret)=", re.IGNORECASE)
_WEBHOOK = re.compile(r"https?://", re.IGNORECASE)
"""Whoever knows its address may post to it."""


def refuse_empty(option: str, value: object) -> None:
    """An empty value is usually a variable of the shell that is not set. Raises CliError."""
    if value == "":
        raise CliError(f"{option} is empty; nothing was changed. Give it a value, or omit it", "", EXIT_USAGE)


def not_empty(context: click.Context, parameter: click.Parameter, value: str | None) -> str | None:
    """The callback of an option that names a place, for which an empty value would select another."""
    refuse_empty(parameter.opts[0], value)
    return value


def no_credential(context: click.Context, parameter: click.Parameter, value: Any) -> Any:
    """The callback of an option whose value may hold a password or a webhook's address."""
    name = parameter.name or ""
    if context.get_parameter_source(name) is not click.core.ParameterSource.COMMANDLINE:
        return value
    if _CREDENTIAL.search(str(value)) or (name == "deliveries" and _WEBHOOK.search(str(value))):
        in_file = "" if parameter.envvar else f", or `{name}` in the settings file"
        raise CliError(
            f"{parameter.opts[0]} holds a credential, and every user of this machine can list command lines. Set the "
            f"environment variable WINGBEAT_{name.upper()} instead{in_file}",
            "",
            EXIT_USAGE,
        )
    return value


def _one_list(context: click.Context, parameter: click.Parameter, values: tuple[str, ...]) -> Any:
    """The callback of a list's option, whose uses add up."""
    return no_credential(context, parameter, ",".join(values) if values else None)


def setting_options(*names: str, command: str = "up") -> Decorator:
    """Options for the settings `names` (all of `command` without), and `--config`."""

    def decorate(function: Callable[..., Any]) -> Callable[..., Any]:
        for name in reversed(names or NAMES[command]):
            field = Settings.model_fields[name]
            flags = f"{flag(name)}/{flag('no_' + name)}" if field.annotation is bool else flag(name)
            how: Any = {
                "metavar": placeholder(name),
                "help": help_text(name, command),
                "multiple": name in (*TABLES, *TEXTS),
                "callback": not_empty if name == "data_dir" else no_credential,
            }
            if get_origin(field.annotation) is tuple and not how["multiple"]:
                how |= {"multiple": True, "callback": _one_list}
            function = click.option(flags, name, default=None, **how)(function)
        return click.option(
            "--config", type=click.Path(path_type=Path), metavar="FILE", help="YAML file with settings."
        )(function)

    return decorate


def output_option(function: Callable[..., Any]) -> Callable[..., Any]:
    return click.option("--output", "-o", type=click.Choice(["text", "json"]), default="text", help="Output format.")(
        function
    )


def settings_of(values: dict[str, Any], command: str = "up", *, partial: bool = False) -> Settings:
    """The effective settings for the options that were given. Raises CliError."""
    flags = {name: value for name, value in values.items() if name in NAMES[command]}
    folder = Path(flags.get("data_dir") or default_data_dir())
    with explained(folder, command):
        return load_settings(flags, values.get("config"), command, partial=partial)


def folder_of(values: dict[str, Any]) -> DataFolder:
    """The selected data folder. Other settings are not validated. Raises CliError."""
    with explained(Path(values.get("data_dir") or default_data_dir())):
        return DataFolder(find_data_dir(values.get("data_dir"), values.get("config")))


def as_arguments(values: dict[str, Any]) -> list[str]:
    """The options that were given, as one would write them."""
    arguments: list[str] = []
    for name, value in values.items():
        if name in Settings.model_fields and isinstance(value, bool):
            arguments.append(flag(name) if value else flag("no_" + name))
        elif value is not None and (name in Settings.model_fields or name == "config"):
            arguments.extend(f"{flag(name)}={each}" for each in (value if isinstance(value, tuple) else [value]))
    return arguments
