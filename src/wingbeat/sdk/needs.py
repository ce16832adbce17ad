"""Checks the installed SDK against needs, in the notation of `Feature.needs` in internals.py."""

from __future__ import annotations

import functools
import importlib
import inspect
from typing import Any


def missing_parameters(function: Any, names: list[str]) -> list[str]:
    if hasattr(function, "make_context"):  # A click command.
        return [name for name in names if all(option.name != name for option in function.params)]
    accepted = inspect.signature(function).parameters
    kinds = {parameter.kind for parameter in accepted.values()}
    if {inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD} <= kinds:
        return []  # A wrapper that forwards everything, such as one of our patches.
    return [name for name in names if name not in accepted]


def resolve(need: str) -> Any:
    """The object that one alternative of a need names. Raises LookupError."""
    name, _, parameters = need.removesuffix("!").removesuffix(")").partition("(")
    module, _, attribute = name.partition(":")
    dotted = f"{module}.{attribute}".rstrip(".")
    try:
        found: Any = functools.reduce(getattr, filter(None, attribute.split(".")), importlib.import_module(module))
        missing = missing_parameters(found, parameters.split(",")) if parameters else []
        actual = ",".join(inspect.signature(found).parameters) if need.endswith("!") else parameters
    except Exception as error:
        raise LookupError(f"{dotted} is not available ({type(error).__name__}: {error})") from error
    if missing:
        raise LookupError(f"{dotted} has no parameter {missing[0]!r}")
    if actual != parameters:
        raise LookupError(f"{dotted} takes ({actual}) instead of ({parameters})")
    return found


def unmet(needs: tuple[str, ...]) -> str:
    """Why the installed SDK does not meet the needs; empty if it does."""
    for need in needs:
        errors = []
        for alternative in need.split("|"):
            try:
                resolve(alternative)
                break
            except LookupError as error:
                errors.append(str(error))
        else:
            return errors[0]
    return ""
