"""Creates a backup while the server runs.

The database is read first, from one snapshot. Data is written before the record that refers to it and does not change
afterwards, and nothing is pruned meanwhile, so the files that are copied next include what the snapshot needs.
"""

from __future__ import annotations

import datetime as dt
import os
import stat
import tempfile
from collections.abc import Callable
from pathlib import Path

import msgspec

from wingbeat import __version__
from wingbeat.backup import BackupError
from wingbeat.backup.archive import FORMAT, FORMAT_WITHOUT_STORAGE, MANIFEST, Manifest, Writer
from wingbeat.backup.compression import Compressor
from wingbeat.backup.files import is_excluded
from wingbeat.backup.tables import columns_of, connect, migrations_of, sqlite_path
from wingbeat.common import backup_lock
from wingbeat.sdk.filesystem.trees import MOUNT_STAGING
from wingbeat.sdk.filesystem.walker import OnError, raise_errors, reporting, walk, with_status
from wingbeat.server.local.folder import RESTORED_RECIPES
from wingbeat.settings.model import Settings
from wingbeat.storage.folder import INCOMING
from wingbeat.storage.layout import SHARD


def create_backup(
    settings: Settings,
    target: Path,
    *,
    compression: int = 1,
    on_unreadable: OnError = raise_errors,
    with_storage: bool = True,
) -> Manifest:
    """`target` appears complete or not at all, with mode 0600. Raises BackupError, OSError.

    `on_unreadable` gets the path of each entry in storage that cannot be read. If it returns, the entry is left out.
    """
    storage = settings.storage_uri.removeprefix("file://").removeprefix("local://")
    folders = {"data": settings.data_dir}
    if "://" not in storage:
        folders["storage"] = Path(storage)
        storage = str(Path(storage))
    database = sqlite_path(settings.database_location)
    left_out = None if with_storage else folders.pop("storage", None)
    for option, path in (("data-dir", settings.data_dir), ("database", database), ("storage", folders.get("storage"))):
        if path and not path.exists():
            raise BackupError(f"{path} does not exist. Pass the server's --{option}")
        if path and target.resolve().is_relative_to(path.resolve()):
            raise BackupError(f"{target} is inside {path}, which is being backed up. Choose another location")

    handle, partial = tempfile.mkstemp(dir=target.parent, prefix=f".{target.name}.")
    try:
        with open(handle, "wb") as file, backup_lock.for_backup(settings.data_dir):
            writer = Writer(Compressor(file, compression))
            manifest = _add_database(writer, settings, storage, FORMAT_WITHOUT_STORAGE if left_out else FORMAT)
            shared = settings.images_folder if settings.slurm_folder else None
            _add_files(writer, folders, database, on_unreadable, left_out, shared)
            writer.finish()
            file.flush()
            os.fsync(handle)
        Path(partial).replace(target)
    finally:
        Path(partial).unlink(missing_ok=True)
    return manifest


def _add_database(writer: Writer, settings: Settings, storage: str, format: int = FORMAT) -> Manifest:
    what = f"the database {settings.shown()['database']}"
    layout = settings.data_dir / "layout"
    with connect(settings.database_location) as tables:
        tables.session.begin_read()
        manifest = Manifest(
            format=format,
            version=__version__,
            created_at=dt.datetime.now(dt.UTC),
            migrations=tables.applied(),
            layout=int(layout.read_text()) if layout.exists() else 0,
            data_dir=str(settings.data_dir),
            storage=storage,
            slurm=settings.slurm_folder is not None or (settings.data_dir / "slurm").is_dir(),
        )
        if not manifest.migrations:
            raise BackupError(f"{what} has no Wingbeat tables. Pass the server's --database")
        writer.add_bytes(MANIFEST, msgspec.json.encode(manifest))
        for table, columns in columns_of(migrations_of(manifest.migrations, what)).items():
            for number, batch in enumerate(tables.dump(table, columns)):
                writer.add_bytes(f"database/{table}/{number}", msgspec.msgpack.encode(batch))
    return manifest


