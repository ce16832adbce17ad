"""Has a task's process observed if its run asks for that, and tells what it used."""

from __future__ import annotations

import contextlib
import posixpath
from collections.abc import Collection
from urllib.parse import urlsplit

from wingbeat.execution import TaskExecutionContext
from wingbeat.machine import LaunchSpec
from wingbeat.machine.protocol import Observing
from wingbeat.resources import Reason
from wingbeat.resources.observation import OBSERVATION_FILE, Access, Observation, parse_observation
from wingbeat.resources.reuse import LABEL_OBSERVE
from wingbeat.sdk.filesystem import states
from wingbeat.sdk.filesystem.visibility import INCOMING
from wingbeat.storage import ObjectMissing, OutsideStorage, Storage

SHOWN = 8
"""Paths or addresses in one event."""
_NEEDS = "that needs a plain Python task on Linux, outside sandboxes, and a storage folder"
SETUID_HINT = (
    "\nSetuid programs such as sudo do not work in an observed task. Use `wingbeat run` without --observe, or "
    "`wingbeat dev --no-observe`."
)


def is_observed(context: TaskExecutionContext) -> bool:
    return context.action.metadata.annotations.get(LABEL_OBSERVE) == "true"


def observing(context: TaskExecutionContext, spec: LaunchSpec, storage: str, data_port: int) -> Observing | None:
    """None unless it is a plain Python task whose `storage` is a folder."""
    paths = context.paths
    if not is_observed(context) or spec.argv[0] != "a0" or "://" in paths.prefix + paths.raw_data:
        return None
    folder, arguments = posixpath.dirname(paths.prefix), dict(zip(spec.argv, spec.argv[1:], strict=False))
    given = (arguments.get(option, "") for option in ("--inputs", "--tgz", "--pkl"))
    own = [folder, posixpath.dirname(paths.raw_data), context.action.spec.run_output_base, f"{storage}/{INCOMING}"]
    own += [posixpath.dirname(each) for each in given if each.startswith("/")]
    ports = urlsplit(spec.env.get("_U_EP_OVERRIDE", "")).port or 0, data_port
    return Observing(_record_of(context), context.generation, tuple(own), ports)


async def events(storage: Storage, context: TaskExecutionContext) -> tuple[Reason, ...]:
    """For the end of a launch. Raises StorageUnavailable."""
    found = None
    with contextlib.suppress(ObjectMissing, OutsideStorage):
        found = parse_observation(await storage.get(_record_of(context)))
    if found is None or found.problem:
        return (Reason(f"not observed: {found.problem if found else _NEEDS}", context.now),)
    return tuple(Reason(text, context.now) for text in describe(found, storage.base_uri))


def describe(found: Observation, storage: str) -> list[str]:
    """Without the files of the system and of the storage, and without those that are missing."""
    hidden = (*states.SYSTEM_FOLDERS, "/etc/", storage)
    files = {
        path: use.access
        for path, use in found.files.items()
        if use.state not in (states.MISSING, states.FOLDER) and not path.startswith(hidden)
    }
    data = [
        name for name in found.bundle if "." in posixpath.basename(name) and not name.endswith((".py", ".so", ".gz"))
    ]
    lists = {
        "used in its code bundle": data,
        "read": [path for path, access in files.items() if access is Access.READ],
        "changed": [path for path, access in files.items() if access not in (Access.READ, Access.TOUCHED)],
        "connected to": found.addresses,
    }
    texts = [f"{verb}: {_listed(names)}" for verb, names in lists.items() if names]
    return texts or ["used no data file and no address"]


def _listed(names: Collection[str]) -> str:
    shown = ", ".join(sorted(names)[:SHOWN])
    return shown if len(names) <= SHOWN else f"{shown} and {len(names) - SHOWN:,} more"


def _record_of(context: TaskExecutionContext) -> str:
    return f"{context.paths.prefix.rpartition('/')[0]}/{OBSERVATION_FILE}"
