"""Errors of the command line: what happened to which thing, and the one command to run next."""

from __future__ import annotations

import importlib.util
import re
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from wingbeat.cli.retrying import up_with
from wingbeat.cli.terminal import echo, style
from wingbeat.sdk.remote.errors import RequestError
from wingbeat.sdk.text.commands import command as command

if TYPE_CHECKING:
    from wingbeat.server.ownership.record import Owner

EXIT_FAILED = 1
EXIT_USAGE = 2
"""A flag or a setting is wrong (also what click uses)."""
EXIT_NOT_RUNNING = 3
"""No server is running, or nothing listens at its endpoint."""
EXIT_NOT_OWNER = 4
"""Another installation owns the database or the storage."""
_FOR_ONE_MACHINE = re.compile(r"wingbeat'? (up|doctor)")


class CliError(RequestError):
    """A failure, with the command to run next. Neither is wrapped, so that they can be copied and searched for."""

    def __init__(self, message: str, next_command: str, exit_code: int = EXIT_FAILED) -> None:
        super().__init__(message)
        self.next_command = next_command
        self.exit_code = exit_code

    @property
    def advice(self) -> str:
        return self.next_command

    def show(self) -> None:
        echo(f"{style('Error:', fg='red', bold=True)} {self.message}", err=True)
        if self.next_command:
            echo(f"{style('Next: ', bold=True)} {self.advice}", err=True)


def check_database_driver(database: str) -> None:
    """Raises CliError for a PostgreSQL URL when the extra `postgresql` is not installed."""
    if database.startswith(("postgresql://", "postgres://")) and importlib.util.find_spec("psycopg") is None:
        from wingbeat.common.installation import extra_command

        raise CliError("the PostgreSQL dependencies are not installed", extra_command("postgresql"))


@contextmanager
def explained(data_dir: Path, server: str = "up") -> Iterator[None]:
    """Turn the errors of the layers below into CliErrors."""
    try:
        yield
    except CliError:
        raise
    except Exception as error:
        found = _explain(error, data_dir)
        if found is None:
            raise
        if server != "up" and _FOR_ONE_MACHINE.search(found.next_command):
            found.next_command = command("wingbeat", server, "--help")
        raise found from error


def _explain(error: Exception, data_dir: Path) -> CliError | None:
    """The one table of what to do next for each kind of error."""
    from wingbeat.common.installation import upgrade_command
    from wingbeat.server.local.folder import AddressUnusable, FolderError, FolderFull, FolderNotWritable, NewerFolder
    from wingbeat.settings.model import SettingsError

    elsewhere = up_with("--data-dir", other_folder(data_dir))
    doctor = command("wingbeat", "doctor", "--data-dir", data_dir)
    if isinstance(error, SettingsError):
        return CliError(str(error), command("wingbeat", "up", "--help"), EXIT_USAGE)
    if isinstance(error, NewerFolder):
        return CliError(str(error), upgrade_command())
    if isinstance(error, FolderFull):
        return CliError(str(error), command("df", "-h", existing(data_dir)))
    if isinstance(error, (FolderNotWritable, FolderError)):
        return CliError(str(error), elsewhere)

    from wingbeat.server.ownership.record import NotOwner

    if isinstance(error, NotOwner):
        return CliError(str(error), status_command(error.owner), EXIT_NOT_OWNER)

    from wingbeat.server.web.gate import ListenRefused

    if isinstance(error, (ListenRefused, AddressUnusable)):
        setting = getattr(error, "setting", "host")
        return CliError(str(error), up_with(f"--{setting}", "127.0.0.1"), EXIT_USAGE)

    from wingbeat.database import CorruptDatabase, DatabaseUnavailable, NewerDatabase
    from wingbeat.storage import StorageFull, StorageUnavailable, StorageUnusable
    from wingbeat.storage.keyfile import KeyDamaged

    if isinstance(error, NewerDatabase):
        return CliError(str(error), upgrade_command())
    if isinstance(error, CorruptDatabase):
        return CliError(str(error), doctor)
    if isinstance(error, StorageFull):
        return CliError(str(error), command("df", "-h", existing(data_dir)))
    if isinstance(error, StorageUnusable):
        return CliError(
            str(error), command("wingbeat", "doctor", "--data-dir", data_dir, "--storage", error.storage), EXIT_USAGE
        )
    if isinstance(error, KeyDamaged):
        return CliError(str(error), command("mv", error.path, f"{error.path}.damaged"))
    if isinstance(error, (DatabaseUnavailable, StorageUnavailable)):
        return CliError(str(error), doctor)
    if type(error).__name__ == "PortTaken":
        return CliError(str(error), up_with())

    from wingbeat.plugins.loading import BrokenPlugin
    from wingbeat.plugins.registry import UnknownPlugin

    return CliError(str(error), "") if isinstance(error, (BrokenPlugin, UnknownPlugin)) else None


def status_command(owner: Owner) -> str:
    """What leads to that installation."""
    if owner.namespace:
        return command("kubectl", "get", "pods", "-n", owner.namespace)
    if owner.host != socket.gethostname():
        return command("ssh", owner.host)
    return command("wingbeat", "status", "--data-dir", owner.folder)


def existing(path: Path) -> Path:
    """`path`, or the nearest folder above it that is there."""
    while not _exists(path) and path != path.parent:
        path = path.parent
    return path


def _exists(path: Path) -> bool:
    try:
        return path.exists()
    except PermissionError:
        return False


def other_folder(data_dir: Path) -> Path:
    """A data folder to suggest where this one does not do."""
    home = Path.home() / ".local" / "share" / "wingbeat"
    return home if home != data_dir else Path(f"/var/tmp/wingbeat-{Path.home().name}")
