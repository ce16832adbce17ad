"""The settings of an organisation, a domain, a project: kept and versioned. What runs do not say they take from
there; `run_defaults.py` resolves the settings of their tasks."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Mapping, MutableMapping, Sequence
from typing import Any

from flyteidl2.settings.settings_definition_pb2 import ScopeLevel, Settings, SettingsKey, SettingState
from flyteidl2.settings.settings_service_connect import SettingsService
from flyteidl2.settings.settings_service_pb2 import (
    CreateSettingsResponse,
    GetSettingsForEditResponse,
    GetSettingsResponse,
    SettingsRecord,
    UpdateSettingsResponse,
)

from wingbeat.control.rpc.admission import admit
from wingbeat.control.rpc.errors import Exists, InvalidRequest, Missing, Stale
from wingbeat.control.rpc.lengths import check_lengths
from wingbeat.control.tenancy.setting_values import problems, values_of
from wingbeat.database import Connection, Database
from wingbeat.execution.fields import Mode, carry_over
from wingbeat.resources import normalize_org

Scope = tuple[str, str, str]
"""Organisation, domain, project."""
Check = Callable[[Connection], list[str]]
"""Lists the existing objects that violate the stored settings."""


class SettingsApi(SettingsService):  # type: ignore[misc]
    def __init__(self, db: Database, checks: Sequence[Check] = (), mode: Mode = Mode.MACHINE) -> None:
        self._mode = mode
        self._db = db
        self._checks = checks

    async def _save(self, settings: Any, write: Callable[[Connection], Any]) -> Any:
        """Raises InvalidRequest, and stores nothing, if a value is invalid or causes a new violation."""
        admit(settings, self._mode)
        if invalid := [f"{key}: {why}" for key, why in problems(values_of(settings)).items()]:
            raise InvalidRequest(f"the settings were not saved: {'. '.join(invalid)}")

        def job(c: Connection) -> Any:
            before = {violation for check in self._checks for violation in check(c)}
            record = write(c)
            if new := [violation for check in self._checks for violation in check(c) if violation not in before]:
                raise InvalidRequest(f"the settings were not saved: {'. '.join(new[:5])}")
            return record

        return await self._db.write(job)

    async def get_settings(self, request: Any, ctx: Any) -> Any:
        """What holds there, with the level that each setting comes from."""
        scope = _scope(request.key)
        settings = await self._db.read(lambda c: settings_of(c, *scope))
        return GetSettingsResponse(settingsRecord=SettingsRecord(key=request.key, settings=settings))

    async def get_settings_for_edit(self, request: Any, ctx: Any) -> Any:
        """One record for each level from the organisation down to what was asked for; absent ones have version 0."""
        org, domain, project = _scope(request.key)
        scopes: list[Scope] = [(org, "", "")]
        if domain:
            scopes.append((org, domain, ""))
        if project:
            scopes.append((org, domain, project))
        levels = await self._db.read(lambda c: [_read(c, s) for s in scopes])
        return GetSettingsForEditResponse(requestedKey=request.key, levels=levels)

    async def create_settings(self, request: Any, ctx: Any) -> Any:
        check_lengths(request.key)
        scope, body = _scope(request.key), request.settings.SerializeToString(deterministic=True)

        def job(c: Connection) -> Any:
            values = "VALUES (?, ?, ?, 1, ?) ON CONFLICT DO NOTHING"
            if not c.execute(f"INSERT INTO settings (org, domain, project, version, body) {values}", (*scope, body)):
                raise Exists("settings already exist for this scope; update them")
            return _read(c, scope)

        return CreateSettingsResponse(settingsRecord=await self._save(request.settings, job))

    async def update_settings(self, request: Any, ctx: Any) -> Any:
        scope, body = _scope(request.key), request.settings.SerializeToString(deterministic=True)
        if not request.version:
            raise InvalidRequest("an update must specify the current version of the settings")

        def job(c: Connection) -> Any:
            there = _read(c, scope).version
            if not there:
                raise Missing("there are no settings for this scope; create them")
            if there != request.version:
                raise Stale(
                    f"the settings were modified concurrently (version {there}, not {request.version}); read them again"
                )
            c.execute(
                "UPDATE settings SET version = version + 1, body = ? WHERE org = ? AND domain = ? AND project = ?",
                (body, *scope),
            )
            return _read(c, scope)

        return UpdateSettingsResponse(settingsRecord=await self._save(request.settings, job))


def settings_of(c: Connection, org: str, domain: str, project: str) -> Any:
    """What holds for a project: each setting as the nearest level has it. Maps have the entries of all levels."""
    levels = [
        (ScopeLevel.SCOPE_LEVEL_PROJECT, (org, domain, project)),
        (ScopeLevel.SCOPE_LEVEL_DOMAIN, (org, domain, "")),
        (ScopeLevel.SCOPE_LEVEL_ORG, (org, "", "")),
    ]
    result = Settings()
    _merge(result, [(level, _read(c, scope).settings) for level, scope in levels])
    return result


def _merge(result: Any, levels: Sequence[tuple[int, Any]]) -> None:
    """Into an empty message; `levels` are messages of its type, the nearest first."""
    for _, message in levels:
        carry_over(message, result)
    for field in result.DESCRIPTOR.fields:
        parts = [(level, getattr(message, field.name)) for level, message in levels if message.HasField(field.name)]
        if "state" not in field.message_type.fields_by_name:
            if parts:
                _merge(getattr(result, field.name), parts)
            continue
        said = [(level, part) for level, part in parts if part.state != SettingState.SETTING_STATE_INHERIT]
        if not said:
            continue
        merged = getattr(result, field.name)
        merged.CopyFrom(said[0][1])
        merged.scope_level = said[0][0]
        if field.message_type.name == "StringMapSetting":
            values = itertools.takewhile(lambda each: each[1].state == SettingState.SETTING_STATE_VALUE, said)
            for _, part in values:
                add_missing(merged.map_value.entries, part.map_value.entries)


def take_over(run_spec: Any, settings: Any) -> None:
    """What a RunSpec does not say, as `settings_of` has it."""
    run = settings.run
    run_spec.queue = run_spec.queue or run.default_queue.string_value
    run_spec.max_action_concurrency = run_spec.max_action_concurrency or max(run.max_action_concurrency.int_value, 0)
    run_spec.run_base_dir = run_spec.run_base_dir or run.run_base_dir.string_value
    if not run_spec.raw_data_storage.raw_data_prefix and settings.storage.raw_data_path.string_value:
        run_spec.raw_data_storage.raw_data_prefix = settings.storage.raw_data_path.string_value
    add_missing(run_spec.labels.values, settings.labels.map_value.entries)
    add_missing(run_spec.annotations.values, settings.annotations.map_value.entries)
    own = {pair.key for pair in run_spec.envs.values}
    for key, value in sorted(settings.environment_variables.map_value.entries.items()):
        if key not in own:
            run_spec.envs.values.add(key=key, value=value)


def add_missing(known: MutableMapping[str, str], more: Mapping[str, str]) -> None:
    for key, value in more.items():
        if key not in known:
            known[key] = value


def _scope(key: Any) -> Scope:
    if key.project and not key.domain:
        raise InvalidRequest("project-scoped settings also need a domain")
    return normalize_org(key.org), key.domain, key.project


def _read(c: Connection, scope: Scope) -> Any:
    rows = c.query("SELECT version, body FROM settings WHERE org = ? AND domain = ? AND project = ?", scope)
    key = SettingsKey(org=scope[0], domain=scope[1], project=scope[2])
    if not rows:
        return SettingsRecord(key=key)
    return SettingsRecord(key=key, version=rows[0][0], settings=Settings.FromString(bytes(rows[0][1])))
