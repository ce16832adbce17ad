"""`wingbeat images`: the environments that were made of images."""

from __future__ import annotations

import datetime as dt
import json
from collections.abc import Callable, Sequence
from typing import Any

import click
import msgspec

from wingbeat.cli.command_groups import CommandGroup
from wingbeat.cli.confirmation import confirm, yes_option
from wingbeat.cli.elsewhere import refuse_images_of_others
from wingbeat.cli.errors import EXIT_USAGE, CliError, check_database_driver, command
from wingbeat.cli.options import output_option, setting_options, settings_of
from wingbeat.cli.target import refuse_unclear_target
from wingbeat.cli.terminal import echo
from wingbeat.images import EnvironmentInfo, EnvironmentStore
from wingbeat.images.packages import requirements
from wingbeat.sdk.text.words import rough_span, size_text
from wingbeat.settings.model import Settings
from wingbeat.settings.quantities import check_size_has_unit, parse_age, parse_size
from wingbeat.settings.slurm import JOB_RECORDS


@click.group(cls=CommandGroup, context_settings={"help_option_names": ["-h", "--help"]})
def images() -> None:
    """Inspect and prune the environments built from images.

    Works with or without a running server.
    """


@images.command("list")
@setting_options("data_dir")
@output_option
def list_images(output: str, **values: Any) -> None:
    """List environments, most recently used first."""
    settings = settings_of(values)
    found = _all(settings)
    if output == "json":
        echo(json.dumps([_facts(info) for info in found], indent=2))
        return
    if not found:
        echo(f"No image has been built yet (data folder {settings.data_dir}).")
        echo("To build one, run a task whose image has layers.")
        return
    rows = [
        (
            info.environment.digest[:12],
            info.names[0] if info.names else "(shared base)",
            info.environment.python_version,
            info.environment.sdk_version,
            size_text(info.total_size),
            size_text(info.environment.size),
            _ago(info.last_used),
            "in use" if info.leases else "",
        )
        for info in found
    ]
    _table(("DIGEST", "NAME", "PYTHON", "FLYTE", "SIZE", "EXCLUSIVE", "USED", ""), rows)
    total = EnvironmentStore(settings.images_folder).measure()[1].total
    echo(f"Total: {size_text(total)}. Environments share files; removing one frees its exclusive size.", err=True)


@images.command("show")
@click.argument("image")
@setting_options("data_dir")
@output_option
def show_image(image: str, output: str, **values: Any) -> None:
    """Show an environment by digest, digest prefix or name, such as flyte:DIGEST."""
    settings = settings_of(values)
    info = _one(_all(settings), image, settings)
    if output == "json":
        echo(json.dumps(_facts(info), indent=2))
        return
    environment = info.environment
    lines = [
        ("digest", environment.digest),
        ("names", ", ".join(info.names) or "none: it is a base of other images"),
        ("Python", f"{environment.python_version}  {environment.interpreter}"),
        ("flyte", environment.sdk_version),
        ("size", f"{size_text(info.total_size)}, of which {size_text(environment.size)} is not shared"),
        (
            "made",
            f"{_ago(environment.created_at)}" + (f", by run {environment.build_run}" * bool(environment.build_run)),
        ),
        ("used", _ago(info.last_used) + (f"; in use by {', '.join(info.leases)}" if info.leases else "")),
        ("parent", environment.parent[:12] or "nothing"),
    ]
    if environment.project:
        lines.append(("project", environment.project))
    if environment.workdir:
        lines.append(("workdir", environment.workdir))
    if environment.has_tree:
        lines.append(("files", f"{environment.interpreter.removesuffix('/bin/python')}/tree"))
    for name, value in environment.variables.items():
        lines.append(("variable", f"{name}={value}"))
    for number, layer in enumerate(environment.layers, start=1):
        lines.append((f"layer {number}", layer))
    for name, value in lines:
        echo(f"{name + ':':<11} {value}")


@images.command("freeze")
@click.argument("image")
@setting_options("data_dir")
@output_option
def freeze_image(image: str, output: str, **values: Any) -> None:
    """Print the packages of an image as a requirements file. JSON output also has their hashes.

    An image that was removed needs its full name.
    """
    settings = settings_of(values)
    store, name = _store(settings), image.removeprefix("env:").partition("@")[0]
    found = store.list(measure=False) if store else []
    digest = (store and store.digest_of(name)) or _one(found, image, settings).environment.digest
    if store is None or (locked := store.lockfile(digest)) is None:
        here = command("wingbeat", "images", "list", "--data-dir", settings.data_dir)
        raise CliError(
            f"image {image!r} has no record of its packages: it was pulled, or built by an earlier release", here
        )
    if output == "json":
        echo(json.dumps([msgspec.structs.asdict(package) for package in locked.packages], indent=2))
    else:
        echo(requirements(locked.packages), nl=False)


