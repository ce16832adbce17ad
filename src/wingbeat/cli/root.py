"""The command with its subcommands. Each is imported when it is asked for: `wingbeat version` loads no settings."""

from __future__ import annotations

from importlib import import_module

import rich_click as click

from wingbeat import __version__

COMMANDS = (
    "up",
    "init",
    "status",
    "apps",
    "why",
    "triggers",
    "backfill",
    "users",
    "stop",
    "images",
    "usage",
    "prune",
    "backup",
    "restore",
    "reset",
    "doctor",
    "config",
    "controller",
    "serve",
    "manifests",
    "preflight",
    "handback",
    "version",
)


class _LazyGroup(click.RichGroup):
    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in COMMANDS:
            return None
        command = getattr(import_module(f"wingbeat.cli.{cmd_name}"), cmd_name)
        assert isinstance(command, click.Command)
        return command


@click.group(cls=_LazyGroup, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__, "--version", message="wingbeat %(version)s")
def cli() -> None:
    """Run Flyte 2 workflows on this machine, without Docker or Kubernetes.

    Start with `wingbeat up`.
    """
