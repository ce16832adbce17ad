"""Work that every task would repeat, done once in a zygote."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import importlib.metadata
import sys
import typing
from typing import Any

from .stamps import changed, site_folders, stamps_of


def cache_protocol_members() -> None:
    """The SDK's clients make hundreds of Protocol checks. Before Python 3.12, each lists the members anew."""
    original = getattr(typing, "_get_protocol_attrs", None)
    interceptors = sys.modules.get("connectrpc._interceptor_async")
    if sys.version_info < (3, 12) and original and interceptors:
        protocols = [each for each in vars(interceptors).values() if getattr(each, "_is_protocol", False)]
        known = {each: original(each) for each in protocols}
        vars(typing)["_get_protocol_attrs"] = lambda cls: known.get(cls) or original(cls)


def cache_parsers(command: Any) -> None:
    """Click and fsspec build options, regular expressions and subclass caches on first use."""
    with contextlib.suppress(Exception):  # other versions
        command.make_parser(command.context_class(command))
        sys.modules["fsspec.utils"].get_protocol("/")


def cache_converters() -> None:
    """The libraries that convert dataclasses and Pydantic models generate much of their own code on first use."""
    with contextlib.suppress(Exception):  # other versions
        fields = {"number": int, "names": list[str], "shares": dict[str, float], "note": str | None}
        sample = dataclasses.make_dataclass("Sample", fields.items(), namespace={"__module__": __name__})
        importlib.import_module("mashumaro.jsonschema").build_json_schema(sample).to_dict()
        model = sys.modules["pydantic"].create_model("Sample", **{name: (kind, ...) for name, kind in fields.items()})
        sys.modules["mashumaro.jsonschema.models"].JSONSchema.from_dict(model.model_json_schema())


def _metadata_finders() -> list[Any]:
    """Other import hooks come and go while a task loads, and cannot add an entry point."""
    return [finder for finder in sys.meta_path if hasattr(finder, "find_distributions")]


def cache_entry_points() -> None:
    """The SDK and several libraries each read the metadata of every installed package."""
    original, path, finders = importlib.metadata.entry_points, list(sys.path), _metadata_finders()
    stamps, everything = stamps_of(site_folders()), original()
    groups = {group: everything.select(group=group) for group in everything.groups}

    def current() -> bool:
        """False once the task has installed a package, or brought its own."""
        added = [entry for entry in sys.path if entry not in path]
        same = _metadata_finders() == finders and set(path) <= set(sys.path) and not changed(stamps)
        return same and not any(importlib.metadata.distributions(path=added))

    @functools.wraps(original)
    def entry_points(**selection: Any) -> Any:
        if not current():
            return original(**selection)
        if "group" in selection:
            return groups.get(selection["group"], importlib.metadata.EntryPoints()).select(**selection)
        return everything.select(**selection) if selection else everything

    importlib.metadata.entry_points = entry_points
