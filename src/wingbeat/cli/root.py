"""The command with its subcommands. Each is imported when it is asked for: `wingbeat version` loads no settings."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from importlib import import_module

import click

from wingbeat import __version__
from wingbeat.cli.command_groups import CommandGroup

_SECTIONS = {
    "Set up and run a server": ("up", "init", "status", "stop", "config", "doctor", "version"),
    "Runs and apps": ("run", "watch", "runs", "why", "pause", "resume", "triggers", "backfill", "apps"),
    "Administration": ("users", "images", "usage", "prune", "backup", "restore", "reset"),
    "Kubernetes": ("install", "serve", "controller", "manifests", "projects", "preflight", "handback"),
}
COMMANDS = tuple(name for names in _SECTIONS.values() for name in names)


class _LazyGroup(CommandGroup):
    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in COMMANDS:
            return None
        command = getattr(import_module(f"wingbeat.cli.{cmd_name}"), cmd_name)
        assert isinstance(command, click.Command)
        return command

    def sections(self, ctx: click.Context) -> Mapping[str, Sequence[str]]:
        return _SECTIONS


@click.group(cls=_LazyGroup, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 120})
@click.version_option(__version__, "--version", message="wingbeat %(version)s")
def cli() -> None:
    """Run Flyte 2 workflows and apps, on this machine or on Kubernetes.

    Start with `wingbeat run FILE TASK`.
    """
