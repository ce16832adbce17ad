"""The command with its subcommands. Each is imported only when it runs, so `--help` has its own summaries."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from importlib import import_module

import click

from wingbeat import __version__
from wingbeat.cli.command_groups import CommandGroup

_SECTIONS = {
    "Set up and run a server": {
        "up": "Start the server, for this machine or a Slurm cluster.",
        "init": "Point `flyte` and `wingbeat` in this folder at the server.",
        "status": "Show the server's status and endpoint.",
        "stop": "Stop the server. Runs resume at the next start.",
        "config": "Show the settings in effect, and where each comes from.",
        "doctor": "Check this machine or a cluster for problems.",
        "version": "Show the versions of Wingbeat and Flyte.",
    },
    "Runs and apps": {
        "run": "Run a task, and follow it to its result.",
        "dev": "After each save, rerun the affected steps or redeploy an app.",
        "watch": "Follow a run, with the output of all its tasks.",
        "runs": "List runs.",
        "results": "Compare a task's calls by their inputs and outputs.",
        "why": "Explain why a run failed, or what it is waiting for.",
        "debug": "Open pdb at the line where a run failed.",
        "pause": "Stop starting the actions of a run, a queue or the server.",
        "resume": "Lift a pause.",
        "triggers": "List triggers, and their late or missed ticks.",
        "backfill": "Run a schedule for a range of past times.",
        "apps": "List, wait for, restart and roll back apps.",
    },
    "Administration": {
        "users": "Manage the users of a server with --auth.",
        "images": "List and remove built images.",
        "usage": "Show disk, CPU and memory use by project and task.",
        "prune": "Delete old runs and uploads.",
        "backup": "Write a backup of the server's data.",
        "restore": "Restore a backup.",
        "reset": "Remove all runs and data from the data folder.",
    },
    "Kubernetes": {
        "install": "Install or upgrade Wingbeat on a cluster.",
        "serve": "Run the server in a cluster's pod.",
        "controller": "Run only the engine, under Flyte's control plane.",
        "manifests": "Print the Kubernetes manifests.",
        "projects": "Manage the namespaces of projects.",
        "preflight": "Check a cluster before replacing Flyte's executor.",
        "handback": "Return the lease to Flyte's executor.",
    },
}
_SUMMARIES = {name: summary for section in _SECTIONS.values() for name, summary in section.items()}
COMMANDS = tuple(_SUMMARIES)

_LOGS = (
    "For a run, use `wingbeat watch RUN`; for an app, `wingbeat apps logs APP`. `wingbeat status` names the server's "
    "log file."
)
_HINTS = {
    "logs": _LOGS,
    "log": _LOGS,
    "restart": "For the server, use `wingbeat stop`, then `wingbeat up`; for an app, `wingbeat apps restart APP`.",
    "down": "To stop the server, use `wingbeat stop`.",
    "start": "For the server, use `wingbeat up`; for an app, `wingbeat apps start APP`.",
    "rollback": "Use `wingbeat apps rollback APP`.",
    "wait": "For a run, use `wingbeat watch RUN`; for an app, `wingbeat apps wait APP`.",
    "recover": "Use `wingbeat run --recover RUN FILE TASK`.",
    "help": "Use `wingbeat --help`.",
    **dict.fromkeys(("list", "ls", "ps"), "Use `wingbeat runs`, `wingbeat apps` or `wingbeat triggers`."),
    **dict.fromkeys(("cancel", "kill"), "To abort a run, use `flyte abort run RUN`."),
    **{
        name: f"It is a command of the SDK: `flyte {name}`."
        for name in ("abort", "build", "create", "delete", "deploy", "get", "rerun", "signal", "update", "whoami")
    },
}
"""For what users of similar tools try."""


class _LazyGroup(CommandGroup):
    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in COMMANDS:
            return None
        module = "doctor.command" if cmd_name == "doctor" else cmd_name
        command = getattr(import_module(f"wingbeat.cli.{module}"), cmd_name)
        assert isinstance(command, click.Command)
        return command

    def sections(self, ctx: click.Context) -> Mapping[str, Sequence[str]]:
        return {title: list(section) for title, section in _SECTIONS.items()}

    def summary(self, ctx: click.Context, name: str) -> str:
        return _SUMMARIES[name]

    def hint(self, ctx: click.Context, name: str) -> str:
        return _HINTS.get(name) or super().hint(ctx, name)


@click.group(cls=_LazyGroup, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 120})
@click.version_option(__version__, "--version", message="wingbeat %(version)s")
def cli() -> None:
    """Run Flyte 2 workflows and apps, on this machine, on Slurm or on Kubernetes.

    Start with `wingbeat run FILE TASK`. Serve an app with `flyte serve FILE ENV`, and deploy tasks and triggers with
    `flyte deploy FILE ENV`.
    """
