"""Makes a deployed app the one that the user named, with the variables that they gave.

SDK 2.12.1 imports a file in a subfolder a second time to find the app's variable, and then takes the file's first app.
It also adds the variables of `flyte serve --env-var` only to its own copy of the deployed app."""

from __future__ import annotations

import functools
import sys
from importlib import import_module
from typing import Any

from ..runtime.packages import own_name


def install_selection() -> None:
    resolver: Any = import_module("flyte._internal.resolvers.app_env").AppEnvResolver
    kind = import_module("flyte.app").AppEnvironment
    original = resolver.loader_args

    @functools.wraps(original)
    def loader_args(self: Any, app_env: Any, *args: Any, **kwargs: Any) -> Any:
        chosen = original(self, app_env, *args, **kwargs)
        module, _, variable = chosen.partition(":")
        found = getattr(sys.modules.get(module), "__dict__", {})
        named = [key for key, each in found.items() if isinstance(each, kind) and each.name == app_env.name]
        if named and variable not in named:
            variable = named[0]
        return f"{_name_in_app(module)}:{variable}" if variable else chosen

    resolver.loader_args = loader_args


def _name_in_app(module: str) -> str:
    """An app finds a package below the root only through the search path that the SDK sends."""
    name = own_name(module)
    return (
        name if name == module or import_module("flyte._initialize").get_init_config().sync_local_sys_paths else module
    )


def install_variables() -> None:
    kind: Any = import_module("flyte._serve")._Serve
    original = kind._serve_remote

    @functools.wraps(original)
    async def _serve_remote(self: Any, app_env: Any) -> Any:
        given, own = self._env_vars, app_env.env_vars
        if given:
            app_env.env_vars = {**(own or {}), **given}
        try:
            return await original(self, app_env)
        finally:
            self._env_vars, app_env.env_vars = given, own  # The SDK has added its log settings to the first.

    kind._serve_remote = _serve_remote
