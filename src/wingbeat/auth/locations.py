"""Keeps a request from naming stored data of a project that its caller has no role in."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Collection, Mapping
from typing import Any
from urllib.parse import unquote

from wingbeat.auth.principal import ALL_PROJECTS, Principal, Role

_BY_ORG = ("runs", "uploads", "tracked-runs")
"""Folders with the layout `<org>/<project>`."""
_BASES = frozenset({"run_base_dir", "base_dir", "raw_data_prefix", "raw_data_path"})
"""Fields to which the server appends the project before anything is written there."""
_SHARD = re.compile("[a-z0-9]{2}")
_LOCAL = re.compile("^(file|local):", re.IGNORECASE)


class Locations:
    """The projects that own URIs below the storage `root`."""

    def __init__(self, root: str, domains: Collection[str]) -> None:
        self._root = _normalize(root)
        self._domains = domains
        self._embedded = re.compile(re.escape(root.rstrip("/").encode()) + rb"/[\w./%-]*")

    def owner(self, uri: str) -> str | None:
        """`ALL_PROJECTS` for a folder above projects; None for a location that is not Wingbeat's."""
        path = _normalize(uri)
        if path != self._root and not path.startswith(self._root + "/"):
            return None
        parts = path[len(self._root) :].split("/")[1:]
        if parts and _SHARD.fullmatch(parts[0]) and (len(parts) == 1 or parts[1] in _BY_ORG):
            parts = parts[1:]
        if not parts or parts[0] in _BY_ORG:
            index = 2
        elif parts[0] == "raw":
            # `raw/<project>/<domain>`, but apps have `raw/apps/<org>/<project>`.
            index = 3 if parts[1:2] == ["apps"] and not any(part in self._domains for part in parts[2:3]) else 1
        else:
            # A custom base, followed by `<project>/<domain>`.
            return next((parts[i - 1] for i in range(2, len(parts)) if parts[i] in self._domains), None)
        return parts[index] if index < len(parts) else ALL_PROJECTS

    def check(self, principal: Principal, request: Any) -> None:
        """Raises Denied. Looks at every string, and into bytes because dataclass inputs are MessagePack."""
        if principal.may(Role.RUNNER, ALL_PROJECTS):
            return
        pending: list[tuple[str, Any]] = [("", request)]
        while pending:
            name, value = pending.pop()
            if isinstance(value, str):
                if value.startswith("/") or ":/" in value[:16]:
                    self._check(principal, name, value)
            elif isinstance(value, bytes):
                pending += [(name, uri.decode()) for uri in self._embedded.findall(value)]
            elif hasattr(value, "ListFields"):
                # A run of another project's task passes that project's code bundle on to its children.
                if not (principal.workload and value.DESCRIPTOR.name == "TaskAction"):
                    pending += [(name if name in _BASES else field.name, each) for field, each in value.ListFields()]
            elif not isinstance(value, int | float):
                pending += [(name, each) for each in (value.values() if isinstance(value, Mapping) else value)]

    def _check(self, principal: Principal, field: str, uri: str) -> None:
        role = Role.RUNNER if field in _BASES or field == "run_output_base" else Role.VIEWER
        # Some readers decode percent escapes and some do not.
        for owner in map(self.owner, {uri, unquote(uri)}):
            if owner is not None and not (owner == ALL_PROJECTS and field in _BASES):
                principal.require(role, owner, f"using {uri[:300]}")


def _normalize(uri: str) -> str:
    uri = _LOCAL.sub("", uri)
    if uri.startswith("/"):
        return os.path.realpath(uri.partition("\0")[0])
    scheme, _, path = uri.partition("://")
    return f"{scheme.lower()}://{posixpath.normpath(path)}"
