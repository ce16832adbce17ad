"""Finds environments whose files were changed or purged, and marks them to be built again.

Environments share inodes, so one edit can damage several. Each is checked before a run uses it and before a build
clones it.
"""

from __future__ import annotations

import asyncio
import datetime as dt
import os
import time
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from pathlib import Path

import structlog

from wingbeat.images import manifest, wheels
from wingbeat.images.manifest import Comparison, Manifest
from wingbeat.images.store import MANIFEST, Environment, EnvironmentStore

log = structlog.get_logger("wingbeat.images")

RECHECK_SECONDS = 60.0
"""For later launches of a run that has had its check."""
SLOW_SECONDS = 3.0
"""A check takes longer on a network file system, and must not delay every run there."""
_REST, _SLOW_REST = 3, 100
"""How many times its own duration a check also counts for new runs."""


@dataclass(frozen=True, slots=True)
class Inspection:
    """An environment's state. If `comparison` has damage, the store no longer offers the environment."""

    manifest: Manifest
    comparison: Comparison
    seconds: float = 0.0
    """What the next comparison is expected to take."""


def inspect(store: EnvironmentStore, environment: Environment, *, bytecode: bool = False) -> Inspection:
    """Of an environment that the caller holds. With `bytecode`, changed bytecode is removed."""
    directory = store.directory(environment.digest)
    listed, damage = manifest.read(directory), ""
    if listed is None and environment.has_manifest:
        listed, damage = Manifest(), manifest.describe(directory, MANIFEST, "is missing or has changed")
    elif listed is None:
        listed, damage = _adopt(directory, environment)
    begin = time.monotonic()
    version = environment.python_version if bytecode else ""
    found = Comparison(damage) if damage else manifest.compare(directory, listed, version)
    seconds = 0.0 if found.touched or found.removed_bytecode else time.monotonic() - begin
    if found.damage:
        store.invalidate(environment, found.damage)
    elif found.touched:
        listed.files.update(found.touched)
        manifest.write(directory, listed)
    return Inspection(listed, found, seconds)


def _adopt(directory: Path, environment: Environment) -> tuple[Manifest, str]:
    """The manifest of an environment of an earlier release, and its damage as far as its wheels can tell. A difference
    that is older than the environment may be the image's own doing, and so may a missing file if it has commands."""
    installed, built_at = wheels.installed(directory), environment.created_at.timestamp()
    has_commands = any(title.startswith("commands ") for title in environment.layers)

    def is_newer(place: str) -> bool:
        try:
            return os.lstat(f"{directory}/{place}").st_mtime > built_at
        except (OSError, ValueError):
            return False

    # Reading all files would delay the first run after an upgrade.
    known = {place: digest for each in installed for place, digest in each.files.items() if not is_newer(place)}
    listed = manifest.create(directory, {} if has_commands else known)
    for each in wheels.mismatches(installed, installed, listed.hashes()):
        if each.found:
            damaged = is_newer(each.place)
        else:
            damaged = not has_commands and not listed.has(each.place) and not each.place.startswith("../")
        if damaged:
            return listed, manifest.describe(directory, each.place, each.problem)
    manifest.write(directory, listed)
    return listed, ""


@dataclass(slots=True)
class _Checked:
    """The last check of one build of an environment. Times are on `time.monotonic`."""

    created_at: dt.datetime
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    damaged: bool = False
    for_all_until: float = 0.0
    for_run_until: dict[Hashable, float] = field(default_factory=dict)
    compiled: int = 0


class Checks:
    """Decides which launches wait for a check: the first of each run, and then one a minute. An environment has at
    most one check at a time, and launches that wait together share it."""

    def __init__(self, store: EnvironmentStore, recompile: Callable[[Environment], None]) -> None:
        """`recompile` is called for an environment that has lost bytecode."""
        self._store = store
        self._recompile = recompile
        self._checked: dict[str, _Checked] = {}

    async def is_intact(self, environment: Environment, run: Hashable) -> bool:
        """The caller holds a lease. Raises OSError if the file system fails."""
        if environment.engine:
            return True
        last = self._checked.get(environment.digest)
        if last is None or last.created_at != environment.created_at or last.damaged:
            last = self._checked[environment.digest] = _Checked(environment.created_at)
        asked = time.monotonic()
        if asked < last.for_run_until.get(run, 0.0):
            return True
        async with last.lock:
            if not last.damaged and asked >= last.for_all_until:
                await self._check(environment, last)
            last.for_run_until[run] = asked + RECHECK_SECONDS
            return not last.damaged

    def _inspect(self, environment: Environment) -> Inspection:
        self._store.save_lockfile(environment.digest)
        return inspect(self._store, environment, bytecode=True)

    async def _check(self, environment: Environment, last: _Checked) -> None:
        inspection = await asyncio.to_thread(self._inspect, environment)
        found, seconds, now = inspection.comparison, inspection.seconds, time.monotonic()
        if found.damage:
            log.warning("an environment is damaged; it will be rebuilt", digest=environment.digest, damage=found.damage)
            last.damaged = True
            return
        if found.removed_bytecode or found.compiled < last.compiled:
            self._recompile(environment)
        last.compiled = found.compiled
        last.for_all_until = now + seconds * (_SLOW_REST if seconds > SLOW_SECONDS else _REST)
        last.for_run_until = {run: until for run, until in last.for_run_until.items() if until > now}
