"""Reads the inputs and outputs of an action, up to a size that the console can show."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import os
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import TypeVar

from flyteidl2.task.common_pb2 import Inputs, Outputs
from flyteidl2.task.run_pb2 import RunSpec
from google.protobuf.message import DecodeError

from wingbeat.control.data.inputs import KICKOFF_KEY, as_the_task_sees_them
from wingbeat.control.workflow.runs import outputs_uri
from wingbeat.resources import ActionRecord, ActionType
from wingbeat.sdk.text.words import size_text
from wingbeat.storage import FolderStorage, ObjectMissing, OutsideStorage, Storage, StorageUnavailable
from wingbeat.storage.protocol import EntryUnusable

MAX_LITERALS = 10 * 2**20
MAX_SMALL_BYTES = 2**20
CONCURRENT_READS = 16
_NEVER_READABLE = (ObjectMissing, OutsideStorage, EntryUnusable, PermissionError, ValueError)
T = TypeVar("T")
Loader = Callable[[Storage, ActionRecord], Awaitable[Inputs | Outputs]]


class Unreadable(Exception):
    """The message is shown in place of the values."""


async def load_inputs(storage: Storage, record: ActionRecord) -> Inputs:
    if record.action_type == ActionType.CONDITION:  # The SDK names a file for it, but writes none.
        return Inputs()
    return await _load(storage, record.input_uri, partial(with_fire_time, record))


async def load_outputs(storage: Storage, record: ActionRecord) -> Outputs:
    return await _load(storage, outputs_uri(record), Outputs.FromString)


async def read_small_objects(storage: Storage, uris: Iterable[str]) -> dict[str, bytes]:
    """Without those that are missing or larger than `MAX_SMALL_BYTES`. Raises StorageUnavailable."""
    found: dict[str, bytes] = {}
    pending = iter(uris)

    def read_files(folder: FolderStorage) -> None:
        for uri in pending:
            with contextlib.suppress(*_NEVER_READABLE), folder.open_object(uri) as file:
                if (size := os.fstat(file.fileno()).st_size) <= MAX_SMALL_BYTES:
                    found[uri] = file.read(size)

    async def read_objects() -> None:
        for uri in pending:
            with contextlib.suppress(*_NEVER_READABLE):
                found[uri] = await storage.get(uri, limit=MAX_SMALL_BYTES)

    if isinstance(storage, FolderStorage):  # A change of threads for each file would cost more than reading it.
        try:
            await asyncio.to_thread(read_files, storage)
        except OSError as error:
            raise StorageUnavailable(f"values cannot be read from {storage.base_uri}: {error}") from None
    else:
        await asyncio.gather(*(read_objects() for _ in range(CONCURRENT_READS)))
    return found


def with_fire_time(record: ActionRecord, data: bytes) -> Inputs:
    """A scheduled run stores the name of its time input in the context, and no value for it."""
    stored, spec = Inputs.FromString(data), RunSpec.FromString(record.run_spec)
    if not spec.HasField("run_start_time"):
        return stored
    seen = as_the_task_sees_them(stored, spec.run_start_time.ToDatetime(dt.UTC))
    return Inputs(literals=seen.literals, context=[pair for pair in stored.context if pair.key != KICKOFF_KEY])


async def _load(storage: Storage, uri: str, decode: Callable[[bytes], T]) -> T:
    try:
        data = await storage.get(uri, limit=MAX_LITERALS) if uri else b""
    except ObjectMissing:
        raise Unreadable(f"The file {uri} does not exist or was deleted.") from None
    except OutsideStorage as error:
        raise Unreadable(f"Not shown: {error}") from None
    except ValueError:
        raise Unreadable(f"Too large to show (over {size_text(MAX_LITERALS)}). Stored at {uri}") from None
    try:
        return await asyncio.to_thread(decode, data)
    except (DecodeError, ValueError) as error:
        raise Unreadable(f"The file {uri} cannot be decoded: {error}") from None
