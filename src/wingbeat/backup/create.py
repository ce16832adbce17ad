"""Creates a backup while the server runs.

The database is read first, from one snapshot. Data is written before the record that refers to it and does not change
afterwards, so the files that are copied next include what the snapshot needs.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import gzip
import os
import stat
import tempfile
from pathlib import Path

import msgspec

from wingbeat import __version__
from wingbeat.backup import BackupError
from wingbeat.backup.archive import MANIFEST, Manifest, Writer
from wingbeat.backup.files import is_excluded, walk
from wingbeat.backup.tables import columns_of, connect, migrations_of, sqlite_path
from wingbeat.sdk.trees import MOUNT_STAGING
from wingbeat.server.config.settings import Settings
from wingbeat.storage.folder import INCOMING
from wingbeat.storage.layout import SHARD


def create_backup(settings: Settings, target: Path, *, compression: int = 1) -> Manifest:
    """`target` appears complete or not at all, with mode 0600. Raises BackupError, OSError."""
    storage = settings.storage_uri.removeprefix("file://").removeprefix("local://")
    folders = {"data": settings.data_dir}
    if "://" not in storage:
        folders["storage"] = Path(storage)
        storage = str(Path(storage))
    database = sqlite_path(settings.database_location)
    for option, path in (("data-dir", settings.data_dir), ("database", database), ("storage", folders.get("storage"))):
        if path and not path.exists():
            raise BackupError(f"{path} does not exist. Pass the server's --{option}")
        if path and target.resolve().is_relative_to(path.resolve()):
            raise BackupError(f"{target} is inside {path}, which is being backed up. Choose another location")

    handle, partial = tempfile.mkstemp(dir=target.parent, prefix=f".{target.name}.")
    try:
        with open(handle, "wb") as file:
            with gzip.GzipFile("", "wb", compression, file) as stream:
                writer = Writer(stream)
                manifest = _add_database(writer, settings, storage)
                _add_files(writer, folders, database)
                writer.finish()
            file.flush()
            os.fsync(handle)
        Path(partial).replace(target)
    finally:
        Path(partial).unlink(missing_ok=True)
    return manifest


def _add_database(writer: Writer, settings: Settings, storage: str) -> Manifest:
    what = f"the database {settings.shown()['database']}"
    layout = settings.data_dir / "layout"
    with connect(settings.database_location) as tables:
        tables.session.begin_read()
        manifest = Manifest(
            version=__version__,
            created_at=dt.datetime.now(dt.UTC),
            migrations=tables.applied(),
            layout=int(layout.read_text()) if layout.exists() else 0,
            data_dir=str(settings.data_dir),
            storage=storage,
        )
        if not manifest.migrations:
            raise BackupError(f"{what} has no Wingbeat tables. Pass the server's --database")
        writer.add_bytes(MANIFEST, msgspec.json.encode(manifest))
        for table, columns in columns_of(migrations_of(manifest.migrations, what)).items():
            for number, batch in enumerate(tables.dump(table, columns)):
                writer.add_bytes(f"database/{table}/{number}", msgspec.msgpack.encode(batch))
    return manifest


def _add_files(writer: Writer, folders: dict[str, Path], database: Path | None) -> None:
    separate = {*folders.values(), *(Path(f"{database}{suffix}") for suffix in ("", "-wal", "-shm") if database)}
    separate_names = set(map(str, separate))
    skips = {
        "data": lambda name: is_excluded(name) or folders["data"] / name in separate,
        "storage": lambda name: (
            name in (INCOMING, "lost+found")
            or name.endswith(f"/{MOUNT_STAGING}")
            or f"{folders['storage']}/{name}" in separate_names
        ),
    }
    for section, root in folders.items():
        last = ""
        # An operator may link keys or logs to another disk. Links in storage were made by tasks, and stay links.
        for name, found in walk(root, skips[section], follow_links=section == "data"):
            if section == "storage" and _is_mount_point(name, found) and not last.startswith(name + "/"):
                continue
            last = name
            with contextlib.suppress(FileNotFoundError):
                writer.add_path(f"{section}/{name}", root / name, found)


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
