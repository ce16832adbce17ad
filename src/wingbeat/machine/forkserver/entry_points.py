"""Scanning entry points once in a warm zygote. The SDK and several libraries each read every package's metadata."""

from __future__ import annotations

import functools
import importlib.metadata
import sys
from typing import Any

from .stamps import changed, site_folders, stamps_of


def cache_entry_points() -> None:
    original, path, finders = importlib.metadata.entry_points, list(sys.path), list(sys.meta_path)
    stamps, everything = stamps_of(site_folders()), original()

    def current() -> bool:
        """False once the task has installed a package, or brought its own."""
        added = [entry for entry in sys.path if entry not in path]
        same = sys.meta_path == finders and set(path) <= set(sys.path) and not changed(stamps)
        return same and not any(importlib.metadata.distributions(path=added))

    @functools.wraps(original)
    def entry_points(**selection: Any) -> Any:
        if not current():
            return original(**selection)
        return everything.select(**selection) if selection else everything

    importlib.metadata.entry_points = entry_points