def _add_files(
    writer: Writer,
    folders: dict[str, Path],
    database: Path | None,
    on_unreadable: OnError = raise_errors,
    left_out: Path | None = None,
    shared_images: Path | None = None,
) -> None:
    if shared_images and not (folders["data"] / RESTORED_RECIPES).exists():
        # Environments can be rebuilt, but only from these.
        for name in ("recipes", "names"):
            if (source := shared_images / name).is_dir():
                recipes = _Section(writer, "data", source, lambda _: False, on_unreadable)
                recipes.add(source.resolve(), f"{RESTORED_RECIPES}/{name}/")
    separate = {*folders.values(), *(Path(f"{database}{suffix}") for suffix in ("", "-wal", "-shm") if database)}
    separate_names = set(map(str, separate))
    skips = {
        "data": lambda name: is_excluded(name) or folders["data"] / name in (*separate, left_out),
        "storage": lambda name: (
            name in (INCOMING, "lost+found")
            or name.endswith(f"/{MOUNT_STAGING}")
            or f"{folders['storage']}/{name}" in separate_names
        ),
    }
    for section, root in folders.items():
        _Section(writer, section, root, skips[section], on_unreadable).add(root.resolve(), "")


class _Section:
    """An operator may link keys or logs in `data` to another disk. Links in `storage` were made by tasks, and stay
    links."""

    def __init__(self, writer: Writer, name: str, root: Path, skip: Callable[[str], bool], on_unreadable: OnError):
        self._writer, self._name, self._root, self._skip = writer, name, root, skip
        self._on_unreadable = on_unreadable
        self._last = ""

    def add(self, top: Path, prefix: str, within: tuple[Path, ...] = ()) -> None:
        """The content of `top`, under names that start with `prefix`. Links in `within` have led to it."""

        def report(path: str, error: OSError) -> None:
            self._report(prefix + path, error)

        def leave(parent: int, name: str, path: str) -> None:
            found = None
            with reporting(report, path):
                found = os.lstat(name, dir_fd=parent)
            if found and stat.S_ISDIR(found.st_mode):
                self._add(prefix + path, Path(name), found, parent)

        for folder in walk(top, on_error=report, on_leave=leave):
            below = prefix + folder.path
            folder.entries[:] = [entry for entry in folder.entries if not self._skip(below + entry.name)]
            for name, found in with_status(folder, report):
                if stat.S_ISLNK(found.st_mode) and self._name == "data":
                    self._follow(top / folder.path / name, below + name, (*within, top))
                elif not stat.S_ISDIR(found.st_mode):
                    self._add(below + name, Path(name), found, folder.descriptor)

    def _follow(self, link: Path, name: str, within: tuple[Path, ...]) -> None:
        found = None
        with reporting(self._report, name):
            found = link.stat()
        if found and (real := link.resolve()) not in within:
            self.add(real, name + "/", within)
            self._add(name, real, found, None)

    def _add(self, name: str, path: Path, found: os.stat_result, parent: int | None) -> None:
        if self._name == "storage" and _is_mount_point(name, found) and not self._last.startswith(name + "/"):
            return
        self._last = name
        member = f"{self._name}/{name}"
        self._writer.add_path(member, path, found, dir_fd=parent, on_error=lambda _, error: self._report(name, error))

    def _report(self, name: str, error: OSError) -> None:
        """A backup without one task's file is worth having. One without the keys, or all of storage, is not."""
        (self._on_unreadable if name and self._name == "storage" else raise_errors)(f"{self._root}/{name}", error)


def _is_mount_point(name: str, found: os.stat_result) -> bool:
    """Whether it is `<shard>/runs/<org>/<project>` or a parent. Sandboxes need 1,296 per project, most of them empty,
    and create them again."""
    parts = name.split("/")
    return (
        stat.S_ISDIR(found.st_mode)
        and len(parts) <= 4
        and bool(SHARD.fullmatch(parts[0]))
        and parts[1:2] in ([], ["runs"])
    )
