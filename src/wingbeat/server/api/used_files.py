"""The files outside its code bundle that an observed run has read, so that `wingbeat dev` can watch them."""

from __future__ import annotations

import msgspec

from wingbeat.control.recovery.provenance import Provenances
from wingbeat.control.rpc.names import missing_run
from wingbeat.database import RecordNotFound, Records
from wingbeat.resources import ROOT_ACTION, ActionType, CacheStatus, RunId
from wingbeat.resources.observation import Access, combined
from wingbeat.sdk.filesystem.states import FOLDER, SYSTEM_FOLDERS

_NOT_WATCHED = (*SYSTEM_FOLDERS, "/etc/", "/run/", "/var/run/", "/dev/")


class UsedFiles(msgspec.Struct):
    """Paths on the server's machine. One that ends in a slash stands for the names in that folder."""

    read: list[str]
    """Also those that were looked for in vain, and none that the run has changed."""
    bundle: list[str]
    """The paths that it used in its code bundle."""
    absent: list[str]
    """Those of them that were not there."""
    changed: list[str]
    complete: bool
    """Whether all its tasks were observed."""


async def used_files(records: Records, provenances: Provenances, storage: str, run: RunId) -> UsedFiles:
    """`storage` is the folder of the server's data, which users do not edit. Raises Missing and StorageUnavailable."""
    try:
        pending = [await records.get(run.action(ROOT_ACTION))]
    except RecordNotFound:
        raise missing_run(run) from None
    parts = []
    while pending:
        if (task := pending.pop()).recovered_from or task.cache_status == CacheStatus.HIT:
            parts.append((await provenances.of_task(task)).observed)
        else:
            parts.append(await provenances.observations.of(task))
            pending += [each for each in await records.children(task.id) if each.action_type == ActionType.TASK]
    found = combined(filter(None, parts))
    files = {path: use for path, use in found.files.items() if not path.startswith((*_NOT_WATCHED, storage))}
    read = [path for path, use in files.items() if use.access is Access.READ and use.state != FOLDER]
    changed = [path for path, use in files.items() if use.access is not Access.READ]
    # A reader of SQLite makes and removes this file, and other programs commit to it alone.
    read += sorted({f"{path}-wal" for path in read}.intersection(changed))
    return UsedFiles(read, sorted(found.bundle), sorted(found.absent), changed, None not in parts)
