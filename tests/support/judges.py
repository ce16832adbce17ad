"""A `Judge` for tests of the catalog and the engine, which have no control plane."""

from collections.abc import Sequence

from wingbeat.catalog.hits import Chosen, Entry
from wingbeat.catalog.inventory import Inventories
from wingbeat.engine import parse_template
from wingbeat.resources import TaskAction
from wingbeat.storage import Storage


class NewestEntry:
    """Chooses the newest entry if its data is complete, whatever it depended on."""

    def __init__(self, storage: Storage) -> None:
        self._inventories = Inventories(storage)

    async def describe(self, action: TaskAction) -> tuple[bytes, str]:
        return b"", ""

    async def context_of(self, action: TaskAction) -> str:
        return ""

    async def content_key(self, action: TaskAction) -> None:
        return None

    async def choose(self, action: TaskAction, entries: Sequence[Entry]) -> Chosen:
        entry, interface = entries[0], parse_template(action.spec.task_template).interface
        return Chosen(entry, await self._inventories.check(entry.outputs_uri, interface, entry.has_inventory))
