"""The options that continue an earlier run."""

from __future__ import annotations

from collections.abc import Sequence

import click

from wingbeat.resources.reuse import (
    LABEL_RECOVER_FROM,
    LABEL_RERUN,
    LABEL_REUSE,
    LABEL_REUSE_UNCHANGED,
    REUSE_UNCHANGED,
)


def recovery_options() -> list[click.Option]:
    return [
        click.Option(
            ["--recover"],
            metavar="RUN",
            help="Continue RUN with the current code: reuse each of its results that your edits cannot have affected.",
        ),
        click.Option(
            ["--reuse"],
            metavar="TASK",
            multiple=True,
            help="With --recover, reuse this task's results although its code has changed. Repeatable.",
        ),
        click.Option(
            ["--rerun"],
            metavar="TASK",
            multiple=True,
            help="With --recover, run this task again although its code has not changed. Repeatable.",
        ),
        click.Option(
            [REUSE_UNCHANGED],
            is_flag=True,
            help="With --recover, reuse each task whose code is unchanged, although its image, environment variables "
            "or secrets have changed.",
        ),
        click.Option(["--dry-run"], is_flag=True, help="With --recover, print the plan and start no run."),
    ]


def recovery_labels(
    recover: str | None,
    reuse: Sequence[str] = (),
    rerun: Sequence[str] = (),
    *,
    reuse_unchanged: bool = False,
    dry_run: bool = False,
) -> dict[str, str]:
    """The labels of the new run. Raises click.UsageError."""
    if recover is None:
        given = {"--reuse": reuse, "--rerun": rerun, REUSE_UNCHANGED: reuse_unchanged, "--dry-run": dry_run}
        for option, value in given.items():
            if value:
                raise click.UsageError(f"{option} needs a run to continue; add --recover RUN")
        return {}
    named = {LABEL_REUSE: ",".join(reuse), LABEL_RERUN: ",".join(rerun)}
    if reuse_unchanged:
        named[LABEL_REUSE_UNCHANGED] = "true"
    return {LABEL_RECOVER_FROM: recover} | {label: names for label, names in named.items() if names}