@images.command("prune")
@click.option(
    "--older-than", default="30d", metavar="TIME", help="Remove environments unused for this long, e.g. 12h, 30d."
)
@click.option(
    "--keep", metavar="SIZE", help="Also remove the least recently used until the total size is below this, e.g. 20GiB."
)
@click.option("--dry-run", is_flag=True, help="Only show what would be removed.")
@yes_option
@setting_options("data_dir")
@output_option
def prune_images(older_than: str, keep: str | None, dry_run: bool, yes: bool, output: str, **values: Any) -> None:
    """Remove unused environments. Those of unfinished runs are kept; a removed one is rebuilt on demand."""
    settings = settings_of(values)
    try:
        age = dt.timedelta(seconds=parse_age(older_than))
        most = check_size_has_unit(parse_size(keep)) if keep is not None else None
    except (ValueError, OverflowError) as error:
        raise CliError(
            f"invalid --older-than or --keep: {error}", command("wingbeat", "images", "prune", "--help"), EXIT_USAGE
        ) from None
    refuse_unclear_target(values)
    refuse_images_of_others(settings)
    store = _store(settings)
    if store is None:
        echo(json.dumps([]) if output == "json" else "There is nothing to remove.")
        return

    def prune(dry: bool) -> Sequence[Any]:
        needed = _needed(settings)
        return store.prune(older_than=age, keep_bytes=most, dry_run=dry, live_tokens=_live(settings), needed=needed)

    planned = prune(True)
    if output == "text":
        if not planned:
            echo("There is nothing to remove.")
            return
        for environment in planned:
            layers = "; ".join(environment.layers) or "Python and flyte only"
            echo(f"{environment.digest[:12]}  {size_text(environment.size):>10}  {layers}")
        if dry_run:
            echo(f"Would remove {len(planned)} ({size_text(sum(e.size for e in planned))}). Nothing was changed.")
            return
    if not dry_run:
        confirm(f"Remove {len(planned)} from {settings.images_folder}?", yes=yes, output=output)
    removed = planned if dry_run else prune(False)
    if output == "json":
        echo(json.dumps([environment.digest for environment in removed], indent=2))
    else:
        echo(f"Removed {len(removed)} ({size_text(sum(environment.size for environment in removed))}).")
        if len(removed) < len(planned):
            echo(f"Kept {len(planned) - len(removed)} that came into use in the meantime.")


def _store(settings: Settings) -> EnvironmentStore | None:
    root = settings.images_folder
    return EnvironmentStore(root) if root.is_dir() else None


def _all(settings: Settings) -> Sequence[EnvironmentInfo]:
    store = _store(settings)
    found = store.list() if store is not None else []
    return sorted(found, key=lambda info: info.last_used, reverse=True)


def _one(found: Sequence[EnvironmentInfo], image: str, settings: Settings) -> EnvironmentInfo:
    name, _, digest = image.removeprefix("env:").partition("@")
    wanted = digest or name
    matching = [
        info
        for info in found
        if info.environment.digest.startswith(wanted)
        or any(known.startswith((name, f"{info.environment.project}/{name}")) for known in info.names)
    ]
    here = command("wingbeat", "images", "list", "--data-dir", settings.data_dir)
    if not matching or not wanted:
        raise CliError(f"no environment found for image {image!r} in {settings.data_dir}", here)
    if len(matching) > 1:
        digests = ", ".join(info.environment.digest for info in matching[:4])
        raise CliError(f"the prefix {image!r} is ambiguous: {digests}", here, EXIT_USAGE)
    return matching[0]


def _live(settings: Settings) -> list[str]:
    """Launches that anything is kept of. What is held for others was forgotten in a crash."""
    from wingbeat.machine.launch.facts import all_tokens

    attempts = settings.data_dir / "attempts"
    jobs = [record.stem for record in settings.data_dir.glob(JOB_RECORDS)]
    return [*jobs, *(all_tokens(attempts) if attempts.is_dir() else ())]


def _needed(settings: Settings) -> Callable[[EnvironmentInfo], bool]:
    """By unfinished runs. It reads the database, because they outlast the server."""
    from wingbeat.backup import BackupError
    from wingbeat.backup.locations import last_used
    from wingbeat.backup.tables import connect, sqlite_path
    from wingbeat.control.data.needed_images import needed_images
    from wingbeat.database import DatabaseUnavailable
    from wingbeat.images.references import named_by

    try:
        settings = last_used(settings)
        check_database_driver(settings.database)
        if (file := sqlite_path(settings.database_location)) and not file.exists():
            return named_by(())
        with connect(settings.database_location) as tables:
            return named_by(needed_images(tables.session) if tables.applied() else ())
    except (BackupError, CliError, DatabaseUnavailable) as error:
        message = (
            f"nothing was removed, because the database, which says what waiting runs need, is unreadable: {error}"
        )
        raise CliError(message, command("wingbeat", "doctor")) from None


def _facts(info: EnvironmentInfo) -> dict[str, Any]:
    environment = info.environment
    return {
        "digest": environment.digest,
        "names": list(info.names),
        "python": environment.python_version,
        "interpreter": environment.interpreter,
        "flyte": environment.sdk_version,
        "bytes": environment.size,
        "total_bytes": info.total_size,
        "created_at": environment.created_at.isoformat(),
        "last_used": info.last_used.isoformat(),
        "in_use_by": list(info.leases),
        "parent": environment.parent,
        "layers": list(environment.layers),
        "variables": environment.variables,
        "workdir": environment.workdir,
        "build_run": environment.build_run,
        "project": environment.project,
    }


def _ago(at: dt.datetime) -> str:
    return f"{rough_span((dt.datetime.now(dt.UTC) - at).total_seconds())} ago"


def _table(head: tuple[str, ...], rows: Sequence[tuple[str, ...]]) -> None:
    widths = [max(len(row[column]) for row in (head, *rows)) for column in range(len(head))]
    for row in (head, *rows):
        echo("  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip())
