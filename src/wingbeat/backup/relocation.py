"""Points restored records at the new storage folder. A new column that holds storage URIs must be added here."""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import lru_cache, partial
from pathlib import Path
from typing import Any

from flyteidl2.app.app_definition_pb2 import Meta, Spec
from flyteidl2.artifact.artifact_pb2 import ArtifactSpec
from flyteidl2.core.literals_pb2 import Literal
from flyteidl2.core.tasks_pb2 import TaskTemplate
from flyteidl2.settings.settings_definition_pb2 import Settings
from flyteidl2.task.common_pb2 import Inputs, Outputs
from flyteidl2.task.run_pb2 import RunSpec
from flyteidl2.task.task_definition_pb2 import TaskSpec
from flyteidl2.trigger.trigger_definition_pb2 import TriggerDetails, TriggerSpec
from google.protobuf.message import DecodeError

from wingbeat.backup.tables import Tables
from wingbeat.control.data.blobs import MAX_READ_BYTES, inputs_path
from wingbeat.control.data.cachekeys import root_cache_key
from wingbeat.database import get_blob, put_blob, remove_unused_blobs
from wingbeat.database.results import requeue_all
from wingbeat.resources import ActionType
from wingbeat.sdk.client.uris import Rewriter
from wingbeat.sdk.filesystem.walker import open_file
from wingbeat.storage.descriptors import open_folder

_ENTRY = "cache_key = ? AND scope = ? AND source = ?"
_NAME = "org project domain name"
_ACTION = "org project domain run name"


def message_type(name: str, size: int) -> Any:
    """The type of the stored file `name` if it can hold URIs, else None. Users' own files are never changed."""
    if name.startswith(("raw/", "uploads/")) or size > MAX_READ_BYTES:
        return None
    return {"inputs.pb": Inputs, "outputs.pb": Outputs}.get(name.rpartition("/")[2])


def rewritten(rewriter: Rewriter, kind: Any, data: bytes) -> bytes:
    if kind is not Spec and rewriter.old.encode() not in data:  # an app's parameters are compressed
        return data
    try:
        message = kind.FromString(data)
    except DecodeError:
        return data
    return bytes(message.SerializeToString(deterministic=True)) if rewriter.message(message) else data


def relocate_records(tables: Tables, rewriter: Rewriter) -> None:
    text, packed, update = rewriter.text, rewriter.msgpack, partial(update_rows, tables)

    def message(kind: Any) -> Callable[[bytes], bytes]:
        return partial(rewritten, rewriter, kind)

    @lru_cache(maxsize=4096)
    def blob(kind: Any, digest: str) -> str:
        data = get_blob(tables.session, digest)
        return put_blob(tables.session, rewritten(rewriter, kind, data)) if data else digest

    update(
        "actions",
        _ACTION,
        input_uri=text,
        run_output_base=text,
        output_uri=text,
        value=message(Literal),
        run_spec=message(RunSpec),
        newest_attempt=packed,
    )
    update("actions", _ACTION, f"action_type = {ActionType.TASK:d}", spec_digest=partial(blob, TaskSpec))
    update("attempts", f"{_ACTION} attempt", body=packed)
    update("taskactions", _ACTION, metadata=packed, spec=packed, template_digest=partial(blob, TaskTemplate))
    update("tasks", f"{_NAME} version", spec_digest=partial(blob, TaskSpec))
    update("triggers", f"{_NAME} task_name", spec=message(TriggerSpec))
    update("trigger_revisions", f"{_NAME} task_name revision", details=message(TriggerDetails))
    update("apps", _NAME, spec=message(Spec), meta=message(Meta))
    update("app_revisions", f"{_NAME} revision", spec=message(Spec), meta=message(Meta))
    update("artifacts", f"{_NAME} version", spec=message(ArtifactSpec))
    update("settings", "org domain project", body=message(Settings))
    update("cached_outputs", "cache_key scope source", output_uri=text, report_uri=text)
    update("removals", "org project domain run", folders=rewriter.json)
    requeue_all(tables.session)  # The results table is a copy of inputs and outputs, whose texts may be paths.
    remove_unused_blobs(tables.session)


def update_rows(tables: Tables, table: str, key: str, where: str = "TRUE", **columns: Callable[[Any], Any]) -> None:
    """Apply a function to the non-empty values of each of `columns`. `key` lists the primary key's columns."""
    assignments = ", ".join(f"{name} = ?" for name in columns)
    statement = f"UPDATE {table} SET {assignments} WHERE {' AND '.join(f'{name} = ?' for name in key.split())}"
    for row in tables.scan(f"SELECT {', '.join([*columns, *key.split()])} FROM {table} WHERE {where}"):
        new = [value and change(value) for change, value in zip(columns.values(), row, strict=False)]
        if tuple(new) != row[: len(new)]:
            tables.session.execute(statement, (*new, *row[len(new) :]))


def rekey_cache(tables: Tables, rewriter: Rewriter, storage: Path) -> None:
    """A cache key covers the URIs among the inputs, so compute it again. `storage` holds the relocated files."""
    session, back = tables.session, Rewriter(rewriter.new, rewriter.old)
    for scope, key, source in tables.scan("SELECT scope, cache_key, source FROM cached_outputs"):
        rows = session.query(
            "SELECT input_uri, data FROM actions JOIN blobs ON digest = spec_digest "
            "WHERE org = ? AND project = ? AND domain = ? AND run = ? AND name = ?",
            (scope.partition("/")[0], *source.split("/", 3)),
        )
        if not rows:
            continue
        entry = (key, scope, source)
        session.execute(f"UPDATE cached_outputs SET provenance = NULL WHERE {_ENTRY}", entry)  # It has the old paths.
        try:
            *parents, name = Path(inputs_path(rows[0][0])).relative_to(rewriter.new).parts
            with open_folder(storage, parents) as folder, open_file(folder, name) as file:
                inputs = Inputs.FromString(file.read(min(os.fstat(file.fileno()).st_size, MAX_READ_BYTES)))
            template = TaskSpec.FromString(rows[0][1]).task_template
        except (FileNotFoundError, NotADirectoryError, ValueError, DecodeError):
            continue
        new = _keys(template, inputs)[0]
        # The name of a pruned run can be used again. The old key proves that these are the entry's inputs.
        if back.message(inputs) and key != new and key in _keys(template, inputs):
            session.execute(f"DELETE FROM cached_outputs WHERE {_ENTRY}", (new, scope, source))
            session.execute(f"UPDATE cached_outputs SET cache_key = ? WHERE {_ENTRY}", (new, *entry))


def _keys(template: Any, inputs: Any) -> tuple[str, str]:
    """The normalized key, and the SDK's."""
    ordered = Inputs(literals=sorted(inputs.literals, key=lambda named: named.name))
    return root_cache_key(template, ordered), root_cache_key(template, inputs)
