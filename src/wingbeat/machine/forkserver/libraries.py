"""Which libraries may be imported before a fork, and what each needs around it."""

from __future__ import annotations

import os
import sys

from ...sdk.modules import DATA_FRAME_HANDLERS

FORK_SAFE = frozenset(
    {"numpy", "scipy", "pandas", "pyarrow", "sklearn", "joblib", "torch", "xgboost", "lightgbm", "statsmodels"}
    | {"matplotlib", "seaborn", "PIL", "networkx", "sympy", "xarray"}
)
"""By import name. Each has a case in tests/machine/programs/libraries.py. What they import is preloaded with them."""
NEVER = frozenset(("tensorflow", "jax", "grpc", "cupy", "mpi4py", "duckdb", "polars", "gevent", "eventlet"))
"""Not even as a dependency of the above. Polars, for one, starts a thread at import."""
ON_FIRST_USE = {
    "pyarrow.pandas_compat": ("pyarrow.lib", "pandas.core"),
    "pyarrow.vendored.version": ("pyarrow.lib", "pandas.core"),
    "narwhals._pandas_like.namespace": ("narwhals", "pandas.core"),
    "narwhals._interchange.dataframe": ("narwhals", "pandas.core"),
    "narwhals.stable.v2._namespace": ("narwhals.stable.v2", "pandas.core"),
    DATA_FRAME_HANDLERS: ("pyarrow.lib", "pandas.core"),
}
"""Imported by the first use of a DataFrame, and read no settings. Each is preloaded if the modules beside it are."""


def obstacle(packages: set[str]) -> str:
    """Why these packages, just imported by a task, would not be the same if a zygote had imported them."""
    if unsafe := packages & NEVER:
        return f"it imports {min(unsafe)}, which is not fork-safe"
    if "matplotlib" in packages and (
        os.path.exists("matplotlibrc") or "MATPLOTLIBRC" in os.environ or "MPLCONFIGDIR" in os.environ
    ):
        return "the task has its own Matplotlib configuration"
    return ""


def import_variables() -> dict[str, str]:
    """Set during a zygote's imports only: Arrow's allocator would start a background thread."""
    return {} if "JE_ARROW_MALLOC_CONF" in os.environ else {"JE_ARROW_MALLOC_CONF": "background_thread:false"}


def reseed() -> None:
    """In the child. Generators that were seeded at import would give every task the same numbers."""
    modules = sys.modules
    if "numpy.random" in modules:
        modules["numpy.random"].seed()
    if "torch" in modules:
        modules["torch"].default_generator.seed()  # torch.seed() would also queue a call for CUDA
    if "sympy.core.random" in modules:
        modules["sympy.core.random"].seed()
    if "multiprocessing.process" in modules:
        modules["multiprocessing.process"].current_process().authkey = os.urandom(32)
