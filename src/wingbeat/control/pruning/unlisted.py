"""What retention makes of the folders that cannot be listed."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from wingbeat.control.pruning.references import Folders
from wingbeat.control.pruning.used import Owner, folders_of
from wingbeat.control.rpc.errors import NotNow
from wingbeat.database import Database, run_ends
from wingbeat.resources import RunId
from wingbeat.storage import Storage
from wingbeat.storage.layout import SHARD, is_within
from wingbeat.storage.protocol import SkippedFolder


async def require_all_messages(db: Database, storage: Storage, skipped: Sequence[SkippedFolder]) -> None:
    """Raises NotNow if inputs or outputs may be hidden, because they may refer to the data of any run."""
    hidden = [each for each in skipped if each.hidden]
    if not hidden:
        return
    own = await db.read(lambda c: folders_of(c, run_ends(c), storage.raw_data_prefix))
    bases = {storage.join("runs"), storage.join("tracked-runs"), *(folders[0] for folders in own.values())}
    for folder in hidden:
        names = folder.uri, _without_shard(storage.base_uri, folder.uri)
        if any(is_within(name, [base]) or is_within(base, [name]) for name in names for base in bases):
            raise NotNow(
                f"nothing is pruned, because inputs and outputs may be hidden: {folder.problem}. {folder.remedy}"
            )


def unlisted_tops(
    skipped: Sequence[SkippedFolder], folders: Folders[Owner], own: Mapping[RunId, list[str]]
) -> Iterator[tuple[Owner, str]]:
    """The owners whose objects the listing may lack, each with its topmost folder. `own` has the folders of runs."""
    for each in skipped:
        if place := folders.place(f"{each.uri}/"):
            yield place
        elif each.hidden:
            yield from ((run, top) for run, tops in own.items() for top in tops if is_within(top, [each.uri]))


def _without_shard(base_uri: str, uri: str) -> str:
    top, _, rest = uri.removeprefix(f"{base_uri}/").partition("/")
    return f"{base_uri}/{rest}".rstrip("/") if SHARD.fullmatch(top) else uri
