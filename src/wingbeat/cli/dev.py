"""`wingbeat dev`: `wingbeat run --recover` after each save."""

from __future__ import annotations

import gc
import sys
from pathlib import Path
from typing import Any

import click

from wingbeat.cli.errors import EXIT_USAGE, CliError, command
from wingbeat.cli.following.connection import run_options
from wingbeat.cli.requirements import cap_option
from wingbeat.cli.run import RunCommand, run

_REFUSED = {
    "local": "only a server can reuse results",
    "tracked": "only a server can reuse results",
    "tui": "it is for local runs",
    "name": "each round is a new run",
}
_NO_RECOVERY = {"recover": None, "reuse": (), "rerun": (), "reuse_unchanged": False}


@click.command(cls=RunCommand, context_settings={"allow_interspersed_args": False})
@click.argument("arguments", metavar="FILE TASK [INPUTS] | FILE APP", nargs=-1, required=True)
@click.option("--manual", is_flag=True, help="Wait for a key instead of a save, for workflows with side effects.")
@click.option("--recover", metavar="RUN", help="Continue RUN in the first round.")
@click.option("--reuse", metavar="TASK", multiple=True, help="Reuse this task even if its code changes. Repeatable.")
@click.option("--rerun", metavar="TASK", multiple=True, help="Run this task in every round. Repeatable.")
@click.option(
    "--reuse-unchanged", is_flag=True, help="Reuse tasks even if their image, environment variables or secrets change."
)
@click.option("--observe/--no-observe", default=True, help="Record the files and addresses that each task uses.")
@cap_option
@run_options
def dev(arguments: tuple[str, ...], manual: bool, **values: Any) -> None:
    """Run a task, and whenever you save its code, rerun the steps that the edit affects. Or serve an app, show its log,
    and deploy it again at each save.

    Each round continues the last run, as `wingbeat run --recover` does. A save during a run waits for its end. It takes
    the options of `flyte run` before FILE, except --name and those for local runs.

    Keys: r or Enter runs again, f runs everything afresh, a aborts the run, d debugs a failure, and q or Ctrl-C
    quits without aborting a run or stopping the app.
    """
    from wingbeat.cli.dev_loop.keyboard import Keyboard
    from wingbeat.cli.dev_loop.loop import DevLoop
    from wingbeat.cli.dev_loop.round import Workflow
    from wingbeat.sdk import internals
    from wingbeat.sdk.client import resident
    from wingbeat.sdk.runtime import forking

    for name, reason in _REFUSED.items():
        if values.get(name):
            raise click.UsageError(f"--{name} does not apply, because {reason}; remove it, or use `wingbeat run`")
    file = Path(arguments[0])
    if not file.is_file() or file.suffix != ".py":
        problem = "is not a Python file" if file.exists() else "does not exist"
        raise CliError(f"{file} {problem}", command("wingbeat", "dev", "--help"), EXIT_USAGE)
    if len(arguments) == 1:
        raise CliError("name a task to run, or an app to serve", command("wingbeat", "run", file, "--help"), EXIT_USAGE)
    if arguments[-1] == "--help":
        assert run.callback
        run.callback(arguments, as_json=False, dry_run=False, **values | _NO_RECOVERY)
        return
    keyboard = Keyboard()
    if manual and not keyboard.is_present:
        raise click.UsageError("--manual waits for a key, so it needs a terminal; in a script, use `wingbeat run`")
    try:
        if problem := internals.problem("wingbeat dev"):
            raise forking.Unforkable(problem)
        sdk = forking.Preloaded([*resident.LATE_IMPORTS, "wingbeat.sdk.client.following.live"])
    except forking.Unforkable as error:
        message = f"the installed SDK does not fit `wingbeat dev`: {error}. Use `wingbeat run --recover`"
        raise CliError(message, command("wingbeat", "doctor")) from None
    gc.freeze()
    sys.exit(DevLoop(Workflow(sdk, values, arguments), keyboard, manual=manual).run())
