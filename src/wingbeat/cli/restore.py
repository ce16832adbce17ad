"""`wingbeat restore`."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from wingbeat.cli.backup import reported
from wingbeat.cli.errors import EXIT_USAGE, CliError, check_database_driver, command
from wingbeat.cli.exposure import warn_of_keys
from wingbeat.cli.options import folder_of, no_credential, setting_options, settings_of
from wingbeat.cli.terminal import echo
from wingbeat.sdk.text.words import size_text

_OLD_JOBS = (
    "in another slurm_folder, the restored server cannot see the original's jobs, and submits their tasks again. "
    "Before you start it, find them with `squeue --me` and end them with `scancel`."
)


@click.command()
@click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@setting_options("data_dir")
@click.option(
    "--database",
    envvar="WINGBEAT_DATABASE",
    default="",
    metavar="URL",
    callback=no_credential,
    help="An empty PostgreSQL database. Default: SQLite in the data folder.",
)
@click.option(
    "--storage",
    "storage_folder",
    type=click.Path(file_okay=False, resolve_path=True, path_type=Path),
    metavar="FOLDER",
    help="A new or empty folder for the storage. Default: in the data folder; for a Slurm server, where it was.",
)
@click.option("--check", is_flag=True, help="Only verify FILE.")
@click.option("--without-storage", is_flag=True, help="Restore although the storage that FILE left out is lost.")
def restore(
    file: Path,
    database: str,
    check: bool,
    storage_folder: Path | None = None,
    without_storage: bool = False,
    **values: Any,
) -> None:
    """Restore a backup into a new or empty data folder."""
    from wingbeat.backup.restore import check_backup, restore_to
    from wingbeat.backup.tables import sqlite_path

    folder = folder_of(values).path
    with reported("restore", "nothing was restored", folder):
        if check:
            manifest, size = check_backup(file)
            echo(f"{file} is intact: {size_text(size)} from {manifest.created_at:%Y-%m-%d %H:%M} UTC.")
            if not manifest.has_storage:
                echo(f"It does not include the storage, {manifest.storage}.")
            return
        if database and sqlite_path(database):
            message = "--database and WINGBEAT_DATABASE take a postgresql:// URL here; leave them out for SQLite"
            raise CliError(message, command("wingbeat", "restore", "--help"), EXIT_USAGE)
        check_database_driver(database)
        manifest, storage = restore_to(
            file, folder, database, storage=storage_folder, slurm=_uses_slurm(values), storage_is_lost=without_storage
        )
    engine = "PostgreSQL" if database else "SQLite"
    echo(f"Restored the backup of {manifest.created_at:%Y-%m-%d %H:%M} UTC to {folder}, with {engine}.")
    elsewhere = manifest.has_storage and storage != str(folder / "storage")
    if elsewhere:
        echo(f"The storage is in {storage}. Files that were still there are unchanged.")
    elif not manifest.has_storage and not without_storage:
        echo(f"Keep {manifest.storage}: the data is there, not in the backup. Only one server may use it.", err=True)
    if storage_folder and (manifest.slurm or _uses_slurm(values)):
        echo(f"Warning: {_OLD_JOBS}", err=True)
    warn_of_keys(file, "It holds the server's keys, as does an old data folder: move both off this machine first.")
    echo("Unfinished runs, triggers and apps resume when the server starts.")
    echo(f"In each client project, run: {command('flyte', 'delete', 'local-cache')}")
    if manifest.layout:
        auth = ["--auth"] if (folder / "auth").is_dir() else []
        moved = ["--storage", storage] if elsewhere and storage != manifest.storage else []
        echo(f"Next: {command('wingbeat', 'up', '--data-dir', folder, *auth, *moved)}")


def _uses_slurm(values: dict[str, Any]) -> bool:
    """A mistake in the settings must not prevent a restore."""
    try:
        return settings_of(values).slurm_folder is not None
    except CliError:
        return False
