"""Explains why a task or app that the client pickled, as it does in a notebook, does not load in its image.

A pickle refers to a library's classes by name, so the usual cause is a different version of that library.
"""

from __future__ import annotations

import contextlib
import functools
import gzip
import logging
import platform
import re
import sys
import traceback
from collections.abc import Iterable, Iterator
from importlib import import_module, metadata
from typing import Any

from ..modules import LOADERS
from ..needs import unmet

_UNPICKLERS = {program: (module, names[1]) for program, (module, names) in LOADERS.items()}
NEEDS = {program: f"def {module}:{name}(code_bundle)" for program, (module, name) in _UNPICKLERS.items()}
_MODULE = re.compile(r"\b(?:module|from) '([\w.]+)'")
_MAX_LIBRARIES = 6
NOT_LOADED = "the client pickled this code"


def install(program: str) -> None:
    """For `a0` or `fserve`. Does nothing the second time, or on an SDK that does not fit."""
    if program not in NEEDS or unmet((NEEDS[program],)):
        return
    loader, name = _UNPICKLERS[program]
    original = getattr(import_module(loader), name)
    if hasattr(original, "explains_errors"):
        return

    @functools.wraps(original)
    def load(code_bundle: Any, *args: Any, **kwargs: Any) -> Any:
        try:
            return original(code_bundle, *args, **kwargs)
        except Exception as error:
            if isinstance(error, OSError) and error.errno:  # The SDK treats some as system failures.
                raise
            # The SDK reports the name of the class as the error's code. Few classes accept a new message.
            kind = type(type(error).__name__, (Exception,), {"__module__": type(error).__module__})
            raise kind(_explain(error, loader, code_bundle)) from (None if _lacks_package(error) else error)

    vars(load)["explains_errors"] = True
    setattr(import_module(loader), name, load)
    if program == "a0":
        logging.getLogger("flyte").addFilter(_is_no_repetition)


def _is_no_repetition(record: logging.LogRecord) -> bool:
    """The SDK logs the error with its traceback twice, and then exits with it."""
    return not str(record.msg).startswith(("Failed to load pickled task", "Failed to load task before execution"))


def _lacks_package(error: Exception) -> bool:
    return isinstance(error, ModuleNotFoundError) and bool(error.name) and "." not in str(error.name)


def _explain(error: Exception, loader: str, code_bundle: Any) -> str:
    """Summaries show the first line and an app's status the last ones, so both name the versions."""
    if isinstance(error, ModuleNotFoundError) and _lacks_package(error):
        return (
            f"{NOT_LOADED}, and the image cannot load it: {error}\n"
            f"Add the package of {error.name} to the image. If it is your own module, first call "
            f"cloudpickle.register_pickle_by_value({error.name}) in the notebook."
        )
    libraries: list[str] = []
    with contextlib.suppress(Exception):  # Damaged metadata must not hide the error.
        libraries = _versions(_blamed(error, loader)) or _versions(_referenced(code_bundle.downloaded_path))
    found = ", ".join([*libraries[:_MAX_LIBRARIES], f"Python {platform.python_version()}"])
    return (
        f"{NOT_LOADED}, and the image ({found}) cannot load it: {error}\n"
        f"The image has {found}. Use the same versions in the client and the image, for example with "
        ".with_pip_packages('NAME==VERSION'), or run the code from a file instead of a notebook."
    )


def _blamed(error: Exception, loader: str) -> list[str]:
    """The modules that the error names, then those that it passed through, innermost first."""
    passed = [str(frame.f_globals.get("__name__")) for frame, _ in traceback.walk_tb(error.__traceback__)]
    named = [error.name] if isinstance(error, ImportError) and error.name else _MODULE.findall(str(error))
    return [*named, *reversed(passed[passed.index(loader) + 1 :])]


def _referenced(path: str) -> Iterator[str]:
    """The loaded modules that the pickle names: a call with the wrong arguments leaves no frame of its library."""
    import pickletools

    with contextlib.suppress(ValueError), gzip.open(path) as file:
        for _, argument, _ in pickletools.genops(file):  # type: ignore[arg-type]
            if isinstance(argument, str) and (module := argument.partition(" ")[0]) in sys.modules:
                yield module


def _versions(modules: Iterable[str]) -> list[str]:
    packages = dict.fromkeys(module.partition(".")[0] for module in modules)
    distributions = metadata.packages_distributions()
    found = []
    for package in packages:
        if package not in sys.stdlib_module_names:
            for name in distributions.get(package, [package]):
                with contextlib.suppress(metadata.PackageNotFoundError):
                    found.append(f"{name} {metadata.version(name)}")
    return list(dict.fromkeys(found))
