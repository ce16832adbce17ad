"""The global options of `decimal` and the tested libraries, which a later import may read or overwrite.

`Snapshot` watches the data of all libraries. These options may be in native code or local to a thread, and an import
that overwrites one must be noticed too.
"""

from __future__ import annotations

import contextlib
import decimal  # noqa: F401 (its options must be known before a task changes them)
import sys
from collections.abc import Callable
from typing import Any

from .stamps import is_lazy


def _constants(module: Any) -> object:
    return {name: value for name, value in vars(module).items() if name.isupper()}


def _context(context: Any) -> object:
    return context.prec, context.rounding, context.Emin, context.Emax, context.clamp, dict(context.traps)


_READERS: dict[str, Callable[[Any], object]] = {
    "decimal": lambda m: (_context(m.getcontext()), _context(m.DefaultContext)),
    "numpy": lambda m: (m.get_printoptions(), m.geterr()),
    "pandas._config.config": lambda m: m._global_config,
    "sklearn._config": lambda m: m.get_config(),
    "torch": lambda m: (m.get_default_dtype(), m.is_grad_enabled(), m.initial_seed(), m._tensor_str.PRINT_OPTS),
    # The back end is resolved when the first figure is made.
    "matplotlib": lambda m: [item for item in dict.items(m.rcParams) if not item[0].startswith("backend")],
    "networkx": lambda m: m.config,
    "sympy.core.parameters": lambda m: vars(m.global_parameters),
    "xarray.core.options": lambda m: m.OPTIONS,
    "datasets.config": _constants,
    "huggingface_hub.constants": _constants,
}


def is_read_as_options(kind: type) -> bool:
    """Whether `Snapshot` leaves its instances to a reader above, which knows the items that no import depends on."""
    return kind.__name__ == "RcParams"


def library_options() -> dict[str, str]:
    """Of the libraries that are loaded, by the words for them in a message."""
    found = {}
    for name, read in _READERS.items():
        package = sys.modules.get(top := name.partition(".")[0])
        with contextlib.suppress(Exception):  # not loaded, or another version
            spec = object.__getattribute__(package, "__spec__")  # A stand-in would wait for another thread's import.
            if not is_lazy(package) and not getattr(spec, "_initializing", False):
                found[f"an option of {top}"] = repr(read(sys.modules[name]))
    return found
