"""Checks the installed SDK against needs, in the notation of `Feature.needs` in internals.py, and patches them."""

from __future__ import annotations

import functools
import importlib
import inspect
from collections.abc import Callable
from typing import Any


def missing_parameters(function: Any, names: list[str]) -> list[str]:
    if hasattr(function, "make_context"):  # A click command.
        return [name for name in names if all(option.name != name for option in function.params)]
    accepted = inspect.signature(function).parameters
    kinds = {parameter.kind for parameter in accepted.values()}
    if {inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD} <= kinds:
        return []  # A wrapper that forwards everything, such as one of our patches.
    return [name for name in names if name not in accepted]


def _kind_of(member: Any) -> str:
    if hasattr(member, "aio") and hasattr(member, "fn"):
        return "syncify"
    if inspect.isdatadescriptor(member) or isinstance(member, functools.cached_property):
        return "property"
    return "async" if inspect.iscoroutinefunction(member) else "def" if callable(member) else "value"


def _split(need: str) -> tuple[str, str, str, str]:
    """Its kinds, module, attribute and parameters."""
    kinds, _, rest = need.rpartition(" ")
    name, _, parameters = rest.removesuffix("!").removesuffix(")").partition("(")
    module, _, attribute = name.partition(":")
    return kinds, module, attribute, parameters


def _member(module: str, attribute: str) -> Any:
    return functools.reduce(getattr, filter(None, attribute.split(".")), importlib.import_module(module))


def _instance_attribute(module: str, attribute: str) -> None:
    owner, _, name = attribute.rpartition(".")
    classes = _member(module, owner).__mro__
    functions = (inspect.unwrap(each) for cls in classes for each in vars(cls).values() if inspect.isfunction(each))
    if not any(name in each.__code__.co_names for each in functions):
        raise AttributeError("no method of the class uses it")


def resolve(need: str) -> Any:
    """The object that one alternative of a need names; None for an attribute of instances. Raises LookupError."""
    kinds, module, attribute, parameters = _split(need)
    dotted = f"{module}.{attribute}".rstrip(".")
    try:
        if kinds == "attribute":
            return _instance_attribute(module, attribute)
        found = _member(module, attribute)
        kind = _kind_of(found)
        fits = not kinds or kind in kinds.split(",")
        missing = missing_parameters(found, parameters.split(",")) if parameters and fits else []
        actual = ",".join(inspect.signature(found).parameters) if need.endswith("!") and fits else parameters
    except Exception as error:
        raise LookupError(f"{dotted} is not available ({type(error).__name__}: {error})") from error
    if not fits:
        raise LookupError(f"{dotted} is of the kind `{kind}` instead of `{kinds}`")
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


def replace(need: str, wrap: Callable[[Any], Any]) -> None:
    """Replace the member by `wrap(member)`. A `syncify` wrapper stays, and its coroutine function is replaced."""
    _, module, attribute, _ = _split(need)
    path, _, name = attribute.rpartition(".")
    owner = _member(module, path)
    if _kind_of(member := inspect.getattr_static(owner, name)) == "syncify":
        owner, name = member, "fn"
    setattr(owner, name, wrap(getattr(owner, name)))
