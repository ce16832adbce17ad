"""Released import paths of modules that have moved. An old path imports the same module object as the new one."""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

_MOVES = (
    # from, to, modules
    ("cli", "server.pages", "story"),
    ("client", "sdk.client", "filesystem protocol session uploads"),
    ("control", "control.data", "blobs bundles cachekeys images inputs loglinks logs specs"),
    ("control", "control.deployments", "scheduler schedules tasks triggers"),
    ("control", "control.notifications", "notices notifier outgoing teams"),
    ("control", "control.pruning", "references retention used"),
    ("control", "control.rpc", "clock cluster codec errors identity listing names wire"),
    ("control", "control.tenancy", "cluster_secrets projects secrets stored_settings"),
    ("control", "control.upstream", "remote_cache reporting"),
    ("control", "control.workflow", "actions callbacks dataproxy endings enqueue feed recovery runs submit"),
    ("control", "control.workflow", "taskactions tracked tree waiting watches"),
    ("server", "server.config", "quantities settings settings_yaml"),
    ("server", "server.kubernetes", "cluster cluster_actions cluster_apps joblogs limits manifests podlogs"),
    ("server", "server.kubernetes", "serving webhook"),
    ("server", "server.local", "app apps example folder images programs"),
    ("server", "server.pages", "answering"),
    ("server", "server.web", "app_verbs asgi gate health http metrics pruning"),
    ("storage", "sdk", "masking"),
    ("plugins.process", "plugins.common", "classify quantities secrets traceback"),
    ("plugins.container", "sdk", "runner"),
    ("plugins.reusable", "sdk", "worker"),
)
ALIASES = {f"wingbeat.{old}.{name}": f"wingbeat.{new}.{name}" for old, new, names in _MOVES for name in names.split()}
ALIASES |= {"wingbeat.frames": "wingbeat.sdk.client.plugin", "wingbeat.uris": "wingbeat.sdk.client.uris"}


class Importer:
    """The finder and loader of the old paths. It does not subclass importlib.abc, which is slow to import."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return ModuleSpec(name, self) if name in ALIASES else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = import_module(ALIASES[module.__name__])


def forward_attributes(package: str) -> None:
    """Make moved modules reachable as attributes of `package`, as its imported submodules are."""

    def attribute(name: str) -> ModuleType:
        if f"{package}.{name}" not in ALIASES:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return import_module(f"{package}.{name}")

    vars(sys.modules[package])["__getattr__"] = attribute
